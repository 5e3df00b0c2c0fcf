//! Tests the text that `lictor status` renders from an agent's responses.

use expect_test::{Expect, expect};
use serde_json::{Value, json};

use crate::api::agent::AgentSelf;
use crate::discovery::status::problems::CheckResult;
use crate::discovery::status::render::render_report;
use crate::discovery::status::report::{StatusData, StatusReport};
use crate::output::color::Palette;

#[test]
fn failures_are_listed_first_with_reasons() {
    let checks = json!([
        check_json("n2", "serfHealth", "", "critical", "Agent not live or unreachable"),
        check_json("n1", "c1", "web-1", "warning", "\n  slow: 2 s\nand more"),
        check_json(
            "n1",
            "c2",
            "web-1",
            "critical",
            "HTTP GET http://10.0.0.1:8080/: 500 Internal Server Error"
        ),
        check_json("n1", "_service_maintenance:db", "db", "critical", "new disk"),
    ]);
    let services = [
        ("api", instances_json("n3", 2)),
        ("db", instances_json("n1", 1)),
        ("web", web_instances()),
    ];
    check_rendered(
        checks,
        &services,
        Some(80),
        &expect![[r#"
        node n2          failed       Agent not live or unreachable
                                      affects 1 service: web
        web      1 of 3  degraded     web-1 on n1: HTTP GET http://10.0.0.1:8080/: 500 …
        db       0 of 1  maintenance  db on n1: new disk

        Leader     n1 at 10.0.0.1:8300
        Nodes      3: 1 critical, 2 passing
        Services   3
        Instances  6: 2 critical, 1 maintenance, 3 passing

        Service  Passing  Reason
        api      2 of 2"#]],
    );
}

#[test]
fn outage_precedes_failed_node_and_its_services_are_folded() {
    let checks = json!([
        check_json("n2", "serfHealth", "", "critical", "gone"),
        check_json("n1", "c", "db", "critical", "refused"),
    ]);
    let services = [("api", web_instances()), ("payments", instances_json("n1", 1))];
    let text = render_status(checks, &services, None, false);
    expect![[r"
        payments  0 of 1  down    db on n1: refused
        node n2           failed  gone
                                  affects 1 service: api"]]
    .assert_eq(text.split("\n\n").next().unwrap());
}

#[test]
fn long_lists_are_truncated() {
    let names: Vec<String> = (0..100).map(|number| format!("service-{number:03}")).collect();
    let services: Vec<(&str, Value)> =
        names.iter().map(|name| (name.as_str(), instances_json("n2", 100))).collect();
    let checks = json!([check_json("n2", "serfHealth", "", "critical", "gone")]);
    let text = render_status(checks, &services, Some(60), false);
    assert!(text.lines().count() < 24, "{text}");
    assert!(text.lines().all(|line| line.chars().count() <= 60), "{text}");
    let text = render_all(&services);
    assert!(10_000 < text.lines().count(), "{text}");
}

#[test]
fn missing_leader_is_reported() {
    let data = StatusData::default();
    expect![[r#"
        cluster    no leader  see `lictor operator raft list-peers -stale`

        Leader     none: writes fail, and answers may be stale
        Nodes      0
        Services   0
        Instances  0"#]]
    .assert_eq(&render(&StatusReport::from_data(data)));
}

#[test]
fn servers_with_full_disks_are_listed() {
    let servers = json!([
        { "Name": "s1" },
        { "Name": "s2", "DiskFull": true },
        { "Name": "s3", "DiskFull": true },
    ]);
    let data = StatusData {
        leader: "10.0.0.1:8300".to_owned(),
        servers: serde_json::from_value(servers).unwrap(),
        nodes: vec![],
        ..StatusData::default()
    };
    expect![[r#"
        Leader     10.0.0.1:8300
        Servers    disk full on s2, s3
        Nodes      0
        Services   0
        Instances  0"#]]
    .assert_eq(&render(&StatusReport::from_data(data)));
}

#[test]
fn notices_are_problems_if_the_server_does_not_collect_them() {
    let agent = json!({ "Config": { "NodeName": "n1" }, "Stats": {
        "agent": { "checks": "0" },
        "notices": { "serf_lan_udp": "port 8301 is blocked", "containers_0": "no engine" },
    }});
    let data = StatusData { leader: "10.0.0.1:8300".to_owned(), ..StatusData::default() };
    let mut summary = StatusReport::from_data(data).summary;
    summary.unchecked.push(super::UNCHECKED_AGENTS.to_owned());
    super::notices::add_notices(&mut summary, &serde_json::from_value::<AgentSelf>(agent).unwrap());
    expect!["WARNING: node n1 warning; not checked: the other agents, because the server does not collect their problems"]
        .assert_eq(&CheckResult::from_summary(&summary).summary_line());
    expect![[r#"
        node n1    warning  no engine

        Leader     10.0.0.1:8300
        Notice     port 8301 is blocked
        Unchecked  the other agents, because the server does not collect their problems
        Nodes      0
        Services   0
        Instances  0"#]]
    .assert_eq(&render_report(&summary, None, None, Palette::Plain));
}

#[test]
fn failed_node_stays_visible_when_many_services_are_down() {
    let checks = json!([check_json("n2", "serfHealth", "", "critical", "gone")]);
    let names: Vec<String> = (0..20).map(|number| format!("s{number}")).collect();
    let services: Vec<(&str, Value)> =
        names.iter().map(|name| (name.as_str(), json!([instance_json("n2", name)]))).collect();
    let text = render_status(checks, &services, Some(80), false);
    let lines: Vec<&str> = text.lines().collect();
    assert!(lines[11].starts_with("node n2"), "{text}");
    assert!(lines[12].contains("affects 20 services"), "{text}");
    assert_eq!(lines[13], "9 more (9 down); `-all` shows them");
}

#[test]
fn leader_is_identified_among_nodes_sharing_an_address() {
    let node = |name, port| {
        let services = json!([{ "ID": "consul", "Service": "consul", "Port": port }]);
        json!({ "Node": name, "Address": "::1", "Services": services })
    };
    for (servers, port) in [(json!([]), 8300), (json!([{ "Name": "b", "Leader": true }]), 0)] {
        let data = StatusData {
            leader: "[::1]:8300".to_owned(),
            servers: serde_json::from_value(servers).unwrap(),
            nodes: serde_json::from_value(json!([node("a", 9300), node("b", port)])).unwrap(),
            ..StatusData::default()
        };
        assert_eq!(StatusReport::from_data(data).leader_node, "b");
    }
}

#[test]
fn duplicate_cluster_is_critical_and_names_the_command() {
    let leader = "10.0.0.1:8300".to_owned();
    let report =
        StatusReport::from_data(StatusData { leader, is_duplicate: true, ..StatusData::default() });
    let result = CheckResult::from_summary(&report.summary);
    assert_eq!(result.summary_line(), "CRITICAL: cluster duplicate");
    let text = render(&report);
    assert!(text.contains("`lictor operator start-over`"), "{text}");
}

fn render(report: &StatusReport) -> String {
    render_report(&report.summary, None, None, Palette::Plain)
}

fn render_all(services: &[(&str, Value)]) -> String {
    render_status(
        json!([check_json("n2", "serfHealth", "", "critical", "gone")]),
        services,
        None,
        true,
    )
}

fn web_instances() -> Value {
    json!([
        instance_json("n1", "web-1"),
        instance_json("n2", "web-2"),
        instance_json("n3", "web-3")
    ])
}

fn instances_json(node: &str, count: usize) -> Value {
    let id = |number: usize| if count == 1 { "db".to_owned() } else { format!("i{number}") };
    (0..count).map(|number| instance_json(node, &id(number))).collect()
}

fn instance_json(node: &str, id: &str) -> Value {
    json!({ "Node": node, "ID": id, "Port": 80 })
}

fn check_json(node: &str, id: &str, service: &str, status: &str, output: &str) -> Value {
    let notes = if id.starts_with('_') { output } else { "" };
    json!({
        "Node": node, "CheckID": id, "Name": "a check", "Status": status, "Notes": notes,
        "Output": output, "ServiceID": service,
    })
}

fn render_status(
    checks: Value,
    services: &[(&str, Value)],
    width: Option<usize>,
    all: bool,
) -> String {
    let checks: Vec<Value> = serde_json::from_value(checks).unwrap();
    let mut instances = Vec::new();
    for (name, data) in services {
        for mut instance in data.as_array().unwrap().clone() {
            instance["Service"] = json!(name);
            instances.push(instance);
        }
    }
    let nodes = (1..=3).map(|number| {
        let name = format!("n{number}");
        let address = format!("10.0.0.{number}");
        let of_node = |all: &[Value]| all.iter().filter(|it| it["Node"] == name).cloned().collect::<Value>();
        json!({ "Node": name, "Address": address, "Services": of_node(&instances), "Checks": of_node(&checks) })
    });
    let data = StatusData {
        leader: "10.0.0.1:8300".to_owned(),
        servers: vec![],
        nodes: serde_json::from_value(nodes.collect()).unwrap(),
        ..StatusData::default()
    };
    let report = StatusReport::from_data(data);
    render_report(&report.summary, all.then_some(&report), width, Palette::Plain)
}

fn check_rendered(
    checks: Value,
    services: &[(&str, Value)],
    width: Option<usize>,
    expected: &Expect,
) {
    expected.assert_eq(&render_status(checks, services, width, false));
}
