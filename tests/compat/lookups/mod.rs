//! Runs the Python tests of this directory: real clients and resolvers look up services in a
//! network namespace.

use crate::cluster::run_python_with;
use crate::program::require_program;

#[test]
fn every_client_resolves_every_service_shape() {
    let proxies = [("dnsmasq", "dnsmasq-base"), ("haproxy", "haproxy"), ("nginx", "nginx-light")];
    run_python_tests("test_matrix.py", &[&CLIENT_PROGRAMS[..], &proxies].concat());
}

#[test]
fn agent_is_the_only_resolver_beside_an_office_and_podman() {
    run_python_tests("test_only_resolver.py", &CLIENT_PROGRAMS);
}

#[test]
fn resolvers_cache_negative_answers_for_forwarded_suffixes() {
    run_python_tests("test_suffixes.py", &[]);
}

#[test]
fn answers_follow_priority_locality_and_fail_open() {
    run_python_tests("test_selection.py", &[]);
}

/// Runs a Python test file with Debian's interpreter, which has dnspython.
fn run_python_tests(file: &str, programs: &[(&str, &str)]) {
    let common = [("ip", "iproute2"), ("named", "bind9"), ("unbound", "unbound")];
    for (program, package) in common.iter().chain(programs) {
        require_program(program, package);
    }
    run_python_with("/usr/bin/python3".into(), "tests/compat/lookups", &[file]);
}

/// The programs that build and run the clients of `clients.py`, with their packages.
const CLIENT_PROGRAMS: [(&str, &str); 5] = [
    ("gcc", "gcc"),
    ("musl-gcc", "musl-tools"),
    ("go", "golang-go"),
    ("node", "nodejs"),
    ("javac", "default-jdk-headless"),
];
