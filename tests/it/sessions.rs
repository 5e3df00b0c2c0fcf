//! Tests sessions and locks in a real agent, including TTL expiry and restarts.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::harness::{TestAgent, wait_until};

fn create_session(agent: &TestAgent, body: &str) -> String {
    let created: Value =
        serde_json::from_str(&agent.http_ok("PUT", "/v1/session/create", body)).unwrap();
    created["ID"].as_str().unwrap().to_owned()
}

/// Acquires or releases the lock, depending on `action`. Returns whether that succeeded.
fn try_lock_action(agent: &TestAgent, action: &str, session: &str) -> bool {
    agent.http_ok("PUT", &format!("/v1/kv/lock?{action}={session}"), "x").trim() == "true"
}

/// Returns the ID of the session that holds the lock, if any.
fn lock_holder(agent: &TestAgent) -> Option<String> {
    let entries: Value = serde_json::from_str(&agent.http_ok("GET", "/v1/kv/lock", "")).unwrap();
    entries[0]["Session"].as_str().map(str::to_owned)
}

/// The simulator tests the time of the expiry, in `src/server/sim/tests/sessions.rs`.
#[test]
fn lock_is_released_when_session_ttl_expires() {
    let agent = TestAgent::dev().args(["-hcl", "session_ttl_min = \"100ms\""]).start();
    // On a busy machine, a session can expire before its first use.
    wait_until("a session with a TTL acquires the lock", || {
        let owner = create_session(&agent, r#"{"TTL": "300ms", "LockDelay": 0}"#);
        agent.http("PUT", &format!("/v1/kv/lock?acquire={owner}"), b"x").1.starts_with(b"true")
    });
    wait_until("the lock is released", || lock_holder(&agent).is_none());
    let other = create_session(&agent, r#"{"LockDelay": 0}"#);
    assert!(try_lock_action(&agent, "acquire", &other));
    assert_eq!(lock_holder(&agent), Some(other));
}

#[test]
fn sessions_and_locks_survive_a_kill() {
    let dir = tempfile::tempdir().unwrap();
    let agent = TestAgent::server(dir.path()).start();
    let owner = create_session(&agent, r#"{"TTL": "24h", "Name": "owner"}"#);
    let destroyed = create_session(&agent, r#"{"LockDelay": "1m"}"#);
    assert!(try_lock_action(&agent, "acquire", &owner));
    assert_eq!(
        agent.http_ok("PUT", &format!("/v1/kv/delayed?acquire={destroyed}"), "x").trim(),
        "true"
    );
    agent.http_ok("PUT", &format!("/v1/session/destroy/{destroyed}"), "");
    let before = agent.http_ok("GET", "/v1/session/list", "");
    agent.kill();

    let agent = TestAgent::server(dir.path()).start();
    assert_eq!(agent.http_ok("GET", "/v1/session/list", ""), before);
    assert_eq!(lock_holder(&agent), Some(owner.clone()));
    let other = create_session(&agent, "{}");
    assert!(!try_lock_action(&agent, "acquire", &other));
    let delayed = agent.http_ok("PUT", &format!("/v1/kv/delayed?acquire={other}"), "x");
    assert_eq!(delayed.trim(), "false", "the lock delay is not over");
    assert!(try_lock_action(&agent, "release", &owner));
}

#[test]
fn lock_command_waits_for_held_lock() {
    let agent = TestAgent::dev().start();
    let other = create_session(&agent, "{}");
    // Consul clients mark a lock key with this `flags` value.
    let path =
        |action: &str| format!("/v1/kv/deploy/.lock?{action}={other}&flags=3304740253564472344");
    assert_eq!(agent.http_ok("PUT", &path("acquire"), "").trim(), "true");
    let program = Command::new(env!("CARGO_BIN_EXE_lictor"))
        .args(["lock", "-name=ours", "-shell=false", "deploy"])
        .args([env!("CARGO_BIN_EXE_lictor"), "kv", "get", "version"])
        .env("CONSUL_HTTP_ADDR", agent.http.to_string())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    wait_until("the program has created its session", || {
        agent.http_ok("GET", "/v1/session/list", "").contains("\"ours\"")
    });
    // Write the key while the command waits for the lock, so that the child's output proves that it
    // did not run earlier.
    agent.http_ok("PUT", "/v1/kv/version", "v7");
    assert_eq!(agent.http_ok("PUT", &path("release"), "").trim(), "true");
    let output = program.wait_with_output().unwrap();
    assert_eq!((output.status.code(), &*output.stdout), (Some(0), &b"v7\n"[..]));
    assert_eq!(agent.http("GET", "/v1/kv/deploy/.lock", b"").0, 404);
    assert!(!agent.http_ok("GET", "/v1/session/list", "").contains("\"ours\""));
}

#[test]
fn lock_command_terminates_child_when_lock_is_lost() {
    let agent = TestAgent::dev().start();
    let script = "trap 'echo told; exit 0' TERM; echo up; while :; do :; done";
    let mut command = Command::new(env!("CARGO_BIN_EXE_lictor"))
        .args(["lock", "-monitor-retry=0", "-shell=false", "deploy", "sh", "-c", script])
        .env("CONSUL_HTTP_ADDR", agent.http.to_string())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(command.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert_eq!(lines.next().unwrap(), "up");
    agent.kill();
    assert_eq!(lines.next().unwrap(), "told");
    let output = command.wait_with_output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr).into_owned();
    let is_reported =
        errors.starts_with("Lock lost, killing child\nLock release failed: cannot reach");
    assert_eq!((output.status.code(), is_reported), (Some(1), true), "{errors}");
}
