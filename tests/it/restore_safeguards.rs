//! Tests that a cluster refuses another cluster's snapshot, and that a restore can be undone.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use crate::harness::{TestAgent, wait_until};

#[test]
fn another_clusters_snapshot_needs_force_only_to_replace_own_data() {
    let source = TestAgent::dev().start();
    source.http_ok("PUT", "/v1/kv/app/color", "blue");
    let first = save(&source);
    source.http_ok("DELETE", "/v1/kv/app/color", "");
    source.http_ok("PUT", "/v1/kv/app/size", "large");
    let second = save(&source);

    // The data of an earlier snapshot from the same source is not the target's own.
    let target = TestAgent::dev().start();
    assert_eq!(restore(&target, "", &first), Ok(String::new()));
    assert_eq!(restore(&target, "", &second), Ok(String::new()));

    let third_cluster = save(&TestAgent::dev().start());
    let error = restore(&target, "?force=false", &third_cluster).unwrap_err();
    assert!(error.contains(r#"data of its own, such as the key "app/size""#), "{error}");

    let database = r#"{"Node": "db1", "Address": "192.0.2.1", "Service": {"Service": "pg"}}"#;
    target.http_ok("PUT", "/v1/catalog/register", database);
    let error = restore(&target, "", &second).unwrap_err();
    assert!(error.contains(r#"such as the external service "pg""#), "{error}");

    // A restore of its own snapshot does not make a cluster's data foreign.
    assert!(restore(&source, "", &first).is_ok());
    assert!(restore(&source, "", &save(&target)).is_err());
    assert!(restore(&source, "?force", &save(&target)).is_ok());
}

#[test]
fn only_tokens_that_a_restore_would_remove_are_own_data() {
    let acls =
        r#"acl { enabled = true default_policy = "deny" tokens { initial_management = "root" } }"#;
    let target = TestAgent::dev().args(["-hcl", acls]).start();
    let foreign = save(&TestAgent::dev().start());
    let token = r#"{"AccessorID": "22222222-2222-2222-2222-222222222222"}"#;
    assert!(restore(&target, "?token=root", &foreign).is_ok());
    target.http_ok("PUT", "/v1/acl/token?token=root", token);
    let error = restore(&target, "?token=root", &foreign).unwrap_err();
    assert!(error.contains("such as the token 22222222-"), "{error}");
}

#[test]
fn the_leader_keeps_the_states_of_the_last_three_restores() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let leader = TestAgent::server(dirs[0].path()).start();
    let follower = leader.peer_server("n2", dirs[1].path()).start();
    wait_until("the follower serves reads", || follower.http("GET", "/v1/kv/a", b"").0 == 404);
    let foreign = save(&TestAgent::dev().start());

    leader.http_ok("PUT", "/v1/kv/app/color", "blue");
    let report = restore(&follower, "?force", &foreign).unwrap();
    assert!(report.contains(r#"on the server "n1""#), "{report}");
    let (_, path) = report.trim_end().split_once("lictor snapshot restore ").unwrap();
    assert_eq!(list_undo_files(dirs[0].path()), [PathBuf::from(path)]);
    assert_eq!(fs_err::metadata(path).unwrap().permissions().mode() & 0o777, 0o600);

    leader.http_ok("PUT", "/v1/kv/later", "a write that must not block the return");
    restore(&follower, "", &fs_err::read(path).unwrap()).unwrap();
    assert_eq!(follower.http_ok("GET", "/v1/kv/app/color?raw", ""), "blue");

    let own = save(&leader);
    restore(&leader, "", &own).unwrap();
    assert_eq!(restore(&leader, "?no-undo", &own), Ok(String::new()));
    assert!(Path::new(path).exists());
    restore(&leader, "", &own).unwrap();
    assert!(!Path::new(path).exists());
    assert_eq!(list_undo_files(dirs[0].path()).len(), 3);
}

#[test]
fn force_does_not_restore_without_the_undo_file() {
    let dir = tempfile::tempdir().unwrap();
    let server = TestAgent::server(dir.path()).start();
    let snapshot = save(&server);
    server.http_ok("PUT", "/v1/kv/app/color", "blue");
    fs_err::write(dir.path().join("before-restore"), "a file in place of the directory").unwrap();

    let error = restore(&server, "?force", &snapshot).unwrap_err();
    assert!(error.contains("`-no-undo`"), "{error}");
    assert_eq!(server.http_ok("GET", "/v1/kv/app/color?raw", ""), "blue");
    restore(&server, "?no-undo", &snapshot).unwrap();
    assert_eq!(server.http("GET", "/v1/kv/app/color", b"").0, 404);
}

fn save(agent: &TestAgent) -> Vec<u8> {
    let (status, snapshot) = agent.http("GET", "/v1/snapshot", b"");
    assert_eq!(status, 200);
    snapshot
}

/// Returns the response's body, as an error unless the status is 200.
fn restore(agent: &TestAgent, query: &str, snapshot: &[u8]) -> Result<String, String> {
    let (status, body) = agent.http("PUT", &format!("/v1/snapshot{query}"), snapshot);
    let body = String::from_utf8(body).unwrap();
    if status == 200 { Ok(body) } else { Err(body) }
}

fn list_undo_files(data_dir: &Path) -> Vec<PathBuf> {
    let entries = fs_err::read_dir(data_dir.join("before-restore")).unwrap();
    entries.map(|it| it.unwrap().path()).collect()
}
