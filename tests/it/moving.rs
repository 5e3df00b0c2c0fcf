//! Tests importing files written by Consul 1.8.7, without running Consul. The scripts in
//! `tests/moving` test migration from a running Consul.

use std::path::Path;

use flate2::read::GzDecoder;
use fs_err as fs;
use serde_json::Value;

use crate::harness::{AgentBuilder, TestAgent};

fn get_json(agent: &TestAgent, path: &str) -> Value {
    serde_json::from_str(&agent.http_ok("GET", path, "")).unwrap()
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
