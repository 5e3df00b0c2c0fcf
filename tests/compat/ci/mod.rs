//! Runs the Python tests in this directory, which test `.ci/run` with a substitute for Cargo.

use crate::cluster::run_python;
use crate::program::require_program;

#[test]
fn ci_selects_runs_and_resumes_its_parts() {
    require_program("git", "git");
    run_python("tests/compat/ci", &["-m", "unittest", "test_run"]);
}
