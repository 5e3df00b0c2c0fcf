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
fn cluster_with_auto_encrypt_migrates_and_rolls_back() {
    let test = "test_auto_encrypt.AutoEncrypt.test_the_page_moves_a_site_and_back";
    run_python("tests/moving", &["-m", "unittest", test]);
}

#[test]
fn replicated_data_survives_source_failures() {
    run_python("tests/moving", &["-m", "unittest", "test_follow"]);
}
