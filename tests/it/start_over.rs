//! Tests a client agent whose only server is replaced by one with a different name, which has no
//! data or is recovered from a backup.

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

#[test]
#[ignore = "slow"]
fn client_agent_follows_a_server_recovered_from_a_backup() {
    let [old_dir, new_dir, backups] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let path = |dir: &tempfile::TempDir| dir.path().to_str().unwrap().to_owned();
    let backup = |agent: &TestAgent| {
        let (is_success, output) =
            run_cli(agent, &["snapshot", "backup", "-keep=1", &path(&backups)]);
        assert!(is_success, "{output}");
        output
    };
    let settings = ["-datacenter", "recovered", "-encrypt", "MDEyMzQ1Njc4OWFiY2RlZg=="];
    let old = TestAgent::server(old_dir.path()).args(settings).start();
    let client = old.client_agent("c1").args(settings).start();
    client.http_ok("PUT", "/v1/kv/saved", "1");
    // The configured key alone no longer reaches the client agent.
    for action in ["-install", "-use"] {
        assert!(run_cli(&old, &["keyring", action, "ZmVkY2JhOTg3NjU0MzIxMA=="]).0);
    }
    assert!(run_cli(&old, &["keyring", "-remove", settings[3]]).0);
    backup(&client);
    let file = fs_err::read_dir(backups.path()).unwrap().next().unwrap().unwrap().path();
    let older = backups.path().join("lictor-20010101T030000Z.snap");
    fs_err::rename(file, &older).unwrap();
    let recover = |dir| {
        run_cli(&client, &["operator", "recover", "-snapshot", older.to_str().unwrap(), &path(dir)])
    };
    old.kill();

    let (is_success, refusal) = recover(&old_dir);
    assert!(!is_success && refusal.contains("contains an agent's data"), "{refusal}");
    fs_err::create_dir(new_dir.path().join("recovering")).unwrap();
    let (_, refusal) = TestAgent::server(new_dir.path()).expect_start_failure();
    assert!(refusal.contains("`lictor operator recover` did not finish"), "{refusal}");
    let (is_success, output) = recover(&new_dir);
    assert!(is_success && output.contains("valid again"), "{output}");
    let new = TestAgent::server(new_dir.path()).args(settings).args(["-node", "n9"]).start();
    assert_eq!(new.http_ok("GET", "/v1/kv/saved?raw", ""), "1");
    assert!(!new.http_ok("GET", "/v1/catalog/nodes", "").contains("\"n1\""));
    assert!(new.http_ok("GET", "/v1/audit", "").contains("recover the cluster from a snapshot"));
    wait_until("the deletion of the note, so that a restart does not repeat the record", || {
        !new_dir.path().join("unrecorded-recoveries.json").exists()
    });
    wait_until("a warning about the absent client agent", || {
        let (is_ok, status) = run_cli(&new, &["status", "-check"]);
        !is_ok && status.contains("its agent has not joined yet")
    });
    new.http_ok("PUT", &format!("/v1/agent/join/127.0.0.1:{}", local_member(&client)["Port"]), "");
    client.wait_for_line("the servers have formed a new cluster");
    wait_until("a write through the client agent", || {
        client.http("PUT", "/v1/kv/new", b"").0 == 200
    });

    assert!(backup(&new).contains("another cluster") && older.exists());
}
