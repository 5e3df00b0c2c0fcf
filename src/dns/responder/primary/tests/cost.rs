//! Tests the cost of updates and queries, measured in allocations and hash probes.

use lictor_base::model::config::dns::DnsConfig;
use lictor_base::model::zone_update::{UpdateReceipt, ZoneChange, ZoneRecord};

use super::*;
use crate::responder::primary::served::initial_apex_records;
use crate::responder::{DnsWorker, QueryOptions, build_query, respond};
use crate::zone::probes;

/// Creates a primary with `count` dynamic zones in addition to `z.`.
fn primary_with_zones(count: u64) -> TestPrimary {
    let mut primary = TestPrimary::new();
    let mut config = DnsConfig::clone(&primary.config);
    for number in 0..count {
        let zone = format!("z{number}.test.");
        let record = ZoneRecord::new(16, 60, vec![0].into(), &[0]);
        primary.apply(ZoneUpdate {
            zone: zone.clone(),
            seed: initial_apex_records(&primary.config),
            prerequisites: Vec::new(),
            changes: vec![(zone.clone(), ZoneChange::Add(record))],
            receipt: UpdateReceipt::new(1, 300, number),
        });
        config.primary.zones.insert(zone);
    }
    primary.config = Arc::new(ResponderConfig::new(config));
    primary
}

#[test]
fn update_cost_is_independent_of_zone_count() {
    let [few, many] = [100, 5_000].map(|count| {
        let mut primary = primary_with_zones(count);
        let mut update = |number| {
            primary.send_update(vec![], vec![addition_record(&format!("A 192.0.2.{number}"))]);
            // As a server does, keep a reference to the currently served zones while the next
            // version is built.
            let _published = primary.served.zones().clone();
            let change = primary
                .served
                .sync_with_catalog(&View::new(primary.catalog.clone()), &primary.config);
            assert_eq!(change, ServedZonesChange::Updated(vec!["z.".to_owned()]));
        };
        (1..4).for_each(&mut update);
        allocation_counter::measure(|| update(4))
    });
    // Allow twice the allocations, because the catalog's persistent maps are a level or two deeper
    // with more zones.
    assert!(many.count_total < 2 * few.count_total, "{few:?} {many:?}");
    assert!(many.bytes_total < 2 * few.bytes_total, "{few:?} {many:?}");
}

#[test]
fn query_cost_is_independent_of_zone_count() {
    let [few, many] = [10, 1_000].map(|count| {
        let mut primary = primary_with_zones(count);
        let view = View::new(primary.catalog.clone());
        primary.served.sync_with_catalog(&view, &primary.config);
        let zones = Arc::new(primary.served.zones().clone());
        // Also test a context without zone records, as on a client agent. There a lookup only
        // matches the query name against the zone names in `dns_zones`.
        let unloaded = query_context(&view, &primary.config);
        [QueryContext { zones: &zones, ..unloaded }, unloaded].map(|context| {
            ["z1.test", "none.z1.test", "web.service.consul"].map(|name| {
                let bytes = build_query(name, "TXT", &QueryOptions::default(), 1).unwrap();
                let incoming = IncomingQuery {
                    bytes: &bytes,
                    transport: DnsTransport::Udp,
                    source: client_address(53),
                };
                let mut worker = DnsWorker::without_cache(fastrand::Rng::with_seed(1));
                probes::take();
                let _ = respond(&context, &incoming, &mut worker, &mut Vec::new());
                probes::take()
            })
        })
    });
    assert_eq!(few, many);
    assert!(many.as_flattened().iter().all(|probes| 0 < *probes), "a lookup bypasses the index");
}
