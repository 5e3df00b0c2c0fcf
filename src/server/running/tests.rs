use std::process::Command;

use lictor_config::FlagSetting;

use super::*;
use crate::host::SystemHost;
use crate::{install_panic_hook, start};

/// Runs `test` in a subprocess and returns its exit code and log.
fn run_in_subprocess(test: &str) -> (Option<i32>, String) {
    let mut command = Command::new(std::env::current_exe().unwrap());
    let command = command.args(["--exact", test, "--nocapture"]).env(SUBPROCESS_ENV, "yes");
    let output = command.output().unwrap();
    (output.status.code(), String::from_utf8(output.stdout).unwrap())
}

#[test]
fn raft_panic_exits_with_an_error_and_a_hint() {
    if std::env::var_os(SUBPROCESS_ENV).is_some() {
        return run_agent_until_raft_panics();
    }
    let (code, log) =
        run_in_subprocess("running::tests::raft_panic_exits_with_an_error_and_a_hint");
    assert_eq!(code, Some(1), "{log}");
    let errors: Vec<&str> = log.lines().filter(|line| line.contains("[ERROR] agent: ")).collect();
    let [bug, end] = errors[..] else { panic!("{log}") };
    assert!(
        bug.contains(
            "reason=\"injected openraft core panic\" place=src/cluster/raft/node/test_hooks.rs:"
        ),
        "{log}"
    );
    assert!(end.contains("stops with exit code 1; start it again"), "{log}");
    assert!(!log.contains("RUST_BACKTRACE"), "{log}");
}

/// Runs an agent, makes its Raft core panic, and exits the process with the agent's result.
#[expect(clippy::exit, reason = "the test runs in its own process, whose exit code is the result")]
fn run_agent_until_raft_panics() {
    install_panic_hook();
    let flag = |key: &str, value: &str| {
        let flag = format!("-{key}");
        let key = key.to_owned();
        FlagSetting { flag, key, value: value.to_owned() }
    };
    let flags = vec![flag("ports.http", "0"), flag("ports.dns", "0")];
    let sources = ConfigSources { dev: true, flags, ..ConfigSources::default() };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let code = runtime.block_on(async {
        let signals = AgentSignals::install().unwrap();
        let running = Box::pin(start::start(
            lictor_config::load(&sources).unwrap(),
            sources,
            &SystemHost::default(),
        ))
        .await
        .unwrap();
        let raft = running.backend.raft().unwrap().clone();
        let hooks = raft.test_hooks();
        tokio::join!(running.run_until_stopped(signals, None), hooks.panic_in_core()).0
    });
    std::process::exit(i32::from(code != ExitCode::SUCCESS));
}

/// Environment variable that is set when a test runs in its own subprocess.
const SUBPROCESS_ENV: &str = "LICTOR_TEST_ALONE";
