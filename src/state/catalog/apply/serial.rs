//! The serial of the live domain, which secondaries compare: it grows when DNS can answer differently, and only then.
//!
//! It is the time of that change in seconds, by the log's clock, or one more than before. So all servers have the same, and
//! a cluster that is rebuilt from nothing goes on above the old one.

use std::sync::Arc;

use imbl::OrdMap;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::{NodeName, ServiceId, ServiceName};
use lictor_base::model::number::Revision;
use lictor_base::model::service::Service;
use serde::{Deserialize, Serialize};

use crate::catalog::reply::{Changes, Reply, Topic};
use crate::catalog::row::RowKey;
use crate::catalog::state::{Catalog, NodeEntry, ServiceEntry};

/// A server says that it answers by other settings, which the catalog cannot see.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DnsSettingsChanged {
    /// A hash of them, by which a server finds out at its start whether they are new.
    pub digest: u64,
}

/// The tables that DNS answers from, at one moment.
pub(super) struct DnsTables {
    nodes: OrdMap<NodeName, Arc<NodeEntry>>,
    services: OrdMap<ServiceName, Arc<ServiceEntry>>,
}

impl DnsTables {
    pub(super) fn from_catalog(catalog: &Catalog) -> Self {
        Self { nodes: catalog.nodes.clone(), services: catalog.services.clone() }
    }

    /// Whether DNS can see any of these changes, which led from here to `after`.
    pub(super) fn has_visible_change(&self, after: &Self, changes: &Changes) -> bool {
        let differs = |node: &NodeName, id: &ServiceId| {
            self.visible_instance(node, id) != after.visible_instance(node, id)
        };
        let is_visible = |row: &RowKey| match row {
            RowKey::Service(node, id) => differs(node, id),
            // The check may be new, gone, or about another service than before.
            RowKey::Check(node, id) => {
                [self, after].iter().filter_map(|side| side.nodes.get(node)).any(|entry| {
                    entry.checks.get(id).is_some_and(|check| match &check.service {
                        Some(service) => differs(node, &service.id),
                        None => entry.services.keys().any(|id| differs(node, id)),
                    })
                })
            }
            _ => false,
        };
        changes.is_full_reset
            || changes.topics.contains(&Topic::Nodes)
            || changes.rows.iter().any(is_visible)
    }

    /// What DNS may show of an instance. Warnings count, since each agent decides about them by its own settings.
    fn visible_instance(
        &self,
        node: &NodeName,
        id: &ServiceId,
    ) -> Option<(HealthStatus, &Arc<Service>)> {
        let service = self.nodes.get(node)?.services.get(id)?;
        let status =
            self.services.get(&service.name)?.instances.get(&(node.clone(), id.clone()))?.status();
        (status != HealthStatus::Critical).then_some((status, service))
    }
}

impl Catalog {
    /// The serial of the live domain. Where no command has set one, as at a client agent, the revision stands in.
    #[must_use]
    pub fn dns_serial(&self) -> u32 {
        self.tables.dns_serial.unwrap_or_else(|| low_32_bits(self.tables.applied.0))
    }

    /// The serial after this one, by the arithmetic of RFC 1982.
    pub(super) fn next_serial(&self, serial: u32) -> u32 {
        let seconds = low_32_bits(self.tables.clock.0 / 1_000);
        if is_newer_serial(seconds, serial) { seconds } else { serial.wrapping_add(1) }
    }
}

pub(super) fn advance_serial(catalog: &mut Catalog) {
    catalog.tables.dns_serial = Some(catalog.next_serial(catalog.dns_serial()));
}

pub(super) fn record_dns_settings(
    catalog: &mut Catalog,
    revision: Revision,
    digest: u64,
    _: &mut Changes,
) -> Reply {
    catalog.tables.dns_settings = Some(digest);
    advance_serial(catalog);
    Reply::Done(revision)
}

/// Whether one serial is after another (RFC 1982 §3.2).
#[must_use]
pub fn is_newer_serial(serial: u32, other: u32) -> bool {
    0 < serial.wrapping_sub(other).cast_signed()
}

fn low_32_bits(number: u64) -> u32 {
    u32::try_from(number & 0xFFFF_FFFF).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use lictor_base::model::time::Now;
    use serde_json::{Value, json};

    use super::*;
    use crate::catalog::apply::apply;

    #[test]
    fn serial_advances_only_on_changes_visible_in_dns() {
        let check = |id: Option<&str>, status, output| {
            json!({ "op": "register", "node": "n1",
            "checks": [{ "id": id.unwrap_or("node"), "service_id": id, "status": status, "output": output }] })
        };
        let web = |port| json!({ "op": "register", "node": "n1", "service": { "id": "web", "name": "web", "port": port } });
        let steps: [(u64, Value, u32); _] = [
            (
                100,
                json!({ "op": "register", "node": "n1", "machine": { "address": "192.0.2.1" } }),
                100,
            ),
            (100, web(80), 101),
            (200, web(80), 101),
            (200, json!({ "op": "kv_set", "key": "a", "value": [] }), 101),
            (200, check(Some("web"), "passing", ""), 101),
            (200, check(Some("web"), "passing", "other"), 101),
            (200, check(None, "critical", ""), 200),
            (300, check(Some("web"), "warning", ""), 200),
            (300, web(81), 200),
            // A clock that is behind.
            (50, json!({ "op": "deregister", "node": "n1", "target": { "check": "node" } }), 201),
        ];
        let mut catalog = Catalog::default();
        for ((seconds, command, serial), revision) in steps.into_iter().zip(1..) {
            let command = serde_json::from_value(command).unwrap();
            let _ = apply(&mut catalog, Revision(revision), Now(seconds * 1_000), &command);
            assert_eq!(catalog.dns_serial(), serial, "{command:?}");
        }
    }
}
