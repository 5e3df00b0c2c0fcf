//! Runs the Python tests in `tests/cluster`. Other modules also use its helpers.

use std::path::PathBuf;
use std::process::Command;

use crate::program::require_program;
use crate::transcript::repository_root;

#[test]
fn history_checker_detects_violations() {
    run_python("tests/cluster", &["test_history.py"]);
}

/// The script runs its tests concurrently, so their waiting occupies only one test thread.
#[test]
fn enrolled_clusters_start_renew_and_recover() {
    require_program("ip", "iproute2");
    require_program("dig", "bind9-dnsutils");
    require_program("openssl", "openssl");
    run_python("tests/cluster", &["enrolment.py"]);
}

/// Runs Python in `dir`, relative to the repository root, and asserts that it succeeds.
pub(crate) fn run_python(dir: &str, args: &[&str]) {
    run_python_with(require_program("python3", "python3"), dir, args);
}

/// Runs the interpreter `python` in `dir`, relative to the repository root, and asserts that it
/// succeeds.
pub(crate) fn run_python_with(python: PathBuf, dir: &str, args: &[&str]) {
    let mut command = Command::new(python);
    command.current_dir(repository_root().join(dir)).env("LICTOR", env!("CARGO_BIN_EXE_lictor"));
    let output = command.args(args).output().unwrap();
    let combined_output = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&combined_output);
    assert!(output.status.success(), "{text}");
    // A file succeeds if it lacks `unittest.main()`, or, before Python 3.12, if it has no test.
    if args.iter().any(|arg| arg.starts_with("test_")) {
        assert!(text.contains("\nRan ") && !text.contains("\nRan 0 "), "no test ran: {text}");
    }
}
