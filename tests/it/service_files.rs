//! Tests that an invalid service file harms nothing else, and that every rejected reload fails.

use std::path::Path;
use std::process::{Command, Output};

use fs_err as fs;

use crate::harness::{TestAgent, wait_until};

#[test]
fn agent_restarts_with_the_accepted_version_and_reports_it_until_a_reload() {
    let data = tempfile::tempdir().unwrap();
    let conf = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| fs::write(conf.path().join(name), text).unwrap();
    let builder = || TestAgent::server(data.path()).args(["-config-dir"]).args([conf.path()]);
    write("web.hcl", r#"service { name = "web" port = 80 }"#);
    let agent = builder().start();
    write("web.hcl", r#"service { name = "web" port = 81 }"#);
    agent.http_ok("PUT", "/v1/agent/reload", "");
    write("web.hcl", "service {\n  port = eighty");
    write("new.json", r#"{"service": {"name": }}"#);
    agent.kill();

    let agent = builder().start();
    assert!(agent.http_ok("GET", "/v1/agent/service/web", "").contains(r#""Port":81"#));
    let status = || run(&agent, &["status", "-check"]);
    wait_until("the status is critical", || status().status.code() == Some(2));
    let text = String::from_utf8(status().stdout).unwrap();
    assert!(text.contains("web.hcl:2:10") && text.contains("new.json:1:22"), "{text}");
    write("web.hcl", "{}");
    write("new.json", "{}");
    agent.http_ok("PUT", "/v1/agent/reload", "");
    wait_until("the problems have ended", || status().status.success());
    agent.kill();

    write("acl.hcl", "acl {");
    assert!(builder().expect_start_failure().1.contains("acl.hcl:1:"));
}

#[test]
fn reload_by_signal_fails_for_an_invalid_file_or_zone() {
    let conf = tempfile::tempdir().unwrap();
    let zones = tempfile::tempdir().unwrap();
    let acl = r#"acl { enabled = true default_policy = "deny" tokens { master = "root" } }"#;
    let paths = [Path::new("-config-dir"), conf.path(), Path::new("-zones-dir"), zones.path()];
    let agent = TestAgent::dev().args(["-hcl", acl]).args(paths).start();
    for path in [conf.path().join("web.json"), zones.path().join("a.test.zone")] {
        fs::write(&path, "{").unwrap();
        for token in ["", "outdated", "root"] {
            let output = run(&agent, &["reload", "-token", token]);
            assert_eq!(output.status.code(), Some(1), "{output:?}");
            let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
            assert_eq!(text.contains(path.to_str().unwrap()), token == "root", "{text}");
        }
        fs::remove_file(&path).unwrap();
        assert!(run(&agent, &["reload"]).status.success());
    }
}

/// Runs a command as the agent's systemd unit does.
fn run(agent: &TestAgent, arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_lictor"));
    command.args(arguments).env("CONSUL_HTTP_ADDR", agent.http.to_string());
    command.env("MAINPID", agent.pid().to_string()).output().unwrap()
}
