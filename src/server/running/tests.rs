use std::process::Command;

use lictor_config::{FlagSetting, LogLevel};

use super::reload::changed_for_next_start;
use super::*;
use crate::server::sockets::Inherited;
use crate::server::{log_panics, start};

/// The exit code and the log of this test in a process of its own.
fn run_alone(test: &str) -> (Option<i32>, String) {
    let mut command = Command::new(std::env::current_exe().unwrap());
    let command = command.args(["--exact", test, "--nocapture"]).env(ALONE, "yes");
    let ended = command.output().unwrap();
    (ended.status.code(), String::from_utf8(ended.stdout).unwrap())
}

#[test]
fn an_agent_whose_consensus_panics_ends_with_an_error_and_says_what_to_do() {
    if std::env::var_os(ALONE).is_some() {
        return panic_in_consensus();
    }
    let (code, log) = run_alone(
        "server::running::tests::an_agent_whose_consensus_panics_ends_with_an_error_and_says_what_to_do",
    );
    assert_eq!(code, Some(1), "{log}");
    let told: Vec<&str> = log.lines().filter(|line| line.contains("[ERROR] agent: ")).collect();
    let [bug, end] = told[..] else { panic!("{log}") };
    assert!(
        bug.contains("reason=\"a bug of the core\" place=src/cluster/raft/node/inside.rs:"),
        "{log}"
    );
    assert!(end.contains("stops with exit code 1; start it again"), "{log}");
    assert!(!log.contains("RUST_BACKTRACE"), "{log}");
}

/// Runs an agent as the program does, until its consensus panics; ends the process.
#[expect(clippy::exit, reason = "the process is this test's own, and its exit code is the result")]
fn panic_in_consensus() {
    log_panics();
    let flag = |key: &str, value: &str| {
        let (flag, key) = (format!("-{key}"), key.to_owned());
        FlagSetting { flag, key, value: value.to_owned() }
    };
    let flags = vec![flag("ports.http", "0"), flag("ports.dns", "0")];
    let sources = ConfigSources { dev: true, flags, ..ConfigSources::default() };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let code = runtime.block_on(async {
        let signals = AgentSignals::take().unwrap();
        let running = Box::pin(start::start(
            lictor_config::load(&sources).unwrap(),
            sources,
            Inherited::default(),
        ))
        .await
        .unwrap();
        let raft = running.keeper.raft().unwrap().clone();
        let inside = raft.test_hooks();
        tokio::join!(running.until_stopped(signals, None), inside.panic_in_core()).0
    });
    std::process::exit(i32::from(code != ExitCode::SUCCESS));
}

/// Set where a test is alone in its process.
const ALONE: &str = "LICTOR_TEST_ALONE";

/// What is said of a change.
fn check(change: impl FnOnce(&mut Config), expected: &[&str]) {
    let before = Config::new(true);
    let mut after = before.clone();
    change(&mut after);
    assert_eq!(changed_for_next_start(&before, &after), expected);
}

#[test]
fn only_what_a_reload_does_not_apply_is_said_to_wait() {
    check(|_| {}, &[]);
    check(|config| config.domain = "example".to_owned(), &[]);
    check(|config| config.dns.only_passing = true, &[]);
    check(|config| config.log.level = LogLevel::Debug, &[]);
    check(|config| config.http.blocked_endpoints = vec!["/v1/kv".to_owned()], &[]);
    check(|config| config.limits.http_max_conns_per_client = 1, &[]);
    check(|config| config.http.header_bytes_max = 8_192, &["HTTPMaxHeaderBytes"]);
    check(|config| config.ports.http = Some(1), &["HTTPAddrs", "HTTPPort"]);
}
