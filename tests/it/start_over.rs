//! Tests a client agent whose only server is replaced by one with a different name and no data.

use std::process::Command;

use serde_json::Value;

use crate::harness::{TestAgent, wait_until};

/// Runs a CLI command against `agent`. Returns whether it succeeded, and its stdout and stderr.
fn run_cli(agent: &TestAgent, args: &[&str]) -> (bool, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_lictor"));
    command.args(args).env_clear().env("CONSUL_HTTP_ADDR", agent.http.to_string());
    let output = command.output().unwrap();
    (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

fn local_member(agent: &TestAgent) -> Value {
    let agent_self: Value =
        serde_json::from_str(&agent.http_ok("GET", "/v1/agent/self", "")).unwrap();
    agent_self["Member"].clone()
}

#[test]
fn client_agent_waits_for_old_cluster_until_start_over() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    // Agents of other tests may reuse the killed server's port. A unique datacenter name keeps them
    // out of this gossip pool.
    let datacenter = ["-datacenter", "start-over"];
    let old = TestAgent::server(dirs[0].path()).args(datacenter).start();
    let client = old.client_agent("c1").args(datacenter).start();
    client.http_ok("PUT", "/v1/agent/service/register", r#"{"Name": "web"}"#);
    wait_until("the client agent is bound", || {
        local_member(&client)["Tags"]["cluster"].is_string()
    });
    let (is_success, refusal) = run_cli(&old, &["operator", "start-over"]);
    assert!(!is_success && refusal.contains("is not waiting for an earlier cluster"), "{refusal}");
    old.kill();

    let new = TestAgent::server(dirs[1].path()).args(datacenter).args(["-node", "n9"]).start();
    new.http_ok("PUT", &format!("/v1/agent/join/127.0.0.1:{}", local_member(&client)["Port"]), "");
    new.wait_for_line("an earlier cluster may return: its servers have failed (n1)");
    client.wait_for_line("waits for the servers of its cluster (n1), and ignores n9");
    for agent in [&new, &client] {
        let (_, status) = run_cli(agent, &["status"]);
        assert!(status.contains("`lictor operator start-over`"), "{status}");
    }
    let has_web = || new.http_ok("GET", "/v1/catalog/services", "").contains("web");
    assert!(!has_web());

    let (is_success, output) = run_cli(&new, &["operator", "start-over"]);
    assert!(is_success, "{output}");
    client.wait_for_line("the servers have formed a new cluster");
    wait_until("the service is registered again", has_web);
}
