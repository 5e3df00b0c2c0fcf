//! Tests that each failure raises an alarm, and that no harmless event leaves one.
//!
//! A row starts with three servers, of which n1 is asked, and four client agents. The only instance
//! of `web` is `web1` on a1. `api` has `api2` on a2 and `api3` on a3.

use lictor_base::model::report::severity::Problem;
use serde_json::{Value, json};

use crate::sim::network::FirewallRule;
use crate::sim::site::{OPERATOR_TOKEN, Protection};
use crate::sim::tests::outage::{TestCluster, instance, resolve, wait};

/// Each row has its steps, and a part of the most severe problem.
const FAILURES: &[(&str, &str)] = &[
    (
        "a1 agent/service/deregister/web1; a4 asks web",
        "Down web a1 deregistered by an API client, but `web` is still requested by a4",
    ),
    ("a1 agent/leave; n2 asks web", "Down web a1 its agent left"),
    (
        "a1 dies; wait 15; n1 agent/force-leave/a1; a4 asks web",
        "Down web a1 its node was deregistered by the leader",
    ),
    (r#"a1 registers {"ID":"web1","Name":"wbe"}; a4 asks web"#, "Down web a1 deregistered"),
    (
        r#"a1 registers {"Name":"job","Check":{"TTL":"1s","DeregisterCriticalServiceAfter":"1m"}}; wait 95; a4 asks job"#,
        "Down job a1 deregistered by deregister_critical",
    ),
    (
        r#"n1 catalog/external/x {"Name":"db","Address":"192.0.2.9"}; n1 catalog/deregister {"Node":"x"}; n3 asks db"#,
        "Down db x its node was deregistered by an API client",
    ),
    (
        "a1 agent/service/deregister/web1; n1 restarts; n2 restarts; n3 restarts; a4 asks web",
        "Down web a1 deregistered by an API client",
    ),
    (r#"a1 registers {"Name":"shop","Address":"https://shop.test"}"#, "Down shop a1 its address"),
    (r#"a1 registers {"Name":"api","Address":"192.0.2.1:80"}"#, "Degraded api a1 its address"),
    (r#"a1 registers {"Name":"shop","Address":"192.168.1.402"}"#, "Down shop a1 its address"),
    ("a1 agent/check/fail/service:web1", "Down web a1"),
    ("a2 agent/check/fail/service:api2", "Degraded api a2"),
    ("a2 agent/check/warn/service:api2", "Warning api a2"),
    (
        r#"a1 registers {"Name":"job","Check":{"TTL":"2s","Status":"passing"}}"#,
        "Down job a1 TTL expired",
    ),
    (
        r#"a1 registers {"Name":"db","Check":{"TCP":"192.0.2.9:1","Interval":"9s","Timeout":"1s"}}; wait 25"#,
        "Down db a1",
    ),
    (r#"a1 agent/check/register {"Name":"disk","TTL":"1s"}"#, "Down on-a1 a1"),
    (r#"a1 registers {"Name":"job","Check":{"TTL":"1h"}}; wait 25"#, "Down job a1"),
    (
        r#"a1 registers {"Name":"api","Check":{"TTL":"1h"}}; a1 agent/check/fail/service:api"#,
        "Degraded api a1",
    ),
    (r#"a1 registers {"Name":"api","Check":{"TTL":"1h","Status":"critical"}}"#, "Degraded api a1"),
    (
        r#"a1 registers {"Name":"api","Check":{"TTL":"1h"}}; a1 agent/check/fail/service:api?note=one; a1 agent/service/deregister/api; a1 registers {"Name":"api","Check":{"TTL":"1h"}}; a1 agent/check/fail/service:api?note=two"#,
        "Degraded api a1 two",
    ),
    (
        r#"a1 registers {"Name":"job","Check":{"TTL":"1h"}}; wait 23; a1 agent/service/deregister/job; a2 registers {"Name":"job","Check":{"TTL":"1h"}}"#,
        "Down job a2",
    ),
    (
        r#"a1 registers {"Name":"job","Check":{"TTL":"1h"}}; a1 registers {"Name":"proxy","Check":{"AliasService":"job"}}; a1 agent/check/fail/service:job; a1 agent/service/maintenance/job?enable=true"#,
        "Down proxy a1",
    ),
    ("a1 flaps web1", "Flapping web a1"),
    ("a1 flaps web1; n1 churns", "Flapping web a1"),
    ("a1 agent/check/fail/service:web1?note=Kubernetes:%20terminating", "Down web a1"),
    (
        r#"a1 registers {"Name":"db","Failback":false,"Check":{"TTL":"1h","Status":"passing"}}; a2 registers {"Name":"db","Priority":2}; wait 40; a1 agent/check/fail/service:db?note=full"#,
        "a standby has replaced",
    ),
    (
        "n1 catalog/maintenance?node=a1&for=10s; a1 agent/leave; a4 asks web",
        "run `lictor status -dismiss",
    ),
    (
        r#"a1 registers {"Name":"db","Failback":false,"Check":{"TTL":"1h","Status":"passing"}}; a2 registers {"Name":"db","Priority":2}; wait 40; a1 agent/check/fail/service:db?note=full; wait 5; a2 agent/service/deregister/db"#,
        "Down db a1",
    ),
    (
        r#"a1 registers {"Name":"db","Check":{"TCP":"192.0.2.9:1","Interval":"1h","Timeout":"1h"}}; wait 25"#,
        "Down db a1",
    ),
    ("a1 dies; wait 10", "Down on-a1 a1"),
    ("n3 dies; wait 10", "NoTolerance"),
    ("n2 dies; n3 dies; wait 10", "NoLeader"),
    ("n1 fills; n2 fills; n3 fills", "the leader rejects all writes, because its disk is full"),
    ("n3 fills; wait 3", "Warning  n3 this server would reject writes as the leader"),
    ("a4 loses-gossip; wait 40", "gossip"),
    ("a4 loses-disk; wait 10", "Warning  a4 the agent cannot write"),
    ("n1 kv/lictor/backup-deadline 1", "a scheduled backup has been overdue"),
    (
        r#"n1 catalog/register {"Node":"x","Address":"192.0.2.9","Check":{"Name":"c","Status":"passing","Definition":{"TCP":"192.0.2.9:1","Interval":"1s"}}}"#,
        "not checked",
    ),
];

const HARMLESS: &[&str] = &[
    "a4 asks web; a1 agent/service/deregister/web1; wait 20",
    "a4 asks never-registered",
    "a2 agent/service/deregister/api2; a4 asks api",
    r#"a1 agent/service/deregister/web1; a4 asks web; a2 registers {"Name":"web"}"#,
    "a1 agent/service/deregister/web1; a4 asks web; wait 300",
    "a1 agent/service/deregister/web1; n2 asks web; a3 catalog/history/dismiss?service=web; n1 restarts; n1 asks web",
    "a1 agent/service/maintenance/web1?enable=true; a4 asks web",
    "a1 agent/service/maintenance/web1?enable=true; a1 flaps web1; a1 agent/service/maintenance/web1?enable=false",
    "a1 agent/maintenance?enable=true; a1 flaps web1; a1 agent/maintenance?enable=false",
    "a2 agent/maintenance?enable=true; a2 dies; wait 15",
    "a1 flaps web1; a1 agent/service/deregister/web1",
    "a1 agent/check/fail/service:web1; a1 agent/check/pass/service:web1",
    r#"a1 registers {"Name":"db","Check":{"TCP":"192.0.2.9:1","Interval":"9s","Timeout":"1s"}}"#,
    r#"a1 registers {"Name":"slow","Check":{"TCP":"192.0.2.9:1","Interval":"2m","Timeout":"1m"}}"#,
    r#"a1 registers {"Name":"api","Check":{"TTL":"1h"}}"#,
    r#"a1 registers {"Name":"job","Check":{"TTL":"1h"}}; a1 registers {"Name":"job","Port":1,"Check":{"TTL":"1h"}}"#,
    r#"n1 registers {"Name":"job","Check":{"TTL":"1h"}}; n1 restarts"#,
    r#"a1 agent/check/register {"Name":"disk","TTL":"1h"}"#,
    r#"a1 agent/service/deregister/web1; wait 40; a1 registers {"Name":"web","Check":{"TTL":"1h"}}"#,
    r#"a1 registers {"Name":"job","Check":{"TTL":"1h"}}; a1 registers {"Name":"proxy","Check":{"AliasService":"job"}}; a2 registers {"Name":"remote","Check":{"AliasNode":"a1","AliasService":"job"}}"#,
    r#"a1 registers {"Name":"db","Address":"db.example.test"}"#,
    "a4 agent/leave; wait 15",
    "n1 catalog/maintenance?node=a1; a1 agent/leave; a4 asks web",
    "n1 catalog/maintenance?node=a1&service=web1; a1 agent/leave; a4 asks web",
    "a1 agent/service/maintenance/web1?enable=true&reason=(failback+%3D+false)",
    "n1 catalog/maintenance?name=web&reason=it+failed+and+a+standby+took+over+(failback+%3D+false)",
    "a1 agent/service/deregister/web1; wait 3; n1 dies; wait 5; n2 catalog/history/dismiss?service=web; n1 starts; wait 5; n1 asks web",
    "n1 restarts; n2 restarts; n3 restarts",
    "n1 fills; n2 fills; n3 fills; a1 agent/service/deregister/web1; wait 45; n1 frees; n2 frees; n3 frees",
    "n3 dies; wait 45; n3 starts",
];

#[test]
#[ignore = "slow"]
fn every_failure_raises_an_alarm() {
    let results = FAILURES.iter().map(|it| (it, run_row(it.0)));
    let missed: Vec<_> = results.filter(|(row, alarm)| !alarm.contains(row.1)).collect();
    assert!(missed.is_empty(), "{missed:#?}");
}

#[test]
#[ignore = "slow"]
fn no_harmless_event_leaves_an_alarm() {
    let results = HARMLESS.iter().map(|steps| (steps, run_row(steps)));
    let raised: Vec<_> = results.filter(|(_, alarm)| !alarm.is_empty()).collect();
    assert!(raised.is_empty(), "{raised:#?}");
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn restore_after_a_shutdown_holds_no_primary() {
    let cluster =
        TestCluster::start_with_client_config(1, Protection::None, "leave_on_terminate = true")
            .await;
    let send = async |request: &str, body: &[u8]| {
        cluster.server().send_as("", request, body).await.unwrap()
    };
    cluster.run(r#"a1 registers {"Name":"db","Failback":false}; a2 registers {"Name":"db","Priority":2}; wait 40"#).await;
    let snapshot = send("GET /v1/snapshot", b"").await.body;
    for number in [1, 2] {
        cluster.agent(number).control.terminate.cancel();
    }
    wait(20).await;
    assert_eq!(send("PUT /v1/snapshot", &snapshot).await.status, 200);
    wait(20).await;
    assert_eq!(send("GET /v1/catalog/failover", b"").await.json()[0]["Instances"], json!([]));
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn standby_serves_until_the_deadline_of_a_starting_primary_across_elections() {
    let cluster = TestCluster::start(3, Protection::None).await;
    for (steps, expected) in [
        (
            r#"a1 registers {"Name":"db","Failback":false}; a2 registers {"Name":"db","Priority":2}; n1 catalog/maintenance?node=a1"#,
            "maintenance",
        ),
        (r#"a1 agent/check/register {"Name":"lag","ServiceID":"db","TTL":"1h"}"#, "failing"),
        ("n1 restarts; n2 restarts; n3 restarts", "failing"),
        ("wait 15", "held"),
    ] {
        cluster.run(steps).await;
        let reports =
            cluster.server().send("GET /v1/catalog/failover", &Value::Null).await.unwrap().json();
        let roles = [0, 1].map(|it| &reports[0]["Instances"][it]["Role"]);
        assert_eq!(roles, [expected, "serving"], "{steps}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn restore_keeps_the_standby_of_a_primary_that_starts_or_mirrors_maintenance() {
    for steps in [
        r#"a1 agent/maintenance?enable=true; a1 agent/check/register {"Name":"lag","TTL":"1h"}"#,
        "a1 agent/service/maintenance/disk?enable=true",
    ] {
        let cluster = TestCluster::start(1, Protection::None).await;
        let send = async |request: &str, body: &[u8]| {
            cluster.server().send_as("", request, body).await.unwrap()
        };
        cluster.run(r#"a1 registers {"Name":"disk"}; a1 registers {"Name":"db","Failback":false,"Check":{"AliasService":"disk"}}; a2 registers {"Name":"db","Priority":2}"#).await;
        cluster.run(&format!("{steps}; a1 dies")).await;
        let snapshot = send("GET /v1/snapshot", b"").await.body;
        assert_eq!(send("PUT /v1/snapshot", &snapshot).await.status, 200);
        let reports = send("GET /v1/catalog/failover", b"").await.json();
        assert_eq!(reports[0]["Instances"][1]["Role"], "serving", "{steps}");
    }
}

/// Returns the most severe problem that would make `status -check` fail, or an empty string.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn run_row(steps: &str) -> String {
    let cluster = TestCluster::start(3, Protection::None).await;
    // Connections to this address hang.
    cluster.servers.net.cut_link(cluster.agents.ip(1), [192, 0, 2, 9].into());
    for (name, number) in [("web", 1), ("api", 2), ("api", 3)] {
        cluster.run(&format!("a{number} registers {}", instance(name, number))).await;
    }
    cluster.run(steps).await;
    wait(8).await;
    let overview = cluster.server().send("GET /v1/internal/ui/overview?stale", &Value::Null).await;
    let problems: Vec<Problem> =
        serde_json::from_value(overview.unwrap().json()["Problems"].take()).unwrap();
    let alarm = problems.iter().find(|it| it.kind.severity().is_some());
    alarm.map_or_default(|it| format!("{:?} {} {} {}", it.kind, it.service, it.node, it.output))
}

impl TestCluster {
    /// Runs steps of the form `AGENT VERB [ARGUMENT]`. An unknown verb is the path of a PUT request.
    pub(super) async fn run(&self, steps: &str) {
        for step in steps.split("; ") {
            let mut words = step.splitn(3, ' ');
            match [(); 3].map(|()| words.next().unwrap_or_default()) {
                ["wait", seconds, _] => wait(seconds.parse().unwrap()).await,
                [host, verb, argument] => self.run_step(host, verb, argument).await,
            }
        }
    }

    async fn run_step(&self, host: &str, verb: &str, argument: &str) {
        let is_server = host.starts_with('n');
        let number = host[1..].parse().unwrap();
        let agent = || {
            if is_server { self.servers.server(number).unwrap().handle } else { self.agent(number) }
        };
        let put = async |path: &str, body: &str| {
            let response =
                agent().send_as(OPERATOR_TOKEN, &format!("PUT /v1/{path}"), body.as_bytes()).await;
            // An agent that leaves may exit before it responds.
            assert!(response.is_none_or(|it| it.status == 200), "{path}");
            wait(1).await;
        };
        match verb {
            "registers" => put("agent/service/register", argument).await,
            "dies" => agent().control.kill(),
            "starts" => self.servers.start(number).await,
            "restarts" => {
                let process = agent().control;
                process.terminate.cancel();
                process.wait_for_exit().await;
                self.servers.start(number).await;
                wait(5).await;
            }
            "asks" => {
                for _ in 0..15 {
                    resolve(&agent(), argument).await;
                    wait(1).await;
                }
            }
            "flaps" => {
                for status in ["critical", "passing"].repeat(3) {
                    put(
                        &format!("agent/check/update/service:{argument}"),
                        &json!({ "Status": status }).to_string(),
                    )
                    .await;
                }
            }
            "churns" => {
                for batch in 0..20 {
                    let set = |job| json!({ "Service": { "Verb": "set", "Node": "jobs", "Service": { "Service": format!("job-{batch}-{job}") } } });
                    let node = json!({ "Node": { "Verb": "set", "Node": { "Node": "jobs", "Address": "192.0.2.8" } } });
                    put(
                        "txn",
                        &[node].into_iter().chain((0..60).map(set)).collect::<Value>().to_string(),
                    )
                    .await;
                }
            }
            "fills" | "frees" => {
                self.servers.disk(number).unwrap().set_nearly_full(verb == "fills");
            }
            "loses-gossip" => self
                .servers
                .net
                .add_firewall(FirewallRule::DropGossip, [1, number].map(|it| self.agents.ip(it))),
            "loses-disk" => fs_err::remove_dir_all(&agent().control.machine.data_dir).unwrap(),
            path => put(path, argument).await,
        }
    }
}
