//! Runs the Python tests of this directory: real clients and resolvers look up services in a network namespace.

use crate::cluster::run_python_at;
use crate::program::require;

#[test]
fn every_client_resolves_every_shape_of_service() {
    let programs = [
        ("dnsmasq", "dnsmasq-base"),
        ("gcc", "gcc"),
        ("musl-gcc", "musl-tools"),
        ("go", "golang-go"),
        ("node", "nodejs"),
        ("javac", "default-jdk-headless"),
        ("haproxy", "haproxy"),
        ("nginx", "nginx-light"),
    ];
    run("test_matrix.py", &programs);
}

#[test]
fn resolvers_accept_and_cache_negative_answers_of_any_forwarded_suffix() {
    run("test_suffixes.py", &[]);
}

/// Uses Debian's Python, which has dnspython.
fn run(file: &str, programs: &[(&str, &str)]) {
    let common = [("ip", "iproute2"), ("named", "bind9"), ("unbound", "unbound")];
    for (program, package) in common.iter().chain(programs) {
        require(program, package);
    }
    run_python_at("/usr/bin/python3".into(), "tests/compat/lookups", &[file]);
}
