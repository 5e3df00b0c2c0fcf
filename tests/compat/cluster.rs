//! The programs of `tests/cluster`, which torment clusters of real servers.

use std::path::PathBuf;
use std::process::Command;

use crate::program::require_program;
use crate::transcript::repository_root;

#[test]
fn history_checker_detects_violations() {
    run_python("tests/cluster", &["test_history.py"]);
}

/// Runs Python in a folder of the repository, which has to succeed.
pub(crate) fn run_python(dir: &str, args: &[&str]) {
    run_python_with(require_program("python3", "python3"), dir, args);
}

/// The same with another Python than that of the PATH.
pub(crate) fn run_python_with(python: PathBuf, dir: &str, args: &[&str]) {
    let mut command = Command::new(python);
    command.current_dir(repository_root().join(dir)).env("LICTOR", env!("CARGO_BIN_EXE_lictor"));
    let output = command.args(args).output().unwrap();
    let combined_output = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&combined_output));
}
