//! A real client agent whose only server is replaced by one with another name and no data.

use std::process::Command;

use serde_json::Value;

use crate::harness::{Agent, wait_until};

/// Runs a command at an agent. Returns whether it succeeded, and all its output.
fn run(agent: &Agent, words: &[&str]) -> (bool, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_lictor"));
    command.args(words).env_clear().env("CONSUL_HTTP_ADDR", agent.http.to_string());
    let output = command.output().unwrap();
    (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

fn own_member(agent: &Agent) -> Value {
    let own: Value = serde_json::from_str(&agent.must("GET", "/v1/agent/self", "")).unwrap();
    own["Member"].clone()
}

#[test]
fn a_client_agent_waits_for_its_cluster_until_the_operator_starts_over() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    // Agents of other tests may get the port of the killed server. The datacenter keeps them out of this pool.
    let datacenter = ["-datacenter", "start-over"];
    let old = Agent::server(dirs[0].path()).args(datacenter).start();
    let client = old.used_by("c1").args(datacenter).start();
    client.must("PUT", "/v1/agent/service/register", r#"{"Name": "web"}"#);
    wait_until("the client agent is bound", || own_member(&client)["Tags"]["cluster"].is_string());
    let (is_done, refusal) = run(&old, &["operator", "start-over"]);
    assert!(!is_done && refusal.contains("is not waiting for an earlier cluster"), "{refusal}");
    old.kill();

    let new = Agent::server(dirs[1].path()).args(datacenter).args(["-node", "n9"]).start();
    new.must("PUT", &format!("/v1/agent/join/127.0.0.1:{}", own_member(&client)["Port"]), "");
    new.wait_for_line("an earlier cluster may return: its servers have failed (n1)");
    client.wait_for_line("waits for the servers of its cluster (n1), and ignores n9");
    for agent in [&new, &client] {
        let (_, status) = run(agent, &["status"]);
        assert!(status.contains("`lictor operator start-over`"), "{status}");
    }
    let has_web = || new.must("GET", "/v1/catalog/services", "").contains("web");
    assert!(!has_web());

    let (is_done, output) = run(&new, &["operator", "start-over"]);
    assert!(is_done, "{output}");
    client.wait_for_line("the servers have formed a new cluster");
    wait_until("the service is registered again", has_web);
}
