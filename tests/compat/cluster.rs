//! The programs of `tests/cluster`, which torment clusters of real servers.

use std::path::PathBuf;
use std::process::Command;

use crate::program::require;
use crate::transcript::repository;

#[test]
fn the_checker_finds_what_is_wrong_with_small_histories() {
    run_python("tests/cluster", &["test_history.py"]);
}

/// Runs Python in a folder of the repository, which has to succeed.
pub(crate) fn run_python(folder: &str, words: &[&str]) {
    run_python_at(require("python3", "python3"), folder, words);
}

/// The same with another Python than that of the PATH.
pub(crate) fn run_python_at(python: PathBuf, folder: &str, words: &[&str]) {
    let mut command = Command::new(python);
    command.current_dir(repository().join(folder)).env("LICTOR", env!("CARGO_BIN_EXE_lictor"));
    let output = command.args(words).output().unwrap();
    let said = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&said));
}
