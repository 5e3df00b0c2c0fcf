//! Tests that neither the leader nor a restore revives a deleted token.

use serde_json::Value;

use crate::acl::mismatch::{create_token, start_server, with_acls};
use crate::harness::{TestAgent, wait_until};
use crate::problems::build_command;

#[test]
fn initial_management_token_is_created_once_for_each_secret() {
    let dir = tempfile::tempdir().unwrap();
    let agent = || with_acls(TestAgent::server(dir.path()), "deny");
    let server = agent().start();
    let (_, snapshot) = server.http("GET", "/v1/snapshot?token=root", b"");
    let clone = format!("/v1/acl/token/{}/clone?token=root", accessor(&server, "root"));
    let clone: Value = serde_json::from_str(&server.http_ok("PUT", &clone, "{}")).unwrap();
    let clone = clone["SecretID"].as_str().unwrap();
    delete(&server, "root", clone);
    assert_eq!(server.http("PUT", &format!("/v1/snapshot?token={clone}"), &snapshot).0, 200);
    server.signal(nix::sys::signal::Signal::SIGTERM);
    server.wait();

    let server = agent().start();
    server.wait_for_line("was deleted, and is not created again");
    assert!(!can_write(&server, "root") && can_write(&server, clone));
    server.signal(nix::sys::signal::Signal::SIGTERM);
    server.wait();

    let server = agent().args(["-hcl", r#"acl { tokens { initial_management = "new" } }"#]).start();
    assert!(!can_write(&server, "root") && can_write(&server, "new"));
    wait_until("the audit log has one creation for each secret", || {
        let log = build_command(&server, "new").arg("audit").output().unwrap().stdout;
        let log = String::from_utf8(log).unwrap();
        let is_creation =
            |it: &&str| it.contains("initial_management") && it.contains("create management token");
        log.lines().filter(is_creation).count() == 2
    });
}

#[test]
fn restore_lists_deleted_tokens_and_revives_them_only_on_request() {
    let server = start_server("deny");
    let leaked = create_token(&server, r#"key_prefix "" { policy = "write" }"#);
    let id = accessor(&server, &leaked);
    let dir = tempfile::tempdir().unwrap();
    let run = |words: &[&str]| {
        let mut command = build_command(&server, "root");
        let output =
            command.arg("snapshot").args(words).arg(dir.path().join("s")).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    };
    run(&["save"]);
    delete(&server, &leaked, "root");
    let notes = run(&["restore"]);
    assert!(notes.contains(&id) && notes.contains("-revive-tokens"), "{notes}");
    assert!(!notes.contains(&leaked) && !can_write(&server, &leaked));
    let notes = run(&["restore", "-revive-tokens"]);
    assert!(notes.starts_with("Revived:") && notes.contains(&id), "{notes}");
    assert!(can_write(&server, &leaked));
}

#[test]
fn caller_keeps_its_rights_after_restoring_another_clusters_snapshot() {
    let (_, snapshot) = TestAgent::dev().start().http("GET", "/v1/snapshot", b"");
    let server = start_server("deny");
    let caller = create_token(&server, r#"acl = "write" key_prefix "" { policy = "write" }"#);
    let other = create_token(&server, r#"key_prefix "" { policy = "write" }"#);
    assert_eq!(server.http("PUT", &format!("/v1/snapshot?force&token={caller}"), &snapshot).0, 200);
    assert_eq!([&caller, "root", &other].map(|it| can_write(&server, it)), [true, true, false]);
}

fn accessor(server: &TestAgent, secret: &str) -> String {
    let token = server.http_ok("GET", &format!("/v1/acl/token/self?token={secret}"), "");
    serde_json::from_str::<Value>(&token).unwrap()["AccessorID"].as_str().unwrap().to_owned()
}

fn delete(server: &TestAgent, secret: &str, caller: &str) {
    let id = accessor(server, secret);
    server.http_ok("DELETE", &format!("/v1/acl/token/{id}?token={caller}"), "");
}

fn can_write(server: &TestAgent, secret: &str) -> bool {
    server.http("PUT", &format!("/v1/kv/probe?token={secret}"), b"1").0 == 200
}
