//! Tests the cost of lookups in large zones by counting hash probes instead of measuring time.

use lictor_base::fixture::scaled;

use super::{parse_zone, query_zone};
use crate::zone::tree::probes;

#[test]
fn lookup_cost_is_independent_of_zone_size() {
    let head = "@ SOA ns1 host 1 1h 10m 1w 5m\n@ NS ns1\nns1 A 192.0.2.53\n*.wild A 192.0.2.1\n";
    let deep = "a.".repeat(115);
    let questions = [
        "host-5.example.test A",
        "host-5.example.test TXT",
        "none.example.test A",
        "a.host-5.example.test A",
        "x.wild.example.test A",
        &format!("{deep}example.test A"),
    ];
    let costs = |names: u32| {
        // Build a zone with `names` hosts, and count the hash map lookups that each question needs.
        let zone = parse_zone(&format!("{head}$GENERATE 1-{names} host-$ A 192.0.2.1\n"));
        assert_eq!(zone.name_count(), usize::try_from(names).unwrap() + 3);
        questions.map(|question| {
            probes::take();
            let answer = query_zone(&zone, question);
            (answer, probes::take())
        })
    };
    let few = costs(10);
    let many = costs(scaled(20_000, 1_000_000));
    assert_eq!(few, many);
    // Each label below the apex that is visited costs one hash map lookup. A label that is not
    // found costs one more, to check for a wildcard.
    assert_eq!(few.map(|(_, probes)| probes), [1, 1, 2, 3, 3, 2]);
}

#[test]
fn lookup_costs_one_probe_per_label() {
    let deep = "a.".repeat(110);
    let zone = parse_zone(&format!(
        "@ SOA ns1 host 1 1h 10m 1w 5m\n@ NS ns1\nns1 AAAA ::1\n{deep}b AAAA ::1\n"
    ));
    probes::take();
    let _ = query_zone(&zone, &format!("{deep}b.example.test A"));
    assert_eq!(probes::take(), 111);
}
