//! Tests the audit log of a cluster, across an election, restarts and the loss of a server.

use expect_test::expect;
use lictor_base::model::report::audit::{AuditReport, GapCause};
use serde_json::json;

use crate::sim::process::AgentHandle;
use crate::sim::simulation::current_leader;
use crate::sim::site::{APP_TOKEN, OPERATOR_TOKEN, Protection, put_until_accepted};
use crate::sim::tests::outage::{TestCluster, instance, wait};

#[tokio::test(start_paused = true)]
async fn each_change_appears_once_with_its_token_and_agent() {
    let cluster = TestCluster::start(3, Protection::Acl).await;
    let secret = "5ec00000-0000-4000-8000-000000000000";
    let token = json!({
        "AccessorID": "4f1c9a2e-0000-4000-8000-000000000000", "SecretID": secret,
        "Description": "bot", "Policies": [{"Name": "global-management"}],
    });
    let client = cluster.agent(1);
    put_until_accepted(&client, OPERATOR_TOKEN, "/v1/acl/token", token).await;
    let leader = current_leader(&cluster.servers).unwrap();
    let follower = cluster.servers.server(leader % 3 + 1).unwrap().handle;
    let edited_check =
        json!({"ID": "service:web1", "Name": "up", "ServiceID": "web1", "TTL": "9h"});
    let external = json!({"Node": "db1", "Address": "192.0.2.9", "Service": {"Service": "db"}});
    for (agent, request, body) in [
        (&client, "PUT kv/a", json!(1)),
        (&follower, "PUT kv/b", json!(1)),
        (&client, "PUT agent/service/register", instance("web", 1)),
        (&client, "PUT agent/check/fail/service:web1", json!(null)),
        (&client, "PUT agent/check/register", edited_check),
        (&follower, "PUT catalog/register", external),
        (&follower, "PUT catalog/deregister", json!({"Node": "db1"})),
        (&follower, "POST operator/raft/transfer-leader", json!(null)),
        (&client, "PUT agent/service/maintenance/web1?enable=true", json!(null)),
        (&client, "PUT agent/service/maintenance/web1?enable=false", json!(null)),
        (&client, "PUT agent/service/deregister/web1", json!(null)),
        (&follower, "PUT agent/maintenance?enable=true", json!(null)),
        (&follower, "PUT agent/maintenance?enable=false", json!(null)),
        (&follower, "DELETE acl/token/4f1c9a2e-0000-4000-8000-000000000000", json!(null)),
    ] {
        let request = request.replace(' ', " /v1/");
        let body = body.to_string();
        let response = agent.send_as(secret, &request, body.as_bytes()).await.unwrap();
        assert_eq!(response.status, 200, "{request}");
        wait(2).await;
    }
    let lines = read(&client, "accessor=4f1c9a2e").await.records.into_iter().map(|record| {
        let author = record.stated_author.and_then(|it| it.caller);
        let author = author.map_or_default(|it| format!(", for {}", it.name));
        let caller = record.caller.name;
        let agent = record.agent.unwrap();
        let caller = if caller.is_empty() { "agent token" } else { &caller };
        let line = format!("{caller} at {agent}{author}: {} x{}\n", record.change, record.count);
        line.replace(follower.name(), "FOLLOWER")
    });
    expect![[r#"
        Initial Management Token at a1: create management token bot (4f1c9a2e) x1
        bot at a1: set key a x1
        bot at FOLLOWER: set key b x1
        bot at a1, for bot: register instance web1 of web on a1 x1
        bot at a1, for bot: update check service:web1 of web on a1 x1
        bot at FOLLOWER: register node db1 x1
        bot at FOLLOWER: register instance db on db1 x1
        bot at FOLLOWER: deregister instance db on db1 x1
        bot at FOLLOWER: deregister node db1 x1
        bot at FOLLOWER: transfer leadership x1
        bot at a1, for bot: start maintenance of web1 of web on a1 x1
        bot at a1, for bot: end maintenance of web1 of web on a1 x1
        agent token at a1, for bot: deregister instance web1 of web on a1 x1
        server at FOLLOWER, for bot: start maintenance of FOLLOWER x1
        server at FOLLOWER, for bot: end maintenance of FOLLOWER x1
        bot at FOLLOWER: delete management token bot (4f1c9a2e) x1
    "#]]
    .assert_eq(&lines.collect::<String>());

    for (agent, token) in [(&client, APP_TOKEN), (&follower, APP_TOKEN), (&follower, secret)] {
        let response = agent.send_as(token, "PUT /v1/acl/policy", b"{}").await.unwrap();
        assert_eq!(response.status, 403);
    }
    let denials = read(&client, "kind=acl&since=1s").await.records;
    assert_eq!(denials.iter().map(|it| it.count).sum::<u64>(), 3);
}

#[tokio::test(start_paused = true)]
async fn own_writes_and_results_of_an_agent_are_not_requests() {
    let cluster = TestCluster::start(1, Protection::Acl).await;
    let client = cluster.agent(1);
    let server = cluster.server();
    let check = |id: &str, notes: &str| json!({"ID": id, "Name": id, "ServiceID": "web1", "TTL": "9h", "Notes": notes});
    for (agent, path, body) in [
        (&client, "agent/service/register", instance("web", 1)),
        (&client, "agent/check/register", check("beat", "first")),
        (&client, "agent/check/register", check("beat", "edited")),
        (&client, "agent/check/pass/beat", json!(null)),
        (&client, "agent/check/fail/beat", json!(null)),
        (&client, "agent/check/deregister/beat", json!(null)),
        (&server, "catalog/deregister", json!({"Node": "a1", "ServiceID": "web1"})),
        (&client, "agent/leave", json!(null)),
    ] {
        put_until_accepted(agent, OPERATOR_TOKEN, &format!("/v1/{path}"), body).await;
        wait(5).await;
    }
    expect![[r#"
        register instance web1 of web on a1 x1, for Initial Management Token
        register check beat of web on a1 x1, for Initial Management Token
        update check beat of web on a1 x1, for Initial Management Token
        deregister check beat of web on a1 x1, for Initial Management Token
        deregister instance web1 of web on a1 x1
        register instance web1 of web on a1 x1, by the agent
        deregister instance web1 of web on a1 x1, for Initial Management Token
    "#]]
    .assert_eq(&list_changes(&server, "service=web").await);
}

#[tokio::test(start_paused = true)]
async fn checks_with_reserved_ids_are_recorded() {
    let cluster = TestCluster::start(1, Protection::Acl).await;
    let server = cluster.server();
    let check = |id: &str, name: &str, status: &str| {
        let check = json!({
            "CheckID": id, "Name": name, "ServiceID": "db", "Status": status, "Type": "maintenance",
        });
        json!({"Node": "db1", "SkipNodeUpdate": true, "Check": check})
    };
    let removal = |id: &str| json!({"Node": "db1", "CheckID": id});
    let withdrawal = "_SERVICE_MAINTENANCE:db";
    let maintenance = "_service_maintenance:db";
    for (path, body) in [
        ("register", json!({"Node": "db1", "Address": "192.0.2.9", "Service": {"Service": "db"}})),
        ("register", check(withdrawal, "x", "critical")),
        ("deregister", removal(withdrawal)),
        ("register", check(maintenance, "Ending Maintenance Mode", "critical")),
        ("deregister", removal(maintenance)),
        ("register", check(maintenance, "x", "critical")),
        ("register", check(maintenance, "x", "passing")),
        ("register", check(withdrawal, "x", "passing")),
    ] {
        put_until_accepted(&server, OPERATOR_TOKEN, &format!("/v1/catalog/{path}"), body).await;
        wait(1).await;
    }
    expect![[r#"
        register instance db on db1 x1
        register check _SERVICE_MAINTENANCE:db of db on db1 x1
        deregister check _SERVICE_MAINTENANCE:db of db on db1 x1
        register check _service_maintenance:db of db on db1 x1
        deregister check _service_maintenance:db of db on db1 x1
        start maintenance of db on db1 x1
        register check _service_maintenance:db of db on db1 x1
        register check _SERVICE_MAINTENANCE:db of db on db1 x1
    "#]]
    .assert_eq(&list_changes(&server, "service=db").await);
}

#[tokio::test(start_paused = true)]
async fn missing_servers_and_periods_are_named() {
    let cluster = TestCluster::start(3, Protection::None).await;
    let causes = async |expected: &[(&str, GapCause)]| {
        let gaps = read(&cluster.server(), "").await.gaps;
        let gaps = gaps.iter().filter(|it| it.cause != GapCause::NotStarted);
        assert_eq!(gaps.map(|it| (it.server.as_str(), it.cause)).collect::<Vec<_>>(), expected);
    };
    let n3 = cluster.servers.server(3).unwrap().handle;
    n3.put("/v1/kv/a", &json!(1)).await.unwrap();
    cluster.run("wait 1; n3 dies; wait 1").await;
    causes(&[("n3", GapCause::Unanswered)]).await;
    cluster.run("n3 starts; wait 20").await;
    causes(&[("n3", GapCause::Crashed)]).await;
    assert_eq!(read(&cluster.agent(1), "key=a").await.records.len(), 1);
    cluster.servers.server(3).unwrap().handle.put("/v1/agent/leave", &json!(null)).await;
    wait(20).await;
    causes(&[("n3", GapCause::Removed)]).await;
    let records = read(&cluster.agent(1), "kind=server").await.records;
    let leaves = records.iter().filter(|it| it.change.action == "leave the cluster");
    assert_eq!(leaves.map(|it| it.agent.as_ref().unwrap().as_str()).collect::<Vec<_>>(), ["n3"]);
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn flood_of_management_tokens_displaces_no_earlier_one() {
    let cluster = TestCluster::start(1, Protection::Acl).await;
    let server = cluster.server();
    let policies = json!([{"Name": "global-management"}]);
    for number in 0..6_000 {
        let token = json!({"Description": format!("{number:0150}"), "Policies": policies});
        put_until_accepted(&server, OPERATOR_TOKEN, "/v1/acl/token", token).await;
    }
    let report = read(&server, "kind=acl").await;
    assert!(report.records.iter().any(|it| it.change.target == format!("{:0150}", 0)));
    assert!(report.gaps.iter().any(|it| it.cause == GapCause::Dropped));
}

/// Returns a line for each record, with the author that the forwarding agent reported.
async fn list_changes(agent: &AgentHandle, query: &str) -> String {
    let lines = read(agent, query).await.records.into_iter().map(|record| {
        let author = record.stated_author.map(|it| match it.caller {
            Some(caller) => format!(", for {}", caller.name),
            None => format!(", by the {}", it.source.as_str()),
        });
        format!("{} x{}{}\n", record.change, record.count, author.unwrap_or_default())
    });
    lines.collect()
}

async fn read(agent: &AgentHandle, query: &str) -> AuditReport {
    let response = agent.send_as(OPERATOR_TOKEN, &format!("GET /v1/audit?{query}"), b"").await;
    serde_json::from_value(response.unwrap().json()).unwrap()
}
