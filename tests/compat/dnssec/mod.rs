//! Runs the Python tests in this directory, which check signed zones with third-party validators.

use crate::cluster::run_python;
use crate::program::require_program;

fn run_python_tests(class: &str, programs: &[(&str, &str)]) {
    for (program, package) in programs {
        require_program(program, package);
    }
    run_python("tests/compat/dnssec", &["-m", "unittest", &format!("test_signing.{class}")]);
}

#[test]
fn bind_tools_accept_zones_signed_with_openssl_keys() {
    run_python_tests("Tools", &[DELV, DNSSEC_VERIFY, ("openssl", "openssl")]);
}

#[test]
fn unbound_validates_through_key_and_algorithm_rollovers() {
    run_python_tests("Rollover", &[DELV, DNSSEC_VERIFY, ("unbound", "unbound")]);
}

#[test]
fn renewals_survive_failed_reloads_and_notify_secondaries() {
    run_python_tests("Renewal", &[("cc", "gcc"), ("dig", "bind9-dnsutils")]);
}

const DELV: (&str, &str) = ("delv", "bind9-dnsutils");

const DNSSEC_VERIFY: (&str, &str) = ("dnssec-verify", "bind9-utils");
