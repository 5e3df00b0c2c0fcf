//! Secondaries, clients of dynamic updates and of encrypted DNS, by the pages of the manual: the Python tests of this
//! folder.

use crate::cluster::run_python_at;
use crate::program::require;

/// Debian's Python has dnspython.
fn hold(file: &str, programs: &[(&str, &str)]) {
    for (program, package) in programs {
        require(program, package);
    }
    run_python_at("/usr/bin/python3".into(), "tests/compat/names", &[file]);
}

#[test]
fn secondaries_follow_the_catalog_and_outlive_it() {
    hold(
        "test_secondaries.py",
        &[("named", "bind9"), ("knotd", "knot"), ("nsd", "nsd"), ("unbound", "unbound")],
    );
}

#[test]
fn updates_and_signatures_keep_to_their_rfcs() {
    hold("test_updates.py", &[("nsupdate", "bind9-dnsutils")]);
}

#[test]
fn dynamic_zones_preserve_records_and_import_their_files() {
    hold("test_dynamic_zones.py", &[("named-rrchecker", "bind9")]);
}

#[test]
fn certbot_lego_and_kea_change_names() {
    let programs = [
        ("certbot", "certbot"),
        ("lego", "lego"),
        ("pebble", "pebble"),
        ("kea-dhcp-ddns", "kea-dhcp-ddns-server"),
    ];
    hold("test_clients.py", &programs);
}

#[test]
fn encrypted_questions_and_browsers_get_answers() {
    hold(
        "test_transports.py",
        &[("kdig", "knot-dnsutils"), ("chromium", "chromium"), ("avahi-browse", "avahi-utils")],
    );
}
