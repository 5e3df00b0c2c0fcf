//! Tests that registrations survive restarts and reloads, and that the agent keeps the catalog in
//! sync with them.

use fs_err as fs;
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::{DNS_CRITICAL, DNS_PASSING, dig, register_service, wait_for_check, wait_for_json};
use crate::harness::TestAgent;

fn stop_cleanly(agent: TestAgent) {
    agent.signal(Signal::SIGTERM);
    let (status, output) = agent.wait();
    assert_eq!(status.code(), Some(0), "{output}");
    assert!(!output.contains("panicked"), "{output}");
}

/// Returns the agent's local services, its local checks, and its node's checks in the catalog.
fn registered_state(agent: &TestAgent) -> (Value, Value, Value) {
    let read = |path| serde_json::from_str(&agent.http_ok("GET", path, "")).unwrap();
    (
        read("/v1/agent/services"),
        read("/v1/agent/checks"),
        // This includes the checks of the node's services.
        read("/v1/health/node/n1"),
    )
}

#[test]
fn maintenance_affects_dns_at_once_and_survives_restart() {
    let dir = tempfile::tempdir().unwrap();
    let mut agent = TestAgent::server(dir.path()).start();
    register_service(&agent, &json!({ "Name": "web", "Port": 1 }));
    register_service(&agent, &json!({ "Name": "db", "Port": 1 }));
    let dig_both =
        |agent: &TestAgent| ["web", "db"].map(|name| dig(agent, &format!("{name}.service.consul")));
    assert_eq!(dig_both(&agent), [DNS_PASSING, DNS_PASSING]);
    agent.http_ok("PUT", "/v1/agent/service/maintenance/web?enable=true&reason=moving", "");
    assert_eq!(dig_both(&agent), [DNS_CRITICAL, DNS_PASSING]);
    agent.kill();
    agent = TestAgent::server(dir.path()).start();
    assert_eq!(dig_both(&agent), [DNS_CRITICAL, DNS_PASSING]);
    agent.http_ok("PUT", "/v1/agent/maintenance?enable=true", "");
    agent.http_ok("PUT", "/v1/agent/service/maintenance/web?enable=false", "");
    assert_eq!(dig_both(&agent), [DNS_CRITICAL, DNS_CRITICAL]);
    // The node's own name still resolves during maintenance.
    assert_eq!(dig(&agent, "n1.node.consul"), DNS_PASSING);
    stop_cleanly(agent);
    agent = TestAgent::server(dir.path()).start();
    assert_eq!(dig_both(&agent), [DNS_CRITICAL, DNS_CRITICAL]);
    agent.http_ok("PUT", "/v1/agent/maintenance?enable=false", "");
    assert_eq!(dig_both(&agent), [DNS_PASSING, DNS_PASSING]);
    stop_cleanly(agent);
}

#[test]
fn restart_restores_registrations_and_check_results() {
    let dir = tempfile::tempdir().unwrap();
    let agent = TestAgent::server(dir.path()).start();
    for (id, action) in [("a", "pass"), ("b", "warn"), ("c", "fail")] {
        let check = json!({ "CheckID": id, "TTL": "1h" });
        register_service(&agent, &json!({ "Name": id, "Port": 1, "Tags": ["x"], "Check": check }));
        agent.http_ok("PUT", &format!("/v1/agent/check/{action}/{id}?note={action}ed"), "");
    }
    agent.http_ok("PUT", "/v1/agent/check/register", r#"{"Name":"node","TTL":"1h"}"#);
    agent.http_ok("PUT", "/v1/agent/check/pass/node", "");
    register_service(&agent, &json!({ "Name": "gone", "Port": 1 }));
    agent.http_ok("PUT", "/v1/agent/service/deregister/gone", "");
    let before = registered_state(&agent);
    assert_eq!(dig(&agent, "a.service.consul"), DNS_PASSING);
    stop_cleanly(agent);
    let agent = TestAgent::server(dir.path()).start();
    // The restart rewrote nothing, so all revisions are unchanged.
    assert_eq!(registered_state(&agent), before);
    for (id, expected) in [("a", DNS_PASSING), ("b", DNS_PASSING), ("c", DNS_CRITICAL)] {
        assert_eq!(dig(&agent, &format!("{id}.service.consul")), expected);
    }
    stop_cleanly(agent);
}

#[test]
fn reload_writes_only_changes() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("services.json");
    let write = |services: Value| {
        fs::write(&path, json!({ "services": services }).to_string()).unwrap();
    };
    let same = json!({ "name": "same", "port": 1, "check": { "id": "same", "ttl": "1h" } });
    let before = json!({ "name": "other", "port": 1, "check": { "id": "other", "ttl": "1h" } });
    let after = json!({ "name": "other", "port": 2, "check": { "id": "other", "ttl": "2h" } });
    write(json!([same, before, { "name": "gone", "port": 1 }]));
    let agent = TestAgent::dev().args(["-config-dir"]).args([dir.path()]).start();
    register_service(&agent, &json!({ "Name": "http", "Port": 1 }));
    for id in ["same", "other"] {
        agent.http_ok("PUT", &format!("/v1/agent/check/pass/{id}?note=up"), "");
    }
    let health = |name: &str| -> Value {
        let path = format!("/v1/health/service/{name}");
        serde_json::from_str(&agent.http_ok("GET", &path, "")).unwrap()
    };
    let unchanged = health("same");
    let http = health("http");
    write(json!([same, after, { "name": "new", "port": 1 }]));
    agent.http_ok("PUT", "/v1/agent/reload", "");
    assert_eq!((health("same"), health("http")), (unchanged, http));
    let other = &health("other")[0];
    assert_eq!(other["Service"]["Port"], 2);
    assert_eq!(other["Checks"][1]["Output"], "up", "{other}");
    for (name, expected) in [("same", DNS_PASSING), ("other", DNS_PASSING), ("new", DNS_PASSING)] {
        assert_eq!(dig(&agent, &format!("{name}.service.consul")), expected, "{name}");
    }
    assert_eq!(dig(&agent, "gone.service.consul"), "NXDOMAIN; ede 0 Other: no such service");
}

#[test]
fn anti_entropy_reverts_catalog_edits_to_local_node() {
    let agent = TestAgent::dev().start();
    let check = json!({ "CheckID": "t", "TTL": "1h", "Status": "passing" });
    register_service(&agent, &json!({ "Name": "web", "Port": 1, "Check": check }));
    // Edit the catalog directly: remove the agent's service and add one that it never registered.
    let catalog = |path: &str, body: Value| {
        agent.http_ok("PUT", &format!("/v1/catalog/{path}"), &body.to_string());
    };
    catalog("deregister", json!({ "Node": "n1", "ServiceID": "web" }));
    catalog(
        "register",
        json!({
            "Node": "n1", "Address": "127.0.0.1", "Service": { "Service": "foreign", "Port": 1 },
            "Check": { "CheckID": "foreign", "Name": "foreign", "Status": "critical" },
        }),
    );
    let no_such = "NXDOMAIN; ede 0 Other: no such service";
    wait_for_json(&agent, "/v1/catalog/services", |services| services.get("foreign").is_none());
    wait_for_json(&agent, "/v1/health/service/web?passing", |instances| instances.get(0).is_some());
    assert_eq!(dig(&agent, "web.service.consul"), DNS_PASSING);
    assert_eq!(dig(&agent, "foreign.service.consul"), no_such);
    // The sync preserves the entries that the leader manages.
    assert_eq!(dig(&agent, "consul.service.consul"), DNS_PASSING);
    let checks = wait_for_json(&agent, "/v1/health/node/n1", |checks| checks.get(2).is_none());
    let checks = checks.as_array().unwrap().iter().map(|check| check["CheckID"].as_str().unwrap());
    assert_eq!(checks.collect::<Vec<_>>(), ["serfHealth", "t"]);
    // The sync also reverts a check status that was changed directly in the catalog.
    catalog(
        "register",
        json!({
            "Node": "n1", "SkipNodeUpdate": true,
            "Check": { "CheckID": "t", "Name": "t", "ServiceID": "web", "Status": "critical" },
        }),
    );
    wait_for_check(&agent, "web", "passing");
    assert_eq!(dig(&agent, "web.service.consul"), DNS_PASSING);
}
