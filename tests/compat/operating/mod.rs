//! What an operator does with a running cluster, by the pages of the manual: the Python tests of this folder.

use crate::cluster::run_python;

fn hold(name: &str) {
    run_python("tests/compat/operating", &["-m", "unittest", name]);
}

#[test]
fn deploys_lose_no_request() {
    hold("test_deploys");
}

#[test]
fn agents_recall_the_night_and_the_missing_rules() {
    hold("test_recall");
}

#[test]
fn watches_syslog_statsd_and_bundles_outlive_their_faults() {
    hold("test_outlets");
}
