//! Tests importing files written by Consul 1.8.7, without running Consul. The scripts in
//! `tests/moving` test migration from a running Consul.

use std::path::Path;
use std::process::Command;

use flate2::read::GzDecoder;
use fs_err as fs;
use serde_json::{Value, json};

use crate::harness::{AgentBuilder, TestAgent};

fn get_json(agent: &TestAgent, path: &str) -> Value {
    serde_json::from_str(&agent.http_ok("GET", path, "")).unwrap()
}

/// Runs a command on a file, and returns its stdout followed by its stderr.
fn run_lictor(args: &[&str], file: &Path) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_lictor")).args(args).arg(file).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.success(), "{text}");
    text
}

/// Configures a server that imports the Consul data directory `dir/consul`.
fn importing_server(dir: &Path) -> AgentBuilder {
    let key = format!("import_dir = \"{}/consul\"", dir.display());
    TestAgent::server(&dir.join("lictor")).args(["-enable-script-checks", "-hcl", &key])
}

/// Unpacks a Consul data directory to `dir/consul`. It contains `web1` with a TTL check, `db` in
/// maintenance mode, and the script check `mem`.
fn unpack_consul_data_dir(dir: &Path) {
    let packed = fs::File::open("tests/moving/agent.tar.gz").unwrap();
    tar::Archive::new(GzDecoder::new(packed)).unpack(dir.join("consul")).unwrap();
}

#[test]
fn import_dir_is_imported_once_skipping_corrupt_files() {
    let dir = tempfile::tempdir().unwrap();
    unpack_consul_data_dir(dir.path());
    fs::write(dir.path().join("consul/services/cut"), r#"{"Service":{"ID"#).unwrap();
    let agent = importing_server(dir.path()).start();
    agent.wait_for_line("services/cut` was not imported");
    let checks = get_json(&agent, "/v1/agent/checks");
    assert_eq!(checks["service:web1:1"]["Output"], "fine");
    assert_eq!(checks["_service_maintenance:db"]["Notes"], "disk");
    assert_eq!(checks["mem"]["Type"], "script");
    assert_eq!(get_json(&agent, "/v1/agent/service/web1")["Meta"]["x"], "y");
    let id = fs::read_to_string(dir.path().join("consul/node-id")).unwrap();
    assert_eq!(get_json(&agent, "/v1/agent/self")["Config"]["NodeID"], id);

    agent.http_ok("PUT", "/v1/agent/service/deregister/web1", "");
    agent.kill();
    let services = get_json(&importing_server(dir.path()).start(), "/v1/agent/services");
    assert_eq!(services.as_object().unwrap().keys().collect::<Vec<_>>(), ["db"]);
}

#[test]
fn invalid_import_dir_blocks_start_until_fixed() {
    let dir = tempfile::tempdir().unwrap();
    for cause in ["No such file or directory", "no Consul agent data found"] {
        let (_, output) = importing_server(dir.path()).expect_start_failure();
        assert!(output.contains("import_dir") && output.contains(cause), "{output}");
        fs::create_dir_all(dir.path().join("consul")).unwrap();
    }
    unpack_consul_data_dir(dir.path());
    assert_eq!(get_json(&importing_server(dir.path()).start(), "/v1/agent/service/db")["Port"], 5);
}

#[test]
fn data_that_import_dir_skips_is_named() {
    let dir = tempfile::tempdir().unwrap();
    unpack_consul_data_dir(dir.path());
    let consul = dir.path().join("consul");
    let service = r#"{"Service": {"ID": "new", "Service": "new", "Namespace": "default", "AI": {"Key": "hidden"}}}"#;
    fs::write(consul.join("services/new"), service).unwrap();
    fs::write(consul.join("acl-tokens.json"), r#"{"agent_recovery": "hidden", "other": "hidden"}"#)
        .unwrap();
    fs::write(consul.join("auto-config.json"), "{}").unwrap();
    let config = dir.path().join("agent.json");
    let settings = json!({ "data_dir": dir.path().join("lictor"), "import_dir": consul });
    fs::write(&config, settings.to_string()).unwrap();

    let output = run_lictor(&["validate"], &config);
    let named: Vec<_> = output.lines().filter(|line| line.contains("not imported")).collect();
    let expected = [
        "services/new`: the field `Service.AI` is not imported",
        "acl-tokens.json`: the field `other` is not imported",
        "auto-config.json` is not imported",
    ];
    assert!(named.len() == expected.len() && !output.contains("hidden"), "{output}");
    let agent = importing_server(dir.path()).start();
    for (line, text) in named.into_iter().zip(expected) {
        assert!(line.ends_with(text), "{output}");
        agent.wait_for_line(text);
    }
}

#[test]
fn consul_snapshot_is_inspected_and_decoded_as_bare_state_file() {
    let dir = tempfile::tempdir().unwrap();
    let snapshot = Path::new("tests/moving/sample.snap");
    let packed = fs::File::open(snapshot).unwrap();
    tar::Archive::new(GzDecoder::new(packed)).unpack(dir.path()).unwrap();
    let state = dir.path().join("state.bin");
    let report = run_lictor(&["snapshot", "inspect"], snapshot);
    // lictor stores every field that Consul 1.8.7 wrote to this snapshot.
    assert!(!report.contains("field `"), "{report}");
    assert_eq!(run_lictor(&["snapshot", "inspect"], &state), report);

    fs::remove_file(dir.path().join("meta.json")).unwrap();
    let decoded = run_lictor(&["snapshot", "decode"], &state);
    let records: Vec<Value> = decoded.lines().map(|line| line.parse().unwrap()).collect();
    let find = |name: &str| &records.iter().find(|it| it["Type"] == name).unwrap()["Data"];
    assert_eq!(find("SnapshotHeader")["Index"], 43);
    assert_eq!(find("KVS")["Key"], "app/bytes");
    assert!(find("KVS")["Value"].as_str().unwrap().starts_with("AAECAwQF"));
    assert!(find("ACLToken")["CreateTime"].as_str().unwrap().ends_with('Z'));
}

#[test]
fn consul_snapshot_is_restored_and_survives_restart() {
    let dir = tempfile::tempdir().unwrap();
    let agent = TestAgent::server(dir.path()).start();
    let snapshot = fs::read("tests/moving/sample.snap").unwrap();
    assert_eq!(agent.http("PUT", "/v1/snapshot", &snapshot).0, 200);
    agent.kill();
    let agent = TestAgent::server(dir.path()).start();
    assert_eq!(agent.http("GET", "/v1/kv/app/bytes?raw", b"").1, (0..=u8::MAX).collect::<Vec<_>>());
    assert_eq!(get_json(&agent, "/v1/kv/app/bytes")[0]["Flags"], u64::MAX);
    let session = get_json(&agent, "/v1/session/list")[0]["ID"].as_str().unwrap().to_owned();
    assert_eq!(get_json(&agent, "/v1/kv/lock")[0]["Session"], session);
    assert_eq!(get_json(&agent, "/v1/query/near/execute")["Nodes"][0]["Service"]["ID"], "web1");
}

#[test]
fn consul_snapshot_overwrites_local_writes_only_with_force() {
    let agent = TestAgent::dev().start();
    let snapshot = fs::read("tests/moving/sample.snap").unwrap();
    let assert_needs_force = |expected: &str| {
        let (_, body) = agent.http("PUT", "/v1/snapshot", &snapshot);
        assert!(String::from_utf8_lossy(&body).contains(expected), "{expected}");
        assert_eq!(agent.http("PUT", "/v1/snapshot?force", &snapshot).0, 200);
    };
    let release_lock = || {
        let pair = get_json(&agent, "/v1/kv/lock");
        let session = pair[0]["Session"].as_str().unwrap();
        agent.http_ok("PUT", &format!("/v1/kv/lock?release={session}"), "me");
    };
    agent.http_ok("PUT", "/v1/kv/before", "the first restore");
    assert_needs_force("the key \"before\"");
    agent.http_ok("POST", "/v1/query", r#"{"Name": "q", "Service": {"Service": "web"}}"#);
    assert_needs_force("the prepared query");
    release_lock();
    assert_eq!(agent.http("PUT", "/v1/snapshot", &snapshot).0, 200);
    release_lock();
    agent.http_ok("PUT", "/v1/kv/lock", "another value");
    assert_needs_force("the key \"lock\"");
}
