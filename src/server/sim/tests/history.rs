//! Tests the history of services across restarts, damaged files and ACLs.

use expect_test::expect;
use fs_err as fs;
use lictor_base::model::report::history::HistoryReport;
use serde_json::json;

use crate::sim::site::{APP_TOKEN, OPERATOR_TOKEN, Protection, put_until_accepted};
use crate::sim::tests::outage::{TestCluster, instance};

#[tokio::test(start_paused = true)]
async fn events_name_their_source_as_far_as_the_token_may_see() {
    let cluster = TestCluster::start(1, Protection::Acl).await;
    let secret = "5ec00000-0000-4000-8000-000000000000";
    let token = json!({
        "AccessorID": "4f1c9a2e-0000-4000-8000-000000000000", "SecretID": secret,
        "Description": "deploy-bot", "Policies": [{"Name": "global-management"}],
    });
    cluster.run(&format!("n1 acl/token {token}")).await;
    for path in [
        "agent/service/maintenance/on-a1?enable=true&reason=release",
        "agent/service/maintenance/on-a1?enable=false",
        "agent/service/deregister/on-a1",
        "catalog/history/dismiss?service=on-a1",
    ] {
        put_until_accepted(&cluster.agent(1), secret, &format!("/v1/{path}"), json!({})).await;
        cluster.run("wait 3").await;
    }
    let history = read(&cluster, OPERATOR_TOKEN, "on-a1").await;
    expect![[r#"
        [Unknown, Up, Maintenance, Up, Down]
        on-a1 on a1 entered DNS: registered by its agent's files
        on-a1 on a1 left DNS: maintenance by deploy-bot (4f1c9a2e): release
        on-a1 on a1 entered DNS: maintenance ended by deploy-bot (4f1c9a2e)
        on-a1 on a1 left DNS: deregistered by deploy-bot (4f1c9a2e)
        on-a1 is gone on purpose: the alarm was dismissed by deploy-bot (4f1c9a2e)"#]]
    .assert_eq(&history);
    assert_eq!(
        read(&cluster, APP_TOKEN, "on-a1").await,
        history.replace("deploy-bot (4f1c9a2e)", "token 4f1c9a2e")
    );
    let file =
        fs::read_to_string(cluster.server().control.machine.data_dir.join("history.log")).unwrap();
    assert!(file.contains("4f1c9a2e") && !file.contains(secret));

    // The end of a node's maintenance does not name the caller of an instance's earlier one.
    let check = json!({"TCP": "192.0.2.9:1", "Interval": "9s", "Timeout": "1s"});
    cluster.run(&format!("a1 registers {}; wait 40", json!({"Name": "db", "Check": check}))).await;
    for (token, path) in [(OPERATOR_TOKEN, "service/maintenance/db"), (secret, "maintenance")] {
        for (is_enabled, seconds) in [(true, 1), (false, 40)] {
            let path = format!("/v1/agent/{path}?enable={is_enabled}&no-wait");
            put_until_accepted(&cluster.agent(1), token, &path, json!({})).await;
            cluster.run(&format!("wait {seconds}")).await;
        }
    }
    let history = read(&cluster, OPERATOR_TOKEN, "db").await;
    assert_eq!(history.matches("maintenance ended by deploy-bot").count(), 1, "{history}");
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn outage_outlasts_churn_and_the_loss_of_power_and_of_files() {
    let cluster = TestCluster::start(3, Protection::None).await;
    let files = [1, 2, 3]
        .map(|it| cluster.servers.process(it).unwrap().machine.data_dir.join("history.log"));
    cluster.run(&format!("a1 registers {}", instance("web", 1))).await;
    cluster.run("n1 dies; wait 5; a1 agent/check/fail/service:web1?note=OOM; wait 20; a1 agent/check/pass/service:web1; n1 starts; wait 5").await;
    for number in 0..600 {
        let job = json!({"Node": "batch", "Address": "192.0.2.9", "Service": {"ID": "job", "Service": format!("job-{number}")}});
        put_until_accepted(&cluster.server(), "", "/v1/catalog/register", job).await;
    }
    cluster.run("wait 3; n1 dies; n2 dies; n3 dies; wait 60").await;
    fs::write(&files[0], fs::read_to_string(&files[0]).unwrap().replace("OOM", "BAD")).unwrap();
    fs::remove_file(&files[1]).unwrap();
    fs::create_dir(&files[1]).unwrap();
    cluster.run("n1 starts; n2 starts; n3 starts; wait 20").await;
    expect![[r#"
        [Unknown, Up, Down, Up, Unknown, Up]
        web1 on a1 entered DNS: registered by an API client
        web1 on a1 left DNS: check `service:web1`: OOM
        web1 on a1 entered DNS: check `service:web1`: passing"#]]
    .assert_eq(&read(&cluster, "", "web").await);
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn failover_and_shutdown_keep_their_causes() {
    let cluster = TestCluster::start(1, Protection::None).await;
    cluster.run(r#"a1 registers {"Name":"db","Failback":false,"Check":{"TTL":"1h","Status":"passing"}}; a3 registers {"Name":"db","Priority":2}; wait 40; a1 agent/check/fail/service:db?note=full; wait 5"#).await;
    cluster.run("a1 agent/check/pass/service:db; a3 agent/leave; wait 5").await;
    expect![[r#"
        [Unknown, Up, Up, Degraded, Down]
        db on a1 entered DNS: registered by an API client
        db on a3 entered DNS: registered by an API client
        db on a1 left DNS: check `service:db`: full
        db failed over: priority 2 took over from priority 1
        failover on a1 has a problem: a standby has replaced this primary of `db`
        db on a1 changed: held: it failed and a standby took over (failback = false)
        db on a3 left DNS: its agent left the cluster"#]]
    .assert_eq(&read(&cluster, "", "db").await);
}

/// Returns the states of a service's periods, and its events.
async fn read(cluster: &TestCluster, token: &str, service: &str) -> String {
    let request = format!("GET /v1/catalog/history?service={service}");
    let response = cluster.agent(2).send_as(token, &request, b"").await.unwrap();
    let report: HistoryReport = serde_json::from_value(response.json()).unwrap();
    let states: Vec<_> = report.services[0].periods.iter().map(|it| it.state).collect();
    let events: Vec<_> =
        report.events.iter().map(|it| format!("{}: {}", it.subject, it.cause)).collect();
    format!("{states:?}\n{}", events.join("\n"))
}

#[tokio::test(start_paused = true)]
async fn unreadable_history_is_kept_and_reported() {
    let cluster = TestCluster::start(1, Protection::None).await;
    let file = cluster.server().control.machine.data_dir.join("history.log");
    cluster.run("wait 5; n1 dies; wait 1").await;
    fs::write(&file, "another format").unwrap();
    cluster.run("n1 starts; wait 5; n1 dies; wait 1").await;
    assert_eq!(fs::read_to_string(file.with_extension("damaged")).unwrap(), "another format");
    // Not even root can read a link to itself.
    fs::remove_file(&file).unwrap();
    fs::os::unix::fs::symlink(&file, &file).unwrap();
    cluster.run("n1 starts; wait 10").await;
    assert!(file.is_symlink());
    let response = cluster.server().send_as("", "GET /v1/agent/self", b"").await.unwrap();
    assert!(
        String::from_utf8_lossy(&response.body).contains("the history of services cannot be read")
    );
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn history_has_the_readers_settings_and_the_time_without_a_leader() {
    let config = "\ndns_config { only_passing = true }\n";
    let cluster = TestCluster::start_with_client_config(3, Protection::None, config).await;
    cluster.run(&format!("a1 registers {}", instance("web", 1))).await;
    cluster.run("a1 agent/check/warn/service:web1?note=slow").await;
    let history = read(&cluster, "", "web").await;
    assert!(history.ends_with("left DNS: check `service:web1`: slow"), "{history}");

    cluster
        .run("n1 restarts; n2 restarts; n3 restarts; n2 dies; n3 dies; wait 20; n2 starts; wait 9")
        .await;
    let response = cluster.agent(2).send_as("", "GET /v1/catalog/history", b"").await.unwrap();
    let HistoryReport { gaps, .. } = serde_json::from_value(response.json()).unwrap();
    assert!(
        matches!(&*gaps, [it] if it.is_leaderless && (17.0..28.0).contains(&it.seconds)),
        "{gaps:?}"
    );
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn enrolled_machine_that_left_is_a_notice_until_it_returns() {
    let cluster = TestCluster::start(1, Protection::Enrolled).await;
    let notices = async || {
        let request = "GET /v1/internal/ui/overview";
        cluster.agent(2).send_as(OPERATOR_TOKEN, request, b"").await.unwrap().json()["Notices"]
            .take()
    };
    cluster.run("a1 agent/leave; wait 10").await;
    assert_eq!(notices().await, json!(["Enrolled machines whose agent left in the last day: a1"]));
    cluster.agents.start(1).unwrap().wait_for_startup().await;
    cluster.run("wait 10").await;
    assert!(notices().await.is_null());
}

#[tokio::test(start_paused = true)]
async fn node_that_leaves_is_deregistered_once() {
    let cluster = TestCluster::start(1, Protection::None).await;
    cluster.run("a1 agent/leave; wait 5").await;
    let response = cluster.server().send_as("", "GET /v1/agent/history", b"").await.unwrap().json();
    let entries = response["Changes"].as_array().unwrap().iter();
    let removals = entries.filter(|it| it["Kind"] == "node" && it["State"] == "deregistered");
    assert_eq!(removals.count(), 1, "{response}");
}
