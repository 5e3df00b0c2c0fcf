//! Compares the results of health checks with those of a real Consul.

use crate::cluster::run_python;
use crate::program::require_program;

#[test]
fn checks_accept_what_consul_accepts() {
    require_program("openssl", "openssl");
    run_python("tests/compat/checks", &["-m", "unittest", "test_targets"]);
}
