//! Runs the Python tests in this directory, which drive the web UI in Chromium.

use crate::cluster::run_python;
use crate::program::require_program;

#[test]
fn web_ui_works_in_a_browser() {
    require_program("chromedriver", "chromium-driver");
    run_python("tests/compat/page", &["-m", "unittest"]);
}
