//! Tests the history of keys across the crash and the recovery of a real server.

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

fn read_history(server: &TestAgent, path: &str) -> Value {
    server.http_ok("GET", &format!("/v1/kv-history/{path}"), "").parse().unwrap()
}
