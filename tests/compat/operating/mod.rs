//! Runs the Python tests in this directory, which follow the manual's procedures for operating a
//! cluster.

use crate::cluster::run_python;
use crate::program::require_program;

fn run_python_tests(name: &str) {
    run_python("tests/compat/operating", &["-m", "unittest", name]);
}

#[test]
fn deploys_lose_no_requests() {
    run_python_tests("test_deploys");
}

#[test]
fn cluster_maintenance_and_failovers_keep_instances_out_of_dns() {
    require_program("pg_lsclusters", "postgresql");
    run_python_tests("test_maintenance");
}

#[test]
fn plans_equal_the_answers_after_generated_changes() {
    require_program("dig", "bind9-dnsutils");
    run_python_tests("test_plan");
}

#[test]
fn agents_report_history_and_missing_acl_rules() {
    run_python_tests("test_recall");
}

#[test]
fn status_and_service_gauges_report_problems() {
    run_python_tests("test_status");
}

#[test]
fn watches_syslog_statsd_and_bundles_survive_failures() {
    run_python_tests("test_outlets");
}

#[test]
fn tutorial_and_guides_print_documented_output() {
    for (program, package) in [("curl", "curl"), ("dig", "bind9-dnsutils"), ("jq", "jq")] {
        require_program(program, package);
    }
    run_python_tests("test_tutorial");
}

#[test]
fn instances_resolve_correctly_through_starts_deploys_and_restarts() {
    require_program("ip", "iproute2");
    run_python("tests/compat/lifecycle", &["run", "--logs", env!("CARGO_BIN_EXE_lictor")]);
}
