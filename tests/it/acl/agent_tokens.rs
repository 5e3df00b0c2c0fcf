//! Tests that every kind of `acl set-agent-token` takes effect, also after a restart.

use nix::sys::signal::Signal;
use serde_json::Value;

use crate::acl::mismatch::{create_token, join, start_server, wait_for_services};
use crate::harness::{TestAgent, wait_until};
use crate::problems::build_command;
use crate::tls::can_resolve_consul_service;

#[test]
fn each_kind_takes_effect_and_survives_a_restart() {
    let server = start_server("deny");
    let dir = tempfile::tempdir().unwrap();
    let start = || {
        let flags = ["-bootstrap-expect", "0", "-hcl", CONFIG];
        join(&server, TestAgent::server(dir.path()).args(flags), "c1").start()
    };
    let secrets = KINDS.map(|(_, rules)| create_token(&server, rules));
    let has_effect = |client: &TestAgent, kind: &str, secret: &str| {
        let catalog = |path| server.http_ok("GET", &format!("/v1/catalog/{path}?token=root"), "");
        match kind {
            "agent" => catalog("node/c1").contains("rack"),
            "config_file_service_registration" => catalog("services").contains("web"),
            "dns" => can_resolve_consul_service(client.dns).is_ok_and(|it| it),
            "default" => client.http("PUT", "/v1/kv/k", b"1").0 == 200,
            _ => client.http("GET", &format!("/v1/agent/self?token={secret}"), b"").0 == 200,
        }
    };

    let client = start();
    for ((kind, _), secret) in KINDS.into_iter().zip(&secrets) {
        assert!(!has_effect(&client, kind, secret), "{kind}");
        set_token(&client, kind, secret);
        wait_until(&format!("the {kind} token applies"), || has_effect(&client, kind, secret));
    }
    // lictor has no use for this token, but stores it for a return to Consul.
    set_token(&client, "replication", "root");
    client.http_ok("PUT", "/v1/agent/reload?token=root", "");
    client.signal(Signal::SIGINT);
    client.wait();
    wait_for_services(&server, &["consul"]);

    let client = start();
    for ((kind, _), secret) in KINDS.into_iter().zip(&secrets) {
        wait_until(&format!("the {kind} token returns"), || has_effect(&client, kind, secret));
    }
    let stored = fs_err::read(dir.path().join("acl-tokens.json")).unwrap();
    assert_eq!(serde_json::from_slice::<Value>(&stored).unwrap()["replication"], "root");
}

fn set_token(agent: &TestAgent, kind: &str, secret: &str) {
    let mut command = build_command(agent, "root");
    let output = command.args(["acl", "set-agent-token", kind, secret]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Each kind, with the rules of its token.
const KINDS: [(&str, &str); 5] = [
    ("agent", r#"node "c1" { policy = "write" }"#),
    ("config_file_service_registration", r#"service "web" { policy = "write" }"#),
    ("dns", r#"service_prefix "" { policy = "read" } node_prefix "" { policy = "read" }"#),
    ("default", r#"key "k" { policy = "write" }"#),
    ("recovery", r#"key "unused" { policy = "read" }"#),
];

const CONFIG: &str = r#"
    acl { enabled = true default_policy = "deny" enable_token_persistence = true }
    node_meta { rack = "a" }
    service { name = "web" }"#;
