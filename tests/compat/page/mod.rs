//! Runs the Python tests in this directory, which drive the web UI in Chromium.
//!
//! The files form two groups of similar duration, which can run in parallel: each Python process
//! has its own browser, temporary directories and range of loopback addresses.

use crate::cluster::run_python;
use crate::program::require_program;
use crate::transcript::repository_root;

#[test]
fn web_ui_shows_health_and_edits_keys() {
    run_python_tests(&FIRST_GROUP);
}

/// Runs all other files, so that a new file needs no entry here.
#[test]
fn web_ui_navigates_updates_and_performs_actions() {
    let entries = fs_err::read_dir(repository_root().join(DIRECTORY)).unwrap();
    let names: Vec<_> = entries.map(|it| it.unwrap().file_name().into_string().unwrap()).collect();
    let mut modules: Vec<_> = names.iter().filter_map(|name| name.strip_suffix(".py")).collect();
    modules.retain(|module| module.starts_with("test_") && !FIRST_GROUP.contains(module));
    modules.sort_unstable();
    run_python_tests(&modules);
}

fn run_python_tests(modules: &[&str]) {
    require_program("chromedriver", "chromium-driver");
    run_python(DIRECTORY, &[&["-m", "unittest"][..], modules].concat());
}

const DIRECTORY: &str = "tests/compat/page";

const FIRST_GROUP: [&str; 4] = ["test_health", "test_incident", "test_keys", "test_versions"];
