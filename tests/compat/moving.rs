//! The tests of `tests/moving`, which move from a real Consul and back.

use crate::cluster::run_python;

#[test]
fn snapshots_pass_between_consul_and_lictor() {
    run_python("tests/moving", &["-m", "unittest", "test_snapshots"]);
}

#[test]
fn the_manual_moves_a_site_and_back() {
    run_python("tests/moving", &["-m", "unittest", "test_switch"]);
}

#[test]
fn copies_outlive_failures_of_their_source() {
    run_python("tests/moving", &["-m", "unittest", "test_follow"]);
}
