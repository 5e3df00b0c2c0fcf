//! Tests an instance whose token is revoked after its registration.

use serde_json::{Value, json};

use crate::sim::site::{OPERATOR_TOKEN, Protection, put_until_accepted};
use crate::sim::tests::outage::{TestCluster, instance, resolve, wait};

/// Each row has its steps, and the instances that then resolve. `db1` on a1 has the revoked token.
const ORDINARY: &[(&str, &[u8])] = &[
    ("a1 agent/check/fail/service:db1", &[2]),
    ("wait 70", &[2]),
    ("a1 agent/check/pass/service:db1", &[1, 2]),
    ("a1 agent/service/maintenance/db1?enable=true; a1 agent/check/fail/service:db1", &[2]),
    ("a1 agent/service/maintenance/db1?enable=false", &[2]),
    ("a1 agent/service/maintenance/db1?enable=true; a1 agent/check/pass/service:db1", &[2]),
    ("a1 agent/service/maintenance/db1?enable=false", &[1, 2]),
    ("a1 agent/check/fail/service:db1; n1 catalog/maintenance?name=db&for=5s; wait 7", &[2]),
    ("n1 catalog/maintenance?node=a1&service=db1&for=9s; a1 agent/check/pass/service:db1", &[2]),
    ("wait 9", &[1, 2]),
];

/// The requests that start and end each kind of maintenance of `db1`.
const MAINTENANCE: &[[&str; 2]] = &[
    ["wait 0", "wait 0"],
    [
        "a1 agent/service/maintenance/db1?enable=true",
        "a1 agent/service/maintenance/db1?enable=false",
    ],
    ["n1 catalog/maintenance?node=a1&service=db1&for=9s", "wait 9"],
    ["a1 agent/maintenance?enable=true", "a1 agent/maintenance?enable=false"],
];

#[tokio::test(start_paused = true)]
async fn failed_instance_leaves_dns_and_returns_when_it_passes() {
    let cluster = start([instance("db", 1), instance("db", 2)]).await;
    check(&cluster, ORDINARY).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn replaced_primary_does_not_return() {
    let [mut primary, mut standby] = [instance("db", 1), instance("db", 2)];
    (primary["Failback"], standby["Priority"]) = (false.into(), 2.into());
    for [enable, disable] in MAINTENANCE {
        let fail = format!("{enable}; a1 agent/check/fail/service:db1");
        let recover = format!("a1 agent/check/pass/service:db1; {disable}; wait 35");
        let cluster = start([primary.clone(), standby.clone()]).await;
        check(&cluster, &[("wait 40", &[1]), (&fail, &[2]), (&recover, &[2])]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn withdrawal_is_a_failure_that_outlasts_a_restart_and_ends_with_a_new_token() {
    let cluster = start([instance("db", 1), instance("db", 2)]).await;
    let fetch = async |path: &str| {
        let request = format!("GET /v1/{path}");
        cluster.server().send_as(OPERATOR_TOKEN, &request, b"").await.unwrap().json()
    };
    cluster.run("a1 agent/check/fail/service:db1?note=gone; wait 40").await;
    let problems = fetch("internal/ui/overview").await["Problems"].take();
    let problems = problems.as_array().unwrap().iter().map(|it| [&it["Kind"], &it["Subject"]]);
    let expected = json!([["degraded", null], ["warning", "check service:db1"]]);
    assert_eq!(json!(problems.collect::<Vec<_>>()), expected);
    let index = fetch("health/state/critical").await[0]["ModifyIndex"].take();
    cluster.agents.kill(1);
    cluster.agents.start(1).unwrap().wait_for_startup().await;
    wait(5).await;
    let critical = fetch("health/state/critical").await;
    assert_eq!(critical[0]["Output"], "withdrawn, because the servers refuse `service:db1`: gone");
    assert_eq!(critical[0]["ModifyIndex"], index);
    cluster
        .run(&format!("a1 registers {}; a1 agent/check/fail/service:db1", instance("db", 1)))
        .await;
    let critical = fetch("health/state/critical").await;
    assert_eq!([&critical[0]["CheckID"], &critical[1]], [&json!("service:db1"), &Value::Null]);
}

async fn start([revoked, other]: [Value; 2]) -> TestCluster {
    let cluster = TestCluster::start(1, Protection::Acl).await;
    let body = json!({"ServiceIdentities": [{"ServiceName": "db"}]});
    let token = put_until_accepted(&cluster.server(), OPERATOR_TOKEN, "/v1/acl/token", body).await;
    let [secret, accessor] = ["SecretID", "AccessorID"].map(|key| token[key].as_str().unwrap());
    put_until_accepted(&cluster.agent(1), secret, "/v1/agent/service/register", revoked).await;
    cluster.run(&format!("a2 registers {other}")).await;
    let request = format!("DELETE /v1/acl/token/{accessor}");
    assert_eq!(cluster.server().send_as(OPERATOR_TOKEN, &request, b"").await.unwrap().status, 200);
    wait(1).await;
    cluster
}

async fn check(cluster: &TestCluster, rows: &[(&str, &[u8])]) {
    for (steps, expected) in rows {
        cluster.run(steps).await;
        assert_eq!(resolve(&cluster.server(), "db").await, *expected, "{steps}");
    }
}
