//! Runs the Python tests in `tests/moving`, which migrate from a real Consul and back.

use crate::cluster::run_python;

#[test]
fn snapshots_transfer_between_consul_and_lictor() {
    run_python("tests/moving", &["-m", "unittest", "test_snapshots"]);
}

#[test]
fn documented_migration_and_rollback_work() {
    run_python("tests/moving", &["-m", "unittest", "test_switch"]);
}

#[test]
fn replicated_data_survives_source_failures() {
    run_python("tests/moving", &["-m", "unittest", "test_follow"]);
}
