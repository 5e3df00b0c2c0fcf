//! Tests that a client agent retains its answers while the only running server has older data, and
//! through days without any use.

use std::time::Duration;

use hickory_proto::op::Message;
use serde_json::{Value, json};

use crate::sim::process::AgentHandle;
use crate::sim::site::{OPERATOR_TOKEN, Protection};
use crate::sim::tests::outage::{TestCluster, wait};
use crate::sim::tests::response_cache::{get, send};

#[tokio::test(start_paused = true)]
async fn only_unknown_data_and_stale_reads_come_from_an_outdated_server() {
    let cluster = TestCluster::start_with_client_config(3, Protection::Acl, FALLBACK).await;
    let client = cluster.agent(1);
    let writer = cluster.agent(2);
    for service in ["db", "cold", "gone", "forgotten", "same"] {
        place(&writer, service, 1).await;
    }
    send(&writer, "POST query", json!({"Name": "q", "Service": {"Service": "db"}})).await;
    send(&writer, "PUT kv/app/a", json!(1)).await;
    let revoked = create_token(&writer).await;
    let unused = create_token(&writer).await;
    wait(6).await;
    assert_eq!(ask(&client, "gone.service").await, "1");
    assert_eq!(status(&client, &revoked, "agent/services").await, 200);

    cluster.servers.kill(1);
    wait(5).await;
    for service in ["db", "cold", "new"] {
        place(&writer, service, 2).await;
    }
    for node in ["gone", "forgotten"] {
        send(&writer, "PUT catalog/deregister", json!({"Node": node})).await;
    }
    send(&writer, "PUT kv/app/a", json!(2)).await;
    let accessor = revoked["AccessorID"].as_str().unwrap();
    send(&writer, &format!("DELETE acl/token/{accessor}"), Value::Null).await;
    wait(30).await;
    let assert_new_data = async || {
        for name in ["db.service", "new.service", "q.query"] {
            assert_eq!(ask(&client, name).await, "2", "{name}");
        }
        for path in ["catalog/service/db?cached", "query/q/execute?cached"] {
            assert!(get(&client, path).await.json().to_string().contains("192.0.2.2"), "{path}");
        }
        assert_eq!(get(&client, "kv/app/a?raw").await.body, b"2");
        assert_eq!(ask(&client, "gone.service").await, "NXDomain");
        for path in ["agent/services", "catalog/services?stale"] {
            assert_eq!(status(&client, &revoked, path).await, 403, "{path}");
        }
    };
    assert_new_data().await;
    assert_eq!(get(&client, "kv/app/a?raw&stale").await.body, b"2");

    cluster.servers.kill(2);
    cluster.servers.kill(3);
    cluster.servers.start(1).await;
    wait(4).await;
    let age = get(&cluster.server(), "catalog/nodes?cached").await.age.unwrap();
    assert!((39..50).contains(&age), "{age}");
    assert_eq!(get(&cluster.server(), "kv/app/a?max_stale=15s").await.status, 500);
    wait(40).await;
    assert_new_data().await;
    for (name, expected) in [
        ("cold.node", "2"),
        ("new.node", "2"),
        ("cold.service", "2"),
        ("forgotten.service", "NXDomain"),
        ("same.service", "1"),
        ("same.node", "1"),
        ("never.service", "NXDomain"),
    ] {
        get(&client, &format!("dns/explain?name={name}.consul")).await;
        get(&client, &format!("dns/explain?name={name}.consul")).await;
        assert_eq!(ask(&client, name).await, expected, "{name}");
    }
    assert_eq!(status(&client, &unused, "agent/services").await, 200);
    assert_eq!(get(&client, "kv/app/a?raw&stale").await.body, b"1");
    cluster.servers.kill(1);
    assert_eq!(get(&client, "kv/app/a?raw&stale").await.body, b"2");
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn idle_days_evict_nothing_that_an_outage_needs() {
    for prefetch_limit in [0, 100] {
        let config = format!("{FALLBACK} dns_config {{ prefetch_limit = {prefetch_limit} }}");
        let cluster = TestCluster::start_with_client_config(1, Protection::Acl, &config).await;
        let client = cluster.agent(1);
        let server = cluster.server();
        place(&server, "db", 1).await;
        send(&server, "PUT catalog/register", json!({"Node": "bare", "Address": "192.0.2.1"}))
            .await;
        send(&server, "POST query", json!({"Name": "q", "Service": {"Service": "db"}})).await;
        send(&server, "PUT kv/app/a", json!(1)).await;
        let token = json!({"SecretID": OPERATOR_TOKEN});
        let assert_answers = async || {
            for name in ["db.service", "db.node", "bare.node", "q.query"] {
                assert_eq!(ask(&client, name).await, "1", "{name}, limit {prefetch_limit}");
            }
            for path in
                ["kv/app/a", "catalog/service/db?cached", "query/q/execute?cached", "agent/self"]
            {
                assert_eq!(status(&client, &token, path).await, 200, "{path}");
            }
        };
        assert_answers().await;
        pass_idle_days(3).await;
        cluster.servers.kill(1);
        wait(20).await;
        assert_answers().await;
        pass_idle_days(1).await;
        assert_answers().await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn agents_that_restart_after_idle_days_know_that_their_data_is_recent() {
    let config = r#"dns_config { max_stale = "1h" }"#;
    let cluster = TestCluster::start_with_client_config(3, Protection::None, config).await;
    place(&cluster.server(), "db", 1).await;
    pass_idle_days(1).await;
    cluster.agents.kill(1);
    (1..=3).for_each(|number| cluster.servers.kill(number));
    cluster.agents.start(1).unwrap().wait_for_startup().await;
    assert_eq!(ask(&cluster.agent(1), "db.service").await, "1");
    cluster.servers.start(1).await;
    wait(4).await;
    assert_eq!(get(&cluster.server(), "catalog/nodes?max_stale=15s").await.status, 200);
}

/// Skips most of each day, because simulating its heartbeats would take an hour.
async fn pass_idle_days(days: u8) {
    wait(15).await;
    for _ in 0..days {
        tokio::time::advance(Duration::from_hours(24)).await;
        wait(25).await;
    }
}

/// Registers a service on a node with the same name.
async fn place(agent: &AgentHandle, service: &str, last_octet: u8) {
    let address = format!("192.0.2.{last_octet}");
    let body = json!({"Node": service, "Address": address, "Service": {"Service": service}});
    send(agent, "PUT catalog/register", body).await;
}

async fn create_token(agent: &AgentHandle) -> Value {
    send(agent, "PUT acl/token", json!({"ServiceIdentities": [{"ServiceName": "any"}]})).await
}

async fn status(agent: &AgentHandle, token: &Value, path: &str) -> u16 {
    let secret = token["SecretID"].as_str().unwrap();
    agent.send_as(secret, &format!("GET /v1/{path}"), b"").await.unwrap().status
}

/// Returns the last octet of the first address, or else the response code.
async fn ask(agent: &AgentHandle, name: &str) -> String {
    let name = format!("{name}.consul");
    let reply = agent.run_in_process(agent.agent.query_dns(&name, "A")).await.flatten();
    let message = Message::from_vec(&reply.unwrap()).unwrap();
    match message.answers.first() {
        Some(record) => record.data.to_string().replace("192.0.2.", ""),
        None => format!("{:?}", message.metadata.response_code),
    }
}

const FALLBACK: &str = r#" http_config { kv_fallback_prefixes = ["app/"] } "#;
