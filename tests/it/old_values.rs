//! Tests the history of keys and `kv sync` with real servers that crash, recover or refuse requests.

use std::process::Command;

use serde_json::Value;

use crate::harness::{TestAgent, wait_until};

#[test]
fn history_survives_a_crash_and_a_recovery_is_a_gap() {
    let dir = tempfile::tempdir().unwrap();
    let server = TestAgent::server(dir.path()).start();
    for value in ["30", "45", "0"] {
        server.http_ok("PUT", "/v1/kv/timeout", value);
    }
    server.kill();
    let server = TestAgent::server(dir.path()).start();
    let history = read_history(&server, "timeout");
    let values = history["Versions"].as_array().unwrap().iter().map(|it| &it["Value"]);
    assert_eq!(values.collect::<Vec<_>>(), ["MA==", "NDU=", "MzA="]);
    server.kill();

    // The lost servers may have accepted writes until the recovery, which is after this time.
    let since = lictor_base::supervise::process::wall_time().to_rfc3339_with_millis();
    let mut recover = Command::new(env!("CARGO_BIN_EXE_lictor"));
    let output = recover.args(["operator", "recover", "-yes"]).arg(dir.path()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let server = TestAgent::server(dir.path()).start();
    wait_until("the history names the recovery", || {
        read_history(&server, &format!("timeout?since={since}"))["Gaps"][0]["Cause"] == "recovered"
    });
}

#[test]
fn sync_says_that_it_is_not_atomic_if_transactions_are_blocked() {
    let dir = tempfile::tempdir().unwrap();
    for name in ["a", "b"] {
        fs_err::write(dir.path().join(name), "1").unwrap();
    }
    let blocked = r#"http_config { block_endpoints = ["/v1/txn"] }"#;
    let agent = TestAgent::dev().args(["-hcl", blocked]).start();
    let mut sync = Command::new(env!("CARGO_BIN_EXE_lictor"));
    sync.env("CONSUL_HTTP_ADDR", agent.http.to_string());
    let output = sync.args(["kv", "sync"]).arg(dir.path()).arg("app").output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout), "+ app/a\n+ app/b\n");
    assert!(String::from_utf8_lossy(&output.stderr).contains("one at a time"), "{output:?}");
}

fn read_history(server: &TestAgent, path: &str) -> Value {
    server.http_ok("GET", &format!("/v1/kv-history/{path}"), "").parse().unwrap()
}
