//! Tests that this version reads the data written by earlier versions.
//!
//! Each directory in `tests/formats` is named after a format version. It contains a data directory
//! whose last log entries are not yet in the persisted state, snapshots, and the responses of the
//! version that wrote them. In those named `1-log-…`, the whole log is still to be applied, and
//! `writes.txt` names the old rules that it exercises.

use std::path::{Path, PathBuf};

use flate2::read::GzDecoder;
use fs_err as fs;
use serde_json::Value;

use crate::harness::{TestAgent, http_exchange, wait_until};

/// Loads the request paths and JSON responses recorded in `answers.txt`.
fn recorded_responses(dir: &Path) -> Vec<(String, Value)> {
    let text = fs::read_to_string(dir.join("answers.txt")).unwrap();
    let mut lines = text.lines();
    std::iter::from_fn(|| {
        let path = lines.next()?.strip_prefix("GET ").unwrap().to_owned();
        Some((path, serde_json::from_str(lines.next().unwrap()).unwrap()))
    })
    .collect()
}

fn format_dirs() -> Vec<PathBuf> {
    let formats = fs::read_dir("tests/formats").unwrap();
    formats.map(|entry| entry.unwrap().path()).collect()
}

fn unpack_data_dir(format: &Path) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let packed = fs::File::open(format.join("data.tar.gz")).unwrap();
    tar::Archive::new(GzDecoder::new(packed)).unpack(dir.path()).unwrap();
    dir
}

fn get_json(agent: &TestAgent, path: &str) -> Value {
    serde_json::from_str(&agent.http_ok("GET", path, "")).unwrap()
}

/// Removes `consul-version` and `ModifyIndex` from the agent's own node. An upgraded agent adds the
/// former, which raises the latter.
fn remove_agent_version(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(remove_agent_version),
        Value::Object(fields) => {
            if let Some(Value::Object(meta)) = fields.get_mut("Meta")
                && meta.contains_key("consul-network-segment")
            {
                meta.remove("consul-version");
                fields.remove("ModifyIndex");
            }
            // This field is derived, and was added in version 0.16.0.
            fields.remove("Cause");
            // The command that ends a maintenance is advice for today's CLI, and is not stored.
            fields.remove("Command");
            fields.values_mut().for_each(remove_agent_version);
        }
        _ => {}
    }
}

#[test]
fn data_dirs_of_earlier_versions_open_intact() {
    for format in format_dirs() {
        let dir = unpack_data_dir(&format);
        let agent = TestAgent::server(&dir.path().join("data")).start();
        for (path, expected) in recorded_responses(&format) {
            let mut responses = [get_json(&agent, &path), expected];
            for response in &mut responses {
                remove_agent_version(response);
            }
            let [found, expected] = responses;
            assert_eq!(found, expected, "{}: {path}", format.display());
        }
    }
}

#[test]
fn snapshots_of_earlier_versions_are_restored() {
    // `records.snap` has the same content as `state.snap`, in Consul's format.
    let format = Path::new("tests/formats/1");
    for file in ["state.snap", "records.snap"] {
        let agent = TestAgent::dev().start();
        let snapshot = fs::read(format.join(file)).unwrap();
        let (status, head, _) = http_exchange(agent.http, "PUT", "/v1/snapshot", &snapshot);
        assert_eq!(status, 200, "{head}");
        let responses = recorded_responses(format);
        let (path, expected) = responses.iter().find(|(path, _)| path == "/v1/query").unwrap();
        assert_eq!(get_json(&agent, path), *expected);
        assert_eq!(get_json(&agent, "/v1/kv/plain")[0]["Flags"], 42);
    }
}

/// Version 0.10.0 has written a hold of `db1`, and maintenance of `db3`.
#[test]
fn holds_of_earlier_versions_migrate() {
    let format = Path::new("tests/formats/1-holds");
    let dirs = [(); 2].map(|()| unpack_data_dir(format));
    let [upgraded, recovered] = dirs.each_ref().map(|dir| dir.path().join("data"));
    let mut recover = std::process::Command::new(env!("CARGO_BIN_EXE_lictor"));
    let output = recover.args(["operator", "recover", "-yes"]).arg(&recovered).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains(r#"failovers of "pg" may be lost"#));
    let restored = TestAgent::dev().start();
    let snapshot = fs::read(format.join("state.snap")).unwrap();
    assert_eq!(http_exchange(restored.http, "PUT", "/v1/snapshot", &snapshot).0, 200);
    let [upgraded, recovered] = [upgraded, recovered].map(|dir| TestAgent::server(&dir).start());
    for (agent, count) in [(&upgraded, 0), (&recovered, 1)] {
        let log = agent.http_ok("GET", "/v1/audit?kind=server", "");
        assert_eq!(log.matches("recover the cluster without a quorum").count(), count, "{log}");
    }
    for (agent, is_unconfirmed) in [(upgraded, false), (recovered, true), (restored, true)] {
        wait_until("the need for a confirmation is known", || {
            get_json(&agent, "/v1/catalog/failover")[0]["Unconfirmed"] == is_unconfirmed
        });
        // Once this command has been applied, the migration has been too.
        agent.http_ok("PUT", "/v1/catalog/failover/confirm?name=pg", "");
        let renamed = r#"{"Node": "renamed", "Address": "10.0.0.1", "Service": {"Service": "pg", "Failback": false}}"#;
        agent.http_ok("PUT", "/v1/catalog/register", renamed);
        let report = &get_json(&agent, "/v1/catalog/failover")[0];
        let roles = report["Instances"].as_array().unwrap().iter().map(|it| &it["Role"]);
        assert_eq!(roles.collect::<Vec<_>>(), ["held", "held", "serving", "maintenance"]);
    }
}

/// Version 0.19.0 has created the initial management token `root`, saved a backup, and then deleted
/// the token `LEAKED`. It kept no record of either.
#[test]
fn tokens_of_earlier_versions_stay_deleted() {
    const LEAKED: &str = "11111111-0000-0000-0000-000000000002";
    const SPARE: &str = "22222222-0000-0000-0000-000000000002";
    let format = Path::new("tests/formats/1-tokens");
    let dir = unpack_data_dir(format);
    let acl = r#"acl { enabled = true default_policy = "deny" tokens { master = "root" } }"#;
    let start = || TestAgent::server(&dir.path().join("data")).args(["-hcl", acl]).start();
    let agent = start();
    let root = get_json(&agent, "/v1/acl/token/self?token=root");
    let id = root["AccessorID"].as_str().unwrap();
    agent.http_ok("DELETE", &format!("/v1/acl/token/{id}?token={SPARE}"), "");
    let backup = fs::read(format.join("state.snap")).unwrap();
    for _ in 0..2 {
        assert_eq!(agent.http("PUT", &format!("/v1/snapshot?token={SPARE}"), &backup).0, 200);
    }
    agent.kill();
    let agent = start();
    agent.wait_for_line("was deleted, and is not created again");
    let read = |secret| agent.http("GET", &format!("/v1/kv/plain?token={secret}"), b"").0;
    assert_eq!(["root", LEAKED, SPARE].map(read), [403, 403, 200]);
}

/// Version 0.20.0 has changed three keys and forgotten the old value of one, before it was killed.
#[test]
fn old_values_of_earlier_versions_stay_in_the_history() {
    let dir = unpack_data_dir(Path::new("tests/formats/1-history"));
    let settings = r#"key_history { retention = "876000h" }"#;
    let agent = TestAgent::server(&dir.path().join("data")).args(["-hcl", settings]).start();
    for (key, expected) in [
        ("timeout", &["NjA=", "MA==", "NDU=", "MzA="][..]),
        ("password", &["bmV3"]),
        ("deleted", &["Z29uZQ=="]),
    ] {
        let history = get_json(&agent, &format!("/v1/kv-history/app/{key}"));
        let versions = history["Versions"].as_array().unwrap().iter();
        let values: Vec<_> = versions.filter_map(|version| version["Value"].as_str()).collect();
        assert_eq!(values, expected, "{key}");
    }
}
