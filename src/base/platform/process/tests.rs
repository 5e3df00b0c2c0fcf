use std::io::Read as _;
use std::path::Path;
use std::process::{Command, Stdio};

use fs_err as fs;
use nix::unistd::Pid;

use crate::platform::IS_LINUX;
use crate::platform::process::{self, portable};

#[test]
fn executable_paths_name_the_same_file() {
    let resolve = |path| fs::canonicalize(path).unwrap();
    assert_eq!(resolve(process::executable_path()), resolve(portable::executable_path()));
}

#[test]
fn resource_usage_is_reported() {
    assert!((1..=process::cpu_count()).contains(&portable::cpu_count()));
    for usage in [process::memory_usage(), portable::memory_usage()] {
        assert!((1 << 20..1 << 36).contains(&usage.resident), "{usage:?}");
    }
    assert_eq!(process::thread_stats().is_empty(), !IS_LINUX);
}

#[test]
fn sighup_disposition_is_detected() {
    let is_ignored = process::is_sighup_ignored();
    assert_eq!(portable::is_sighup_ignored(), is_ignored);
    if std::env::var_os("LICTOR_TEST_NOHUP").is_some() {
        assert!(is_ignored);
        return;
    }
    // Run this test again under `nohup`.
    let mut command = Command::new("nohup");
    command.arg(portable::executable_path()).arg("sighup_disposition_is_detected");
    let output = command.env("LICTOR_TEST_NOHUP", "1").output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains(" 1 passed"), "{output:?}");
}

#[test]
fn process_is_found_by_environment_until_it_exits() {
    check_process_search(process::find_by_environment, process::is_running);
    // `cargo test` must pass on a system without `ps`. CI has it.
    if Path::new(portable::PS).exists() {
        check_process_search(portable::find_by_environment, portable::is_running);
    }
}

fn check_process_search(find: fn(&str) -> Vec<Pid>, is_running: fn(Pid) -> bool) {
    let value = format!("{}-marker", Pid::this());
    let variable = format!("LICTOR_TEST_SEARCH={value}");
    let mut command = Command::new("sh");
    command.args(["-c", "echo; read line"]).env("LICTOR_TEST_SEARCH", &value);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    // The first byte of output shows that `exec` has finished.
    child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    let pid = Pid::from_raw(child.id().cast_signed());

    assert_eq!((find(&variable), is_running(pid)), (vec![pid], true));
    assert!(find(variable.trim_end_matches("marker")).is_empty(), "a prefix must not match");
    // `wait` closes stdin, so the shell exits.
    child.wait().unwrap();
    assert_eq!((find(&variable), is_running(pid)), (vec![], false));
}

#[test]
fn shells_that_deny_logins_are_unusable() {
    let is_usable = |shell: &str| process::is_usable_shell(Path::new(shell));
    for shell in ["/bin/sh", "bash"] {
        assert!(is_usable(shell), "{shell}");
    }
    for shell in ["", "/usr/sbin/nologin", "/bin/false", "/bin/true", "/dev/null", "/no/such"] {
        assert!(!is_usable(shell), "{shell}");
    }
}
