//! Tests that the problems of one agent reach `lictor status` and the metrics of the others.

use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use fs_err as fs;
use hickory_proto::op::{Message, ResponseCode};
use lictor_base::fixture::scaled;
use lictor_dns::responder::{QueryOptions, build_query};
use serde_json::{Value, json};

use crate::dns::query_udp;
use crate::harness::{TestAgent, wait_until};

#[test]
fn problems_of_a_client_agent_are_reported_everywhere_until_they_end() {
    let dir = tempfile::tempdir().unwrap();
    write_zone(dir.path(), "10.0.0");
    let server = TestAgent::dev().args(["-datacenter", "problems"]).start();
    let start_client = |node| server.client_agent(node).args(["-datacenter", "problems"]);
    let client = start_client("c1").args([Path::new("-zones-dir"), dir.path()]).start();
    let other = start_client("c2").start();
    for agent in [&server, &client, &other] {
        let output = wait_for_status(agent, "", 2, "CRITICAL: zone example.test on c1 critical");
        assert!(
            output.contains("example.test.zone:4") && output.contains("`lictor reload`"),
            "{output}"
        );
    }
    let own: Value = serde_json::from_str(&client.http_ok("GET", "/v1/agent/self", "")).unwrap();
    assert_eq!(own["Stats"]["consul"]["known_servers"], "1");
    let metrics = server.http_ok("GET", "/v1/agent/metrics", "");
    let metrics: Value = serde_json::from_str(&metrics).unwrap();
    let is_critical =
        |it: &&Value| it["Name"] == "lictor.problems" && it["Labels"]["severity"] == "critical";
    assert_eq!(metrics["Gauges"].as_array().unwrap().iter().find(is_critical).unwrap()["Value"], 1);
    for path in ["/v1/agent/members", "/v1/health/node/c1", "/v1/catalog/node/c1"] {
        let body = server.http_ok("GET", path, "");
        assert!(!body.contains(r#""problems":"#) && !body.contains("example.test"), "{body}");
    }

    write_zone(dir.path(), "10.0.0.1");
    client.http_ok("PUT", "/v1/agent/reload", "");
    wait_for_status(&other, "", 0, "OK: no problems");

    write_zone(dir.path(), "10.0.0");
    client.http_ok("PUT", "/v1/agent/reload", "");
    let output = wait_for_status(&other, "", 1, "WARNING: zone example.test on c1 warning");
    assert!(output.contains("the previous version stays in use"), "{output}");

    client.kill();
    wait_for_status(&other, "", 1, "WARNING: node c1 failed");
}

#[test]
fn zones_get_servfail_if_their_directory_is_missing_or_empty_at_startup() {
    let data = tempfile::tempdir().unwrap();
    let zones = tempfile::tempdir().unwrap();
    write_zone(zones.path(), "10.0.0.1");
    let path = zones.path().to_owned();
    let start = || TestAgent::server(data.path()).args([Path::new("-zones-dir"), &path]).start();
    start().kill();
    drop(zones);
    let ask = |agent: &TestAgent| {
        let query = build_query("ns1.example.test", "A", &QueryOptions::default(), 1).unwrap();
        Message::from_vec(&query_udp(agent.dns, &query).unwrap()).unwrap().metadata.response_code
    };
    let agent = start();
    assert_eq!(ask(&agent), ResponseCode::ServFail);
    agent.kill();
    fs::create_dir(&path).unwrap();
    let agent = start();
    assert_eq!(ask(&agent), ResponseCode::ServFail);
    wait_until("the status names the cause", || run_status(&agent, "").1.contains("vanished"));
    agent.http_ok("PUT", "/v1/agent/reload", "");
    assert_eq!(ask(&agent), ResponseCode::Refused);
    fs::remove_dir(&path).unwrap();
}

#[test]
fn failed_watch_handler_is_a_notice_until_it_succeeds() {
    let watch = r#"watches = [{ type = "key" key = "k" args = ["grep", "-q", "Value"] }]"#;
    let agent = TestAgent::dev().args(["-hcl", watch]).start();
    let has_notice =
        || wait_for_status(&agent, "", 0, "OK: no problems").contains("watch handler failed");
    wait_until("the notice appears", has_notice);
    // The CLI of 0.15.0 counts each entry of `notices` as a problem.
    let report: Value = serde_json::from_str(&agent.http_ok("GET", "/v1/agent/self", "")).unwrap();
    assert!(report["Stats"]["advisories"]["failed_watches"].is_string());
    assert!(report["Stats"]["notices"]["failed_watches"].is_null());
    agent.http_ok("PUT", "/v1/kv/k", "1");
    wait_until("the notice ends", || !has_notice());
}

#[test]
fn status_shows_what_the_token_may_read_and_names_the_rest() {
    let dir = tempfile::tempdir().unwrap();
    write_zone(dir.path(), "10.0.0");
    let acl =
        r#"acl { enabled = true default_policy = "deny" tokens { initial_management = "root" } }"#;
    let server =
        TestAgent::dev().args(["-hcl", acl]).args([Path::new("-zones-dir"), dir.path()]).start();
    wait_for_status(&server, "root", 2, "CRITICAL: zone example.test on n1 critical");
    let create_token = |name: &str, rules: &str| {
        let put = |path, body: Value| {
            server.http_ok("PUT", &format!("/v1/acl/{path}?token=root"), &body.to_string())
        };
        put("policy", json!({"Name": name, "Rules": rules}));
        let token = put("token", json!({"Policies": [{"Name": name}]}));
        serde_json::from_str::<Value>(&token).unwrap()["SecretID"].as_str().unwrap().to_owned()
    };

    let rules = r#"node_prefix "" { policy = "read" } service_prefix "" { policy = "read" }"#;
    let headline =
        "CRITICAL: node n1 critical; not checked: the servers' health without operator:read";
    let output = wait_for_status(&server, &create_token("reader", rules), 2, headline);
    assert!(output.contains("agent:read") && !output.contains("example.test"), "{output}");

    let node = json!({"Node": "db1", "Address": "10.0.0.1"}).to_string();
    server.http_ok("PUT", "/v1/catalog/register?token=root", &node);
    let rules =
        r#"node "db1" { policy = "read" } service_prefix "" { policy = "read" } operator = "read""#;
    let headline = "OK: no problems; not checked: nodes without node:read";
    wait_for_status(&server, &create_token("owner", rules), 0, headline);
}

#[test]
fn dns_token_that_can_read_nothing_is_critical_while_clients_are_denied() {
    let acl =
        r#"acl { enabled = true default_policy = "deny" tokens { initial_management = "root" } }"#;
    let server = TestAgent::dev().args(["-hcl", acl]).start();
    let put = |path: &str, body: Value| {
        server.http_ok("PUT", &format!("/v1/{path}?token=root"), &body.to_string())
    };
    let run = |arguments: &[&str]| {
        build_command(&server, "root").args(arguments).output().unwrap().status.code()
    };
    wait_for_status(&server, "root", 0, "OK: no problems");
    for name in ["web", "unused", "aliased"] {
        put(
            "catalog/register",
            json!({"Node": "x", "Address": "192.0.2.1", "Service": {"Service": name}}),
        );
    }
    let query = build_query("web.service.consul", "A", &QueryOptions::default(), 1).unwrap();
    query_udp(server.dns, &query).unwrap();
    let output = wait_for_status(&server, "root", 2, "CRITICAL: DNS queries on n1 critical");
    assert!(output.contains("can read no service"), "{output}");
    assert_eq!(["web", "unused"].map(|name| run(&["status", "-check", name])), [Some(1), Some(0)]);

    // These rules match nothing.
    let dns_token = "acl/token/00000000-0000-0000-0000-000000000002";
    let rules = r#"node_prefix "" { policy = "read" } service "*" { policy = "read" } service "" { policy = "read" }"#;
    put("acl/policy", json!({"Name": "wildcard", "Rules": rules}));
    put(dns_token, json!({"Policies": [{"Name": "wildcard"}]}));
    let alias = json!({"Name": "alias", "Service": {"Service": "aliased"}});
    server.http_ok("POST", "/v1/query?token=root", &alias.to_string());
    let query = build_query("alias.query.consul", "A", &QueryOptions::default(), 1).unwrap();
    query_udp(server.dns, &query).unwrap();
    wait_until("the prepared query counts", || run(&["status", "-check", "aliased"]) == Some(1));

    put(dns_token, json!({"NodeIdentities": [{"NodeName": "n1", "Datacenter": "dc1"}]}));
    let names_nodes = || run_status(&server, "root").1.contains("can read no other node");
    wait_until("status blames the node identity", names_nodes);

    // The token still hides `web`, but now on purpose.
    let rules = r#"node_prefix "" { policy = "read" } service "unused" { policy = "read" }"#;
    put("acl/policy", json!({"Name": "dns", "Rules": rules}));
    put(dns_token, json!({"Policies": [{"Name": "dns"}]}));
    wait_for_status(&server, "root", 0, "OK: no problems");
    assert_eq!(run(&["status", "-check", "web"]), Some(0));
}

#[test]
fn deploys_and_reloads_are_no_problems_but_a_failed_reload_is() {
    let dir = tempfile::tempdir().unwrap();
    let server = TestAgent::dev().args([Path::new("-config-dir"), dir.path()]).start();
    for port in 8000..8005 {
        let check = json!({"ttl": "1h", "status": "passing"});
        let service = json!({"service": {"name": "web", "id": format!("web-{port}"), "port": port, "check": check}});
        fs::write(dir.path().join("web.json"), service.to_string()).unwrap();
        server.http_ok("PUT", "/v1/agent/reload", "");
        let (code, output) = run_status(&server, "");
        assert_eq!((code, output.lines().next()), (Some(0), Some("OK: no problems")), "{output}");
    }
    fs::write(dir.path().join("web.json"), "{").unwrap();
    assert_eq!(server.http("PUT", "/v1/agent/reload", b"").0, 500);
    wait_for_status(&server, "", 1, "WARNING: configuration on n1 warning");
    fs::write(dir.path().join("web.json"), "{}").unwrap();
    server.http_ok("PUT", "/v1/agent/reload", "");
    wait_for_status(&server, "", 0, "OK: no problems");
}

#[test]
fn new_check_raises_an_alarm_only_after_a_failure() {
    let server = TestAgent::dev().start();
    // With `-format json` or a service, the command ranks the problems itself.
    let exit_codes = || {
        [&[][..], &["-format=json"], &["web"]]
            .map(|flags| status_command(&server, "").args(flags).output().unwrap().status.code())
    };
    let service = json!({"Name": "web", "Check": {"CheckID": "web", "TTL": "1h"}});
    for (kind, id, definition) in
        [("service", "web", service), ("check", "disk", json!({"Name": "disk", "TTL": "1h"}))]
    {
        server.http_ok("PUT", &format!("/v1/agent/{kind}/register"), &definition.to_string());
        assert_eq!(exit_codes(), [0, 0, 2].map(Some), "{id}");
        server.http_ok("PUT", &format!("/v1/agent/check/fail/{id}"), "");
        assert_eq!(exit_codes(), [Some(2); 3], "{id}");
        server.http_ok("PUT", &format!("/v1/agent/check/pass/{id}"), "");
    }
}

#[test]
fn standby_is_marked() {
    let services =
        r#"services = [{ name = "db", id = "one" }, { name = "db", id = "two", priority = 2 }]"#;
    let server = TestAgent::dev().args(["-hcl", services]).start();
    let output = status_command(&server, "").arg("db").output().unwrap();
    let output = String::from_utf8(output.stdout).unwrap();
    let standbys: Vec<_> = output.lines().filter(|line| line.contains("standby")).collect();
    assert!(matches!(standbys[..], [line] if line.starts_with("two ")), "{output}");
}

#[test]
fn unwritable_data_dir_of_a_client_agent_is_a_problem() {
    let dir = tempfile::tempdir().unwrap();
    let server = TestAgent::dev().args(["-datacenter", "disk"]).start();
    let client = server.peer_server("c1", dir.path());
    let _client = client.args(["-server=false", "-datacenter", "disk"]).start();
    // Unlike permissions, a directory in place of the file also stops root.
    let obstacle = dir.path().join("write-probe.tmp");
    wait_until("the probe's path is occupied", || fs::create_dir(&obstacle).is_ok());
    wait_for_status(&server, "", 1, "WARNING: disk on c1 warning");
    // The next probe follows after 10 s.
    if scaled(false, true) {
        fs::remove_dir(&obstacle).unwrap();
        wait_for_status(&server, "", 0, "OK: no problems");
    }
}

#[test]
fn unreachable_datacenter_is_a_problem_until_its_servers_are_removed() {
    let [near, far] = ["near", "far"]
        .map(|name| TestAgent::dev().args(["-datacenter", name, "-serf-wan-port", "0"]).start());
    let members = far.http_ok("GET", "/v1/agent/members?wan=1", "");
    let members: Value = serde_json::from_str(&members).unwrap();
    near.http_ok("PUT", &format!("/v1/agent/join/127.0.0.1:{}?wan=1", members[0]["Port"]), "");
    wait_until("the datacenters have joined", || {
        near.http_ok("GET", "/v1/catalog/datacenters", "").contains("far")
    });
    far.kill();
    wait_for_status(&near, "", 1, "WARNING: datacenter far on n1 warning");
    near.http_ok("PUT", "/v1/agent/force-leave/n1.far", "");
    wait_for_status(&near, "", 0, "OK: no problems");
}

#[test]
fn only_a_scheduled_backup_becomes_overdue() {
    let dir = tempfile::tempdir().unwrap();
    let key = "/v1/kv/lictor/backup-deadline";
    let server = TestAgent::dev().start();
    let snapshot = |arguments: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_lictor"));
        command.arg("snapshot").args(arguments.split(' ')).current_dir(dir.path()).env_clear();
        let output = command.env("CONSUL_HTTP_ADDR", server.http.to_string()).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    };
    for arguments in ["save manual.snap", "backup .", "backup -warn-after 0s ."] {
        snapshot(arguments);
        assert_eq!(server.http("GET", key, b"").0, 404, "{arguments}");
    }
    for is_disabled in scaled(vec![false], vec![false, true]) {
        snapshot("backup -warn-after 1ms .");
        wait_for_status(&server, "", 1, "WARNING: backups on n1 warning");
        if is_disabled {
            server.http_ok("DELETE", key, "");
        } else {
            snapshot("backup -warn-after 1h .");
        }
        wait_for_status(&server, "", 0, "OK: no problems");
    }
}

#[test]
fn watch_reports_problems_and_the_loss_of_all_servers() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("problems.json");
    let watch =
        format!(r#"watches = [{{ type = "problems" handler = "cat >{}" }}]"#, file.display());
    let server = TestAgent::dev().args(["-datacenter", "watched"]).start();
    let _client =
        server.client_agent("c1").args(["-datacenter", "watched", "-hcl", &watch]).start();
    let wait_for_input = |text: &str| {
        wait_until(&format!("the handler receives `{text}`"), || {
            fs::read_to_string(&file).is_ok_and(|input| input.contains(text))
        });
    };
    wait_for_input("[]\n");
    let service = json!({"Name": "web", "Check": {"TTL": "1h", "Status": "passing"}});
    server.http_ok("PUT", "/v1/agent/service/register", &service.to_string());
    server.http_ok("PUT", "/v1/agent/check/fail/service:web?note=broken", "");
    wait_for_input(r#""Kind":"down""#);
    // The watch needs 10 s to confirm each change.
    if scaled(false, true) {
        server.http_ok("PUT", "/v1/agent/check/pass/service:web", "");
        wait_for_input("[]\n");
    }
    server.kill();
    wait_for_input(r#""Subject":"watch""#);
}

#[test]
fn failed_run_of_a_starting_instance_fails_the_status_of_its_service() {
    let agent = TestAgent::dev().start();
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let check = |address| json!({"HTTP": format!("http://{address}/v1/none"), "Interval": "1h", "Timeout": "30m"});
    let checks = [agent.http, silent.local_addr().unwrap()].map(check);
    for service in [json!({"Name": "web"}), json!({"Name": "web", "ID": "new", "Checks": checks})] {
        agent.http_ok("PUT", "/v1/agent/service/register", &service.to_string());
    }
    let wait_for_failure = || {
        wait_until("the status shows the failed run of a starting instance", || {
            let output = status_command(&agent, "").arg("web").output().unwrap();
            let text = String::from_utf8(output.stdout).unwrap();
            output.status.code() == Some(1) && text.contains("starting") && text.contains("404")
        });
        assert_eq!(run_status(&agent, "").0, Some(0), "the whole site keeps its allowance");
    };
    wait_for_failure();
    // The second check never ends, so the instance keeps its maintenance check.
    for query in ["enable=true", "enable=false&no-wait"] {
        agent.http_ok("PUT", &format!("/v1/agent/service/maintenance/new?{query}"), "");
    }
    wait_for_failure();
}

fn write_zone(dir: &Path, address: &str) {
    let zone =
        format!("$TTL 300\n@ SOA ns1 admin 1 3600 600 604800 300\n@ NS ns1\nns1 A {address}\n");
    fs::write(dir.join("example.test.zone"), zone).unwrap();
}

/// Waits until `status -check` has this exit code and first line, and returns its output.
fn wait_for_status(agent: &TestAgent, token: &str, code: i32, headline: &str) -> String {
    let mut result = (None, String::new());
    wait_until(&format!("status prints `{headline}`"), || {
        result = run_status(agent, token);
        result.1.lines().next() == Some(headline)
    });
    assert_eq!(result.0, Some(code), "{}", result.1);
    result.1
}

pub(crate) fn run_status(agent: &TestAgent, token: &str) -> (Option<i32>, String) {
    let output = status_command(agent, token).output().unwrap();
    (output.status.code(), String::from_utf8(output.stdout).unwrap())
}

fn status_command(agent: &TestAgent, token: &str) -> Command {
    let mut command = build_command(agent, token);
    command.args(["status", "-check"]);
    command
}

pub(crate) fn build_command(agent: &TestAgent, token: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_lictor"));
    command.env_clear().env("CONSUL_HTTP_TOKEN", token);
    command.env("CONSUL_HTTP_ADDR", agent.http.to_string());
    command
}
