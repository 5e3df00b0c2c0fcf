//! Tests that a server does not start with ACL settings that would open its data by accident.

use std::path::Path;
use std::process::Command;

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

fn server(dir: &Path, config: &str) -> AgentBuilder {
    TestAgent::server(dir).args(["-hcl", config])
}

fn write_anonymously(server: &TestAgent) -> u16 {
    server.http("PUT", "/v1/kv/k", b"1").0
}

const DENY: &str = r#"acl { enabled = true default_policy = "deny" }"#;
