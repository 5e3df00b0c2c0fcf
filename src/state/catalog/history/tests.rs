//! Tests the events that commands cause.

use lictor_base::model::health::HealthStatus;
use lictor_base::model::report::recent_changes::ChangeSource;
use lictor_base::model::time::Now;
use serde_json::{Value, json};

use super::*;
use crate::catalog::apply::apply;

#[derive(Default)]
struct Recording {
    catalog: Catalog,
    deriver: EventDeriver,
}

impl Recording {
    fn apply(&mut self, command: Value) -> Vec<ServiceEvent> {
        let revision = Revision(self.catalog.tables.applied.0 + 1);
        let (_, changes) =
            apply(&mut self.catalog, revision, Now(1), &serde_json::from_value(command).unwrap());
        let by = Attribution { source: ChangeSource::Agent, ..Attribution::default() };
        self.deriver.advance(&CatalogVersion::after_command(&self.catalog, &changes, Some(by)))
    }
}

fn register(node: &str, service: &Value) -> Value {
    json!({ "op": "register", "node": node, "machine": { "address": "192.0.2.1" }, "service": service })
}

fn check(node: &str, id: &str, status: &str, text: &str) -> Value {
    json!({ "op": "register", "node": node, "checks": [{ "id": id, "status": status, "output": text, "notes": text }] })
}

#[test]
fn events_explain_each_change() {
    let commands = [
        register("a", &json!({ "id": "db-1", "name": "db", "port": 1 })),
        register("b", &json!({ "id": "db-2", "name": "db", "priority": 5 })),
        register("a", &json!({ "id": "web", "name": "web", "address": "http://u:secret@web" })),
        register("a", &json!({ "id": "web", "name": "web", "port": 80 })),
        register(
            "a",
            &json!({ "id": "web", "name": "web", "port": 80, "tagged_addresses": { "lan_ipv6": { "address": "fd00::1", "port": 80 } } }),
        ),
        register(
            "b",
            &json!({ "id": "db-2", "name": "db", "priority": 5, "tags": ["replica", "a"] }),
        ),
        register(
            "b",
            &json!({ "id": "db-2", "name": "db", "priority": 5, "tags": ["a", "replica"] }),
        ),
        register(
            "b",
            &json!({ "id": "db-2", "name": "db", "priority": 5, "tags": ["a", "primary", "users=u:secret"] }),
        ),
        check("a", "serfHealth", "critical", "no response"),
        check("a", "serfHealth", "critical", "still no response"),
        check("b", "disk", "warning", "nearly full"),
        check("b", "_node_maintenance", "critical", "new kernel"),
        check("b", "disk", "critical", "full"),
        json!({ "op": "deregister", "node": "b", "target": { "check": "_node_maintenance" } }),
        check("b", "disk", "passing", ""),
        json!({ "op": "deregister", "node": "b", "target": "node" }),
    ];
    let mut recording = Recording::default();
    let lines = commands.into_iter().flat_map(|it| recording.apply(it)).map(|event| {
        let InstanceCounts { in_dns, instances, .. } = event.counts.unwrap();
        format!("{}, {in_dns} of {instances}, {}", event.describe_subject(), event.describe_cause())
    });
    expect_test::expect![[r#"
        db-1 on a entered DNS, 1 of 1, registered by its agent
        db-2 on b entered DNS, 2 of 2, registered by its agent
        web on a changed, 0 of 1, registered by its agent: its address is neither an IP address nor a host name
        web on a entered DNS, 1 of 1, address from http://<hidden>@web to 192.0.2.1, port from 0 to 80 by its agent
        web on a changed, 1 of 1, lan_ipv6 from none to fd00::1 by its agent
        db-2 on b changed, 2 of 2, tags replica and a added by its agent
        db-2 on b changed, 2 of 2, tags primary and users=… added, tag replica removed by its agent
        db-1 on a left DNS, 1 of 2, its node failed: no response
        db failed over, 1 of 2, priority 5 took over from priority 1
        web on a left DNS, 0 of 1, its node failed: no response
        db-2 on b changed, 1 of 2, check `disk`: nearly full
        db-2 on b left DNS, 0 of 2, maintenance by its agent: new kernel
        db-2 on b changed, 0 of 2, maintenance ended by its agent: check `disk`: full
        db-2 on b entered DNS, 1 of 2, check `disk`: passing
        db-2 on b left DNS, 0 of 1, its agent left the cluster"#]].assert_eq(&lines.collect::<Vec<_>>().join("\n"));
}

/// The maps are large enough for a comparison to skip shared subtrees.
#[test]
fn latest_event_has_the_counts_of_the_catalog() {
    let mut recording = Recording::default();
    let mut latest = BTreeMap::new();
    let mut rng = fastrand::Rng::with_seed(1);
    for _ in 0..3_000 {
        let node = format!("n{}", rng.u8(..8));
        let id = format!("i{}", rng.u8(..150));
        let name = format!("s{}", if rng.bool() { 0 } else { rng.u16(..600) });
        let command = match rng.u8(..10) {
            0 => check(&node, "disk", if rng.bool() { "passing" } else { "critical" }, ""),
            1..=3 => json!({ "op": "deregister", "node": node, "target": { "service": id } }),
            _ => register(&node, &json!({ "id": id, "name": name })),
        };
        let events = recording.apply(command).into_iter();
        latest.extend(events.map(|it| (it.service.unwrap(), it.counts.unwrap())));
        latest.retain(|_, counts| 0 < counts.instances);
        let expected = recording.catalog.services.iter().map(|(name, entry)| {
            let healthy =
                entry.instances.values().filter(|it| it.status() == HealthStatus::Passing);
            (name, healthy.count(), entry.instances.len())
        });
        assert!(expected.eq(latest.iter().map(|(name, it)| (
            name,
            it.in_dns as usize,
            it.instances as usize
        ))));
    }
}
