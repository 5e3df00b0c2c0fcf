//! Runs the manual's recipes for deploys, client libraries and proxies, and counts the requests
//! that fail or that reach an old primary.

use crate::cluster::run_python;
use crate::program::require_program;

#[test]
fn drained_deploy_fails_no_request() {
    let programs = [
        ("curl", "curl"),
        ("dnsmasq", "dnsmasq-base"),
        ("go", "golang-go"),
        ("javac", "default-jdk-headless"),
    ];
    run_python_test(&["test_recipes.py", "Deploy"], &programs);
}

#[test]
fn proxies_fail_no_request_after_a_crash() {
    run_python_test(&["test_recipes.py", "Crash"], &[]);
}

#[test]
fn proxies_fail_over_with_open_connections() {
    run_python_test(&["test_failover.py"], &[]);
}

fn run_python_test(args: &[&str], programs: &[(&str, &str)]) {
    let common = [
        ("dig", "bind9-dnsutils"),
        ("haproxy", "haproxy"),
        ("ip", "iproute2"),
        ("nginx", "nginx-light"),
    ];
    for (program, package) in common.iter().chain(programs) {
        require_program(program, package);
    }
    run_python("tests/compat/applications", args);
}
