//! The web page in Chromium, by the tests beside this file.

use crate::cluster::run_python;
use crate::program::require;

#[test]
fn the_page_works_in_a_browser() {
    require("chromedriver", "chromium-driver");
    run_python("tests/compat/page", &["-m", "unittest"]);
}
