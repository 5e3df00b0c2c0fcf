//! Maintains the SOA serial of the service discovery domain, which secondary DNS servers poll.
//!
//! The serial increases exactly when DNS answers can change. The new value is the command's
//! timestamp in seconds, or the previous serial plus one if that is greater. All servers therefore
//! agree on it, and a cluster rebuilt from scratch continues above the old serial.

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

/// Payload of the command that advances the SOA serial after a server's DNS configuration changed.
/// The configuration affects answers but is not in the catalog, so `apply` cannot detect the change
/// itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DnsSettingsChanged {
    /// Hash of the server's DNS configuration. At startup, a server compares its own hash with the
    /// stored one to detect a change.
    pub digest: u64,
}

/// A point-in-time copy of the tables from which DNS answers are built.
pub(super) struct DnsTables {
    nodes: OrdMap<NodeName, Arc<NodeEntry>>,
    services: OrdMap<ServiceName, Arc<ServiceEntry>>,
}

impl DnsTables {
    pub(super) fn from_catalog(catalog: &Catalog) -> Self {
        Self { nodes: catalog.nodes.clone(), services: catalog.services.clone() }
    }

    /// Returns whether any of the `changes` between `self` and `after` can affect DNS answers.
    pub(super) fn has_dns_visible_change(&self, after: &Self, changes: &Changes) -> bool {
        let differs = |node: &NodeName, id: &ServiceId| {
            self.instance_if_servable(node, id) != after.instance_if_servable(node, id)
        };
        let is_visible = |row: &RowKey| match row {
            RowKey::Service(node, id) => differs(node, id),
            // Look up the check both before and after the command, since it may have been added,
            // deleted or moved to another service.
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

    /// Returns an instance's status and service, or `None` if it is missing or no configuration can
    /// put it into DNS. The status matters for `only_passing` and `fail_open`.
    fn instance_if_servable(
        &self,
        node: &NodeName,
        id: &ServiceId,
    ) -> Option<(HealthStatus, &Arc<Service>)> {
        let service = self.nodes.get(node)?.services.get(id)?;
        let instance =
            self.services.get(&service.name)?.instances.get(&(node.clone(), id.clone()))?;
        let status = instance.status();
        (status != HealthStatus::Critical || instance.can_fail_open()).then_some((status, service))
    }
}

impl Catalog {
    /// Returns the SOA serial of the service discovery domain. Falls back to the revision if no
    /// command has set a serial, as on a client agent.
    #[must_use]
    pub fn dns_serial(&self) -> u32 {
        self.tables.dns_serial.unwrap_or_else(|| low_32_bits(self.tables.applied.0))
    }

    /// Returns the next SOA serial: the time of the current command in Unix seconds if that is
    /// greater than `serial` (RFC 1982), and otherwise `serial + 1`.
    pub(super) fn next_soa_serial(&self, serial: u32) -> u32 {
        let seconds = low_32_bits(self.tables.clock.0 / 1_000);
        if is_newer_serial(seconds, serial) { seconds } else { serial.wrapping_add(1) }
    }
}

pub(super) fn advance_catalog_zone_serial(catalog: &mut Catalog) {
    catalog.tables.dns_serial = Some(catalog.next_soa_serial(catalog.dns_serial()));
}

pub(super) fn store_dns_settings_digest(
    catalog: &mut Catalog,
    revision: Revision,
    digest: u64,
    _: &mut Changes,
) -> Reply {
    catalog.tables.dns_settings = Some(digest);
    advance_catalog_zone_serial(catalog);
    Reply::Done(revision)
}

/// Returns whether `serial` is greater than `other` (RFC 1982 §3.2).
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
            // The serial still advances if the clock jumps backwards.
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
