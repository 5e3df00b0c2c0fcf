//! Tests that a client agent agrees with servers whose data has gone back.

use serde_json::json;

use crate::sim::process::AgentHandle;
use crate::sim::site::{OPERATOR_TOKEN, Protection};
use crate::sim::tests::outage::{TestCluster, resolve, wait};
use crate::sim::tests::response_cache::{get, send};

#[tokio::test(start_paused = true)]
async fn agent_that_has_missed_a_rollback_follows_the_server() {
    let cluster = TestCluster::start(1, Protection::None).await;
    for (node, last_octet) in [("first", 1), ("second", 2)] {
        place(&cluster.server(), node, last_octet, &["db", "unused"]).await;
    }
    assert_eq!(resolve(&cluster.agent(1), "db").await, [1, 2]);
    cluster.servers.kill(1);
    cluster.servers.copy_disk(1);
    cluster.servers.start(1).await;
    place(&cluster.server(), "first", 11, &[]).await;
    wait(5).await;
    assert_eq!(resolve(&cluster.agent(1), "db").await, [2, 11]);

    cluster.agents.numbers().for_each(|number| cluster.agents.kill(number));
    cluster.servers.kill(1);
    cluster.servers.roll_back_disk(1);
    cluster.servers.start(1).await;
    for number in 0..30 {
        send(&cluster.server(), "PUT kv/work", json!(number)).await;
    }
    place(&cluster.server(), "second", 22, &[]).await;
    cluster.agents.start(1).unwrap().wait_for_startup().await;
    wait(5).await;
    assert_eq!(resolve(&cluster.agent(1), "db").await, [1, 22]);
    assert_ne!(cluster.agents.agent(1).unwrap().cache.mismatch_count(), 0);
    cluster.servers.kill(1);
    wait(10).await;
    assert_eq!(resolve(&cluster.agent(1), "unused").await, [1, 22], "the prefetched copy");
}

#[tokio::test(start_paused = true)]
async fn restore_that_undoes_a_rename_returns_the_old_name() {
    for (old, new) in [("alpha", "omega"), ("omega", "alpha")] {
        let cluster = TestCluster::start(1, Protection::None).await;
        let client = cluster.agent(1);
        let server = cluster.server();
        let register = async |node: &str, last_octet: u8, service: &str| {
            let body = json!({
                "ID": "00000000-0000-0000-0000-000000000007", "Node": node,
                "Address": format!("192.0.2.{last_octet}"), "Service": {"Service": service},
            });
            send(&server, "PUT catalog/register", body).await;
        };
        register(old, 1, "db").await;
        let snapshot = get(&server, "snapshot").await.body;
        // The entry of `web` is updated after that of `db`, and retains the new name until then.
        for service in ["db", "web"] {
            register(new, 2, service).await;
            assert_eq!(resolve(&client, service).await, [2]);
        }
        let restored = server.send_as(OPERATOR_TOKEN, "PUT /v1/snapshot", &snapshot).await;
        assert_eq!(restored.unwrap().status, 200);
        wait(5).await;
        assert_eq!(resolve(&client, "db").await, [1]);
        assert_eq!(cluster.agents.agent(1).unwrap().cache.mismatch_count(), 0);

        cluster.servers.kill(1);
        cluster.agents.kill(1);
        cluster.agents.start(1).unwrap().wait_for_startup().await;
        assert_eq!(resolve(&cluster.agent(1), "db").await, [1], "the replayed cache file");
    }
}

async fn place(server: &AgentHandle, node: &str, last_octet: u8, services: &[&str]) {
    let mut body = json!({"Node": node, "Address": format!("192.0.2.{last_octet}")});
    send(server, "PUT catalog/register", body.clone()).await;
    for service in services {
        body["Service"] = json!({"Service": service});
        send(server, "PUT catalog/register", body.clone()).await;
    }
}
