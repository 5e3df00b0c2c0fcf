//! Tests that a server does not start with ACL settings that would open its data by accident.

use std::path::Path;
use std::process::Command;

use crate::acl::mismatch::start_server;
use crate::harness::{AgentBuilder, TestAgent};

#[test]
fn server_that_has_denied_needs_both_settings() {
    let dir = tempfile::tempdir().unwrap();
    server(dir.path(), DENY).start().kill();
    for config in [
        "",
        "acl { enabled = true }",
        "acl { enabled = false }",
        r#"acl { default_policy = "deny" }"#,
    ] {
        let (_, output) = server(dir.path(), config).expect_start_failure();
        assert!(output.contains("Restore the `acl` block"), "{config}: {output}");
    }
    let file = dir.path().join("server.hcl");
    fs_err::write(&file, format!("server = true data_dir = \"{}\"", dir.path().display())).unwrap();
    let validation = Command::new(env!("CARGO_BIN_EXE_lictor")).arg("validate").arg(file).output();
    assert!(String::from_utf8(validation.unwrap().stderr).unwrap().contains("Restore the `acl`"));
    for config in [
        r#"acl_datacenter = "dc1" acl_default_policy = "deny""#,
        r#"acl_datacenter = "dc1" acl { default_policy = "deny" }"#,
        r#"acl { enabled = true } acl_default_policy = "deny""#,
    ] {
        assert_eq!(write_anonymously(&server(dir.path(), config).start()), 403, "{config}");
    }
    for config in [r#"acl { enabled = false default_policy = "allow" }"#, ""] {
        assert_eq!(write_anonymously(&server(dir.path(), config).start()), 200, "{config}");
    }
}

#[test]
fn only_a_new_server_needs_a_default_policy() {
    let dir = tempfile::tempdir().unwrap();
    for _ in 0..2 {
        let (_, output) = server(dir.path(), "acl { enabled = true }").expect_start_failure();
        assert!(output.contains("a new server also needs `acl.default_policy`"), "{output}");
    }
    server(dir.path(), r#"acl { enabled = true default_policy = "allow" }"#).start().kill();
    assert_eq!(write_anonymously(&server(dir.path(), "acl { enabled = true }").start()), 200);
}

#[test]
fn new_server_without_settings_does_not_stay_in_a_denying_cluster() {
    let first_dir = tempfile::tempdir().unwrap();
    let tokens = r#"acl { tokens { initial_management = "root" default = "root" } }"#;
    let first = server(first_dir.path(), DENY).args(["-hcl", tokens]).start();
    let dir = tempfile::tempdir().unwrap();
    let (status, output) = match first.peer_server("n2", dir.path()).try_start() {
        Ok(second) => second.wait(),
        Err(failure) => failure,
    };
    assert!(!status.success() && output.contains("Restore the `acl` block"), "{output}");
    first.peer_server("n2", dir.path()).expect_start_failure();
}

#[test]
fn recovered_server_needs_the_settings_of_its_snapshot() {
    let (_, snapshot) = start_server("deny").http("GET", "/v1/snapshot?token=root", b"");
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("state.snap");
    let data_dir = dir.path().join("data");
    fs_err::write(&file, snapshot).unwrap();
    let mut recover = Command::new(env!("CARGO_BIN_EXE_lictor"));
    recover.args(["operator", "recover", "-yes", "-snapshot"]).args([&file, &data_dir]);
    assert!(recover.output().unwrap().status.success());
    let (_, output) = server(&data_dir, "").expect_start_failure();
    assert!(output.contains("Restore the `acl` block"), "{output}");
}

fn server(dir: &Path, config: &str) -> AgentBuilder {
    TestAgent::server(dir).args(["-hcl", config])
}

fn write_anonymously(server: &TestAgent) -> u16 {
    server.http("PUT", "/v1/kv/k", b"1").0
}

const DENY: &str = r#"acl { enabled = true default_policy = "deny" }"#;
