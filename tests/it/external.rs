//! Tests the checks of external services on one server. The simulator tests them in a cluster.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;

use serde_json::{Value, json};

use crate::harness::{TestAgent, wait_until};
use crate::problems::run_status;

#[test]
fn check_runs_only_after_a_reload_allows_it_and_consul_esm_is_gone() {
    let dir = tempfile::tempdir().unwrap();
    let agent = TestAgent::dev().args(["-config-dir"]).args([dir.path()]).start();
    register(&agent, &json!({"TCP": "127.0.0.2:1"}));
    assert!(run_status(&agent, "").1.contains("not checked: nothing runs the check `port`"));
    let explained = agent.http_ok("GET", "/v1/dns/explain?name=db.service.consul", "");
    assert!(
        explained.contains("not checked: set `external_checks.allowed_networks`"),
        "{explained}"
    );
    let body = br#"{"Name": "a", "Check": {"TCP": "127.0.0.2:1", "Interval": "1s"}}"#;
    assert_eq!(agent.http("PUT", "/v1/catalog/external/x", body).0, 400);

    agent.http_ok(
        "PUT",
        "/v1/agent/service/register",
        r#"{"Name": "consul-esm", "Check": {"TTL": "1h", "Status": "passing"}}"#,
    );
    wait_until("consul-esm counts", || run_status(&agent, "").1.contains("OK: no problems"));
    fs_err::write(dir.path().join("a.hcl"), SETTINGS).unwrap();
    agent.http_ok("PUT", "/v1/agent/reload", "");
    agent.http_ok("PUT", "/v1/agent/service/deregister/consul-esm", "");
    wait_until("the check fails", || read_check(&agent)["Status"] == "critical");

    register(
        &agent,
        &json!({"TCP": "127.0.0.2:1", "Interval": "1s", "DeregisterCriticalServiceAfter": "1s"}),
    );
    wait_until("the service is removed", || {
        agent.http_ok("GET", "/v1/catalog/service/db", "").trim() == "[]"
    });
}

#[test]
fn host_name_that_does_not_resolve_is_only_in_srv_answers() {
    let agent = TestAgent::dev().args(["-hcl", "dns_config { resolve_host_names = true }"]).start();
    for (address, is_reported) in
        [("192.0.2.1", false), ("n1.node.consul", false), ("db.example.test", true)]
    {
        let service = json!({"ID": address, "Name": "db", "Address": address});
        agent.http_ok("PUT", "/v1/agent/service/register", &service.to_string());
        let nodes = agent.http_ok("GET", "/v1/internal/ui/nodes?dns&service=db", "");
        assert_eq!(nodes.contains("cannot resolve its host name"), is_reported, "{nodes}");
    }
}

#[test]
fn no_name_or_redirect_leads_outside_the_allowed_networks() {
    let forbidden = TcpListener::bind("127.0.0.1:0").unwrap();
    let allowed = TcpListener::bind("127.0.0.2:0").unwrap();
    let port = forbidden.local_addr().unwrap().port();
    let redirector = allowed.local_addr().unwrap();
    std::thread::spawn(move || {
        for mut stream in allowed.incoming().flatten() {
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            _ = write!(
                stream,
                "HTTP/1.1 302 -\r\nlocation: http://127.0.0.1:{port}/\r\ncontent-length: 0\r\n\r\n"
            );
        }
    });
    let agent = TestAgent::dev().args(["-hcl", SETTINGS]).start();
    for definition in [
        json!({"HTTP": format!("http://{redirector}/")}),
        json!({"TCP": format!("localhost:{port}")}),
        json!({"GRPC": format!("[::ffff:127.0.0.1]:{port}")}),
    ] {
        register(&agent, &definition);
        wait_until("the check has run", || read_check(&agent)["Output"] != "");
        let check = read_check(&agent);
        assert!(check["Output"].as_str().unwrap().starts_with("not checked: "), "{check}");
        assert_eq!(check["Status"], "passing");
        assert!(run_status(&agent, "").1.contains("add the target's network"));
    }
    forbidden.set_nonblocking(true).unwrap();
    assert!(forbidden.accept().is_err());
}

#[test]
fn agent_does_not_take_over_an_external_node() {
    let server = TestAgent::dev().start();
    server.http_ok("PUT", "/v1/catalog/external/x", r#"{"Name": "db", "Address": "192.0.2.1"}"#);
    let _rival = server.client_agent("x").start();
    wait_until("the conflict is reported", || {
        run_status(&server, "").1.contains("the agent x is ignored")
    });
    assert!(server.http_ok("GET", "/v1/catalog/service/db", "").contains("192.0.2.1"));
}

#[test]
fn explanation_tells_resolved_host_names_from_others() {
    let agent = TestAgent::dev().args(["-hcl", "dns_config { resolve_host_names = true }"]).start();
    for (id, address) in [("a", "192.0.2.1"), ("b", "n1.node.consul"), ("c", "no.node.consul")] {
        let body = json!({"Name": "db", "ID": id, "Address": address});
        agent.http_ok("PUT", "/v1/catalog/external/x", &body.to_string());
    }
    let explained: Value =
        agent.http_ok("GET", "/v1/dns/explain?name=db.service.consul&type=A", "").parse().unwrap();
    let instances = &explained["names"][0]["instances"];
    assert_eq!(instances[1]["verdict"], instances[0]["verdict"]);
    assert!(instances[2]["reason"].as_str().unwrap().contains("does not resolve"));
}

fn register(agent: &TestAgent, definition: &Value) {
    let body = json!({
        "Node": "x", "Address": "192.0.2.1", "NodeMeta": {"external-node": "true"},
        "Service": {"Service": "db"},
        "Check": {"Name": "port", "ServiceID": "db", "Status": "passing", "Definition": definition},
    });
    agent.http_ok("PUT", "/v1/catalog/register", &body.to_string());
}

fn read_check(agent: &TestAgent) -> Value {
    agent.http_ok("GET", "/v1/health/checks/db", "").parse::<Value>().unwrap()[0].take()
}

const SETTINGS: &str = r#"external_checks { allowed_networks = ["127.0.0.2/32"] }"#;
