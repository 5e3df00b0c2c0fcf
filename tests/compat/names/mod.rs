//! Runs the Python tests in this directory. They set up resolvers, secondaries, dynamic update
//! clients and encrypted DNS clients as the manual describes.

use crate::cluster::run_python_with;
use crate::program::require_program;

/// Runs a Python test file with Debian's interpreter, which has dnspython.
fn run_python_tests(file: &str, programs: &[(&str, &str)]) {
    for (program, package) in programs {
        require_program(program, package);
    }
    run_python_with("/usr/bin/python3".into(), "tests/compat/names", &[file]);
}

#[test]
fn secondaries_track_catalog_and_survive_primary_loss() {
    run_python_tests(
        "test_secondaries.py",
        &[("named", "bind9"), ("knotd", "knot"), ("nsd", "nsd"), ("unbound", "unbound")],
    );
}

#[test]
fn resolvers_forward_own_names_and_recover_from_an_outage() {
    run_python_tests(
        "test_resolvers.py",
        &[("dnsmasq", "dnsmasq-base"), ("named", "bind9"), ("unbound", "unbound")],
    );
}

#[test]
fn updates_and_tsig_conform_to_rfcs() {
    run_python_tests("test_updates.py", &[("nsupdate", "bind9-dnsutils")]);
}

#[test]
fn dynamic_zones_preserve_records_and_import_their_files() {
    run_python_tests("test_dynamic_zones.py", &[("named-rrchecker", "bind9")]);
}

#[test]
fn certbot_lego_and_kea_update_records() {
    let programs = [
        ("certbot", "certbot"),
        ("lego", "lego"),
        ("pebble", "pebble"),
        ("kea-dhcp-ddns", "kea-dhcp-ddns-server"),
    ];
    run_python_tests("test_clients.py", &programs);
}

#[test]
fn encrypted_dns_and_dns_sd_clients_get_answers() {
    run_python_tests(
        "test_transports.py",
        &[("kdig", "knot-dnsutils"), ("chromium", "chromium"), ("avahi-browse", "avahi-utils")],
    );
}
