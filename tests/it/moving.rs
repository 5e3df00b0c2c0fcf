//! Files that Consul 1.8.7 wrote, read without a Consul. The scripts in `tests/moving` move from one that runs.

use std::path::Path;

use flate2::read::GzDecoder;
use fs_err as fs;
use serde_json::Value;

use crate::harness::{Agent, Builder};

fn get(agent: &Agent, path: &str) -> Value {
    serde_json::from_str(&agent.must("GET", path, "")).unwrap()
}

/// A server that takes over from `consul` in the folder.
fn successor(folder: &Path) -> Builder {
    let key = format!("import_dir = \"{}/consul\"", folder.display());
    Agent::server(&folder.join("lictor")).args(["-enable-script-checks", "-hcl", &key])
}

/// The data dir has `web1` with a TTL check, `db` in maintenance, and the script check `mem`.
fn unpack_consuls_dir(folder: &Path) {
    let packed = fs::File::open("tests/moving/agent.tar.gz").unwrap();
    tar::Archive::new(GzDecoder::new(packed)).unpack(folder.join("consul")).unwrap();
}

#[test]
fn import_dir_is_taken_over_once_and_without_its_damaged_files() {
    let folder = tempfile::tempdir().unwrap();
    unpack_consuls_dir(folder.path());
    fs::write(folder.path().join("consul/services/cut"), r#"{"Service":{"ID"#).unwrap();
    let agent = successor(folder.path()).start();
    agent.wait_for_line("services/cut` is not taken over");
    let checks = get(&agent, "/v1/agent/checks");
    assert_eq!(checks["service:web1:1"]["Output"], "fine");
    assert_eq!(checks["_service_maintenance:db"]["Notes"], "disk");
    assert_eq!(checks["mem"]["Type"], "script");
    assert_eq!(get(&agent, "/v1/agent/service/web1")["Meta"]["x"], "y");
    let id = fs::read_to_string(folder.path().join("consul/node-id")).unwrap();
    assert_eq!(get(&agent, "/v1/agent/self")["Config"]["NodeID"], id);

    agent.must("PUT", "/v1/agent/service/deregister/web1", "");
    agent.kill();
    let services = get(&successor(folder.path()).start(), "/v1/agent/services");
    assert_eq!(services.as_object().unwrap().keys().collect::<Vec<_>>(), ["db"]);
}

#[test]
fn wrong_import_dir_stops_the_start_until_it_is_right() {
    let folder = tempfile::tempdir().unwrap();
    for cause in ["No such file or directory", "no Consul agent has kept anything"] {
        let (_, output) = successor(folder.path()).fail();
        assert!(output.contains("import_dir") && output.contains(cause), "{output}");
        fs::create_dir_all(folder.path().join("consul")).unwrap();
    }
    unpack_consuls_dir(folder.path());
    assert_eq!(get(&successor(folder.path()).start(), "/v1/agent/service/db")["Port"], 5);
}

#[test]
fn consuls_snapshot_is_restored_and_outlives_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let agent = Agent::server(folder.path()).start();
    let snapshot = fs::read("tests/moving/sample.snap").unwrap();
    assert_eq!(agent.http("PUT", "/v1/snapshot", &snapshot).0, 200);
    agent.kill();
    let agent = Agent::server(folder.path()).start();
    assert_eq!(agent.http("GET", "/v1/kv/app/bytes?raw", b"").1, (0..=u8::MAX).collect::<Vec<_>>());
    assert_eq!(get(&agent, "/v1/kv/app/bytes")[0]["Flags"], u64::MAX);
    let session = get(&agent, "/v1/session/list")[0]["ID"].as_str().unwrap().to_owned();
    assert_eq!(get(&agent, "/v1/kv/lock")[0]["Session"], session);
    assert_eq!(get(&agent, "/v1/query/near/execute")["Nodes"][0]["Service"]["ID"], "web1");
}

#[test]
fn consuls_snapshot_replaces_what_was_written_here_only_by_force() {
    let agent = Agent::dev().start();
    let snapshot = fs::read("tests/moving/sample.snap").unwrap();
    let check_guarded = |what: &str| {
        let (_, said) = agent.http("PUT", "/v1/snapshot", &snapshot);
        assert!(String::from_utf8_lossy(&said).contains(what), "{what}");
        assert_eq!(agent.http("PUT", "/v1/snapshot?force", &snapshot).0, 200);
    };
    let release_lock = || {
        let pair = get(&agent, "/v1/kv/lock");
        let session = pair[0]["Session"].as_str().unwrap();
        agent.must("PUT", &format!("/v1/kv/lock?release={session}"), "me");
    };
    agent.must("PUT", "/v1/kv/before", "the first restore");
    check_guarded("the key \"before\"");
    agent.must("POST", "/v1/query", r#"{"Name": "q", "Service": {"Service": "web"}}"#);
    check_guarded("the prepared query");
    release_lock();
    assert_eq!(agent.http("PUT", "/v1/snapshot", &snapshot).0, 200);
    release_lock();
    agent.must("PUT", "/v1/kv/lock", "another value");
    check_guarded("the key \"lock\"");
}
