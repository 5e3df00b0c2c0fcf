//! Tests agents that start from a copy of a data directory, as after cloning or restoring a VM.

use std::path::Path;
use std::process::Command;

use fs_err as fs;
use nix::sys::signal::Signal;
use serde_json::Value;

use crate::harness::{TestAgent, wait_until};
use crate::problems::{build_command, run_status};

#[test]
fn replica_with_writes_that_the_leader_lacks_saves_them_and_takes_the_leaders_state() {
    let dir = tempfile::tempdir().unwrap();
    let leader = TestAgent::server(&dir.path().join("n1")).start();
    let replica = start_replica(&leader, dir.path());
    copy_data_dir(&leader, &dir.path().join("n1"), &dir.path().join("backup"));
    for _ in 0..20 {
        leader.http_ok("PUT", "/v1/kv/lost", "");
    }
    wait_for_keys(&replica, r#"["early","lost"]"#);
    leader.kill();

    // The leader has new ports, so it must join the replica's gossip pool itself.
    let leader = replica.peer_server("n1", &dir.path().join("backup")).start();
    leader.http_ok("PUT", "/v1/kv/later", "");
    wait_for_keys(&replica, r#"["early","later"]"#);
    let saved =
        fs::read_dir(dir.path().join("n2/diverged")).unwrap().next().unwrap().unwrap().path();
    let has_warning = || run_status(&leader, "").1.contains("lost writes on n2");
    wait_until("status names the file", has_warning);

    let restore =
        build_command(&leader, "").args(["snapshot", "restore"]).arg(&saved).output().unwrap();
    assert!(restore.status.success(), "{restore:?}");
    wait_for_keys(&replica, r#"["early","lost"]"#);
    fs::remove_file(saved).unwrap();
    wait_until("the warning ends", || !has_warning());
}

#[test]
fn replica_notices_a_leader_that_has_won_the_same_term_again() {
    let dir = tempfile::tempdir().unwrap();
    let leader = TestAgent::server(&dir.path().join("n1")).start();
    let replica = start_replica(&leader, dir.path());
    copy_data_dir(&leader, &dir.path().join("n1"), &dir.path().join("backup"));
    leader.kill();
    for (data_dir, key) in [("n1", "lost"), ("backup", "later")] {
        let leader = TestAgent::server(&dir.path().join(data_dir)).start();
        leader.http_ok("PUT", &format!("/v1/kv/{key}"), "");
        wait_for_keys(&replica, &format!(r#"["early","{key}"]"#));
        leader.kill();
    }
}

#[test]
fn copy_of_a_running_server_exits_and_leaves_the_original_in_the_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let leader = TestAgent::server(&dir.path().join("n1")).start();
    let original = start_replica(&leader, dir.path());
    let read_node = || leader.http_ok("GET", "/v1/catalog/node/n2", "");
    wait_until("the original has a node ID", || read_node().contains("lan_ipv4"));
    let before = read_node();
    for (name, keeps_node_id) in [("n2", true), ("n2", false), ("n3", true), ("n4", false)] {
        let copy = dir.path().join(format!("copy-{name}-{keeps_node_id}"));
        copy_data_dir(&original, &dir.path().join("n2"), &copy);
        if !keeps_node_id {
            fs::remove_file(copy.join("node-id")).unwrap();
        }
        let builder = leader.peer_server(name, &copy);
        let (status, log) =
            match builder.args(["-non-voting-server", "-bind", "127.0.0.2"]).try_start() {
                Ok(running) => {
                    running.wait_for_line("same Raft ID");
                    running.wait()
                }
                Err(failure) => failure,
            };
        assert!(!status.success() && log.contains("a copy of that of `n2`"), "{log}");
        assert_eq!(read_node(), before, "{log}");
    }
    leader.http_ok("PUT", "/v1/kv/later", "");
    wait_for_keys(&original, r#"["early","later"]"#);
}

#[test]
fn copy_of_a_running_client_agent_neither_registers_nor_deregisters() {
    let dir = tempfile::tempdir().unwrap();
    let server = TestAgent::server(&dir.path().join("n1")).start();
    let start_client = |name, data_dir: &Path, address| {
        let builder = server.peer_server(name, data_dir);
        builder
            .args(["-server=false", "-bind", address, "-hcl", r#"service { name = "db" }"#])
            .start()
    };
    let read_instances = || {
        let body = server.http_ok("GET", "/v1/catalog/service/db", "");
        serde_json::from_str::<Value>(&body).unwrap()
    };
    let data_dir = dir.path().join("c1");
    let original = start_client("c1", &data_dir, "127.0.0.1");
    wait_until("the service is registered", || read_instances()[0]["Address"] == "127.0.0.1");
    wait_until("the agent has stored its servers", || data_dir.join("held").exists());
    let before = read_instances();

    for (name, address) in [("c1", "127.0.0.2"), ("renamed", "127.0.0.3")] {
        let copy_dir = dir.path().join(address);
        copy_data_dir(&original, &data_dir, &copy_dir);
        let copy = start_client(name, &copy_dir, address);
        wait_until("status names the copy", || {
            run_status(&server, "").1.contains(&format!("another agent at {address}"))
        });
        copy.signal(Signal::SIGTERM);
        copy.wait();
        assert_eq!(read_instances(), before);
    }
}

/// Starts the read replica `n2`, and waits until it has the key `early`.
fn start_replica(leader: &TestAgent, dir: &Path) -> TestAgent {
    let replica = leader.peer_server("n2", &dir.join("n2")).args(["-non-voting-server"]).start();
    leader.http_ok("PUT", "/v1/kv/early", "");
    wait_for_keys(&replica, r#"["early"]"#);
    replica
}

fn copy_data_dir(agent: &TestAgent, from: &Path, to: &Path) {
    agent.suspend();
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
    agent.signal(Signal::SIGCONT);
}

fn wait_for_keys(agent: &TestAgent, expected: &str) {
    wait_until(&format!("the keys are {expected}"), || {
        agent.http("GET", "/v1/kv/?keys&stale", b"").1.trim_ascii() == expected.as_bytes()
    });
}
