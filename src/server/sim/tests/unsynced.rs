//! Tests the reports of a change that affects DNS and does not reach the catalog.

use lictor_base::problems::ProblemSource;
use serde_json::{Value, json};

use crate::sim::network::FirewallRule;
use crate::sim::site::Protection;
use crate::sim::tests::outage::{TestCluster, instance};

#[tokio::test(start_paused = true)]
async fn agent_names_the_services_whose_changes_are_not_stored() {
    let cluster = TestCluster::start(1, Protection::None).await;
    for name in ["failed", "moved", "removed", "same", "drained"] {
        cluster.run(&format!("a1 registers {}", instance(name, 1))).await;
    }
    cluster.run("a1 agent/service/maintenance/drained1?enable=true; n1 fills").await;
    let mut moved = instance("moved", 1);
    moved["Port"] = 81.into();
    let steps = [
        "a1 agent/check/fail/service:failed1; a1 agent/service/deregister/removed1",
        "a1 agent/check/pass/service:same1?note=new; a1 agent/check/fail/service:drained1",
        &format!("a1 registers {moved}; a1 registers {}", instance("new", 1)),
    ];
    cluster.run(&steps.join("; ")).await;
    let own = cluster.agent(1).agent.problems().own.clone();
    assert_eq!(own.all(), []);

    cluster.run("wait 40").await;
    assert_eq!(
        own.of_source(ProblemSource::UnsyncedChanges)[0].cause,
        "DNS is outdated, because the catalog lacks this agent's changes of failed, moved, new, removed"
    );
    let problems = read(&cluster, "internal/ui/overview").await["Problems"].take();
    let kinds: Vec<_> = problems.as_array().unwrap().iter().map(|it| &it["Kind"]).collect();
    assert_eq!(kinds, ["critical", "maintenance"], "the full disk is reported once");

    cluster.run("n1 frees; wait 4").await;
    assert_eq!((own.all(), own.to_report().notices), (vec![], vec![]));
}

#[tokio::test(start_paused = true)]
async fn reports_on_a_service_show_the_change_of_an_agent_without_a_server() {
    let cluster = TestCluster::start(1, Protection::None).await;
    cluster.run(&format!("a1 registers {}", instance("web", 1))).await;
    let hosts = [cluster.agents.ip(1), cluster.servers.ip(1)];
    cluster.servers.net.add_firewall(FirewallRule::DropRpc, hosts);
    cluster.run("a1 agent/check/fail/service:web1; wait 45").await;
    let problems = read(&cluster, "internal/ui/overview").await["Problems"].take();
    assert!(
        problems[0]["Output"].as_str().unwrap().starts_with("DNS is outdated for web. "),
        "{problems}"
    );
    assert_eq!(problems[1], Value::Null);
    let notices = read(&cluster, "internal/ui/notices?service=web").await;
    assert_eq!(notices, json!(["web1 on a1: the catalog lacks its latest change"]));
    let node = read(&cluster, "internal/ui/nodes?dns&service=web").await[0].take();
    assert_eq!(
        [&node["Unsynced"], &node["Caveats"]["web1"]["Kind"]],
        [&json!(true), &json!("unconfirmed")]
    );
    let explanation = read(&cluster, "dns/explain?name=web.service.consul").await.to_string();
    assert!(explanation.contains("unconfirmed: by its stored status"), "{explanation}");
}

#[tokio::test(start_paused = true)]
async fn agent_reports_stale_answers_after_half_a_minute_and_only_while_they_last() {
    let cluster = TestCluster::start(1, Protection::None).await;
    let own = cluster.agent(1).agent.problems().own.clone();
    let [agent, server] = [cluster.agents.ip(1), cluster.servers.ip(1)];
    cluster.run("wait 10").await;
    cluster.servers.net.cut_link(server, agent);
    for (seconds, count) in [(28, 0), (12, 1)] {
        cluster.run(&format!("wait {seconds}")).await;
        assert_eq!(own.of_source(ProblemSource::Age).len(), count);
    }
    cluster.servers.net.restore_link(server, agent);
    cluster.run("wait 10").await;
    assert_eq!(own.of_source(ProblemSource::Age), []);
}

async fn read(cluster: &TestCluster, path: &str) -> Value {
    cluster.server().send(&format!("GET /v1/{path}"), &Value::Null).await.unwrap().json()
}
