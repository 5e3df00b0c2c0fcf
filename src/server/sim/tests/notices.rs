//! Tests the notice about a tag that no longer resolves.

use serde_json::{Value, json};

use crate::sim::site::{OPERATOR_TOKEN, Protection};
use crate::sim::tests::outage::{TestCluster, instance, resolve, wait};

#[tokio::test(start_paused = true)]
async fn lost_tag_is_noted_while_it_is_requested() {
    let cluster = TestCluster::start(1, Protection::Acl).await;
    let register = async |number, tags: &[&str]| {
        let mut instance = instance("db", number);
        instance["Tags"] = json!(tags);
        cluster.run(&format!("a{number} registers {instance}; wait 1")).await;
    };
    let request_and_read = async || {
        for _ in 0..10 {
            resolve(&cluster.agent(3), "primary.db").await;
            resolve(&cluster.agent(3), "mistyped.db").await;
            wait(2).await;
        }
        read(&cluster, OPERATOR_TOKEN, "internal/ui/notices?service=db").await
    };
    let noted = json!([
        "No healthy instance of `db` has the tag `primary` any more, but DNS clients still request it"
    ]);
    register(1, &["Primary", "unrequested"]).await;
    register(2, &["replica"]).await;
    assert_eq!(request_and_read().await, json!([]));

    cluster.run("a1 agent/check/fail/service:db1").await;
    assert_eq!(request_and_read().await, noted);
    register(2, &["primary"]).await;
    assert_eq!(request_and_read().await, json!([]));

    cluster.run("a1 agent/service/deregister/db1; a2 agent/service/deregister/db2").await;
    register(2, &["renamed"]).await;
    assert_eq!(request_and_read().await, noted);
    let overview = read(&cluster, OPERATOR_TOKEN, "internal/ui/overview").await;
    assert_eq!((&overview["Notices"], &overview["Problems"]), (&noted, &json!([])));
    assert_eq!(read(&cluster, "", "internal/ui/notices?service=db").await, json!([]));
    assert_eq!(read(&cluster, OPERATOR_TOKEN, "catalog/consumers").await["Consumers"], json!([]));

    wait(310).await;
    assert_eq!(read(&cluster, OPERATOR_TOKEN, "internal/ui/notices").await, json!([]));
}

async fn read(cluster: &TestCluster, token: &str, path: &str) -> Value {
    cluster.agent(4).send_as(token, &format!("GET /v1/{path}"), b"").await.unwrap().json()
}
