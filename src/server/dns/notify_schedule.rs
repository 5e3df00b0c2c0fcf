//! Tracks which secondary DNS servers still need a NOTIFY message (RFC 1996). Zones that did not
//! change are not examined.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use lictor_base::model::config::dns::DnsConfig;

#[derive(Default)]
pub(super) struct NotifySchedule {
    /// The secondaries to notify, keyed by zone.
    targets: BTreeMap<String, Vec<NotifyTarget>>,
    /// The DNS domains served from the catalog, such as `consul`. Unlike other zones, they are not
    /// marked as pending when their SOA serial changes, so `due_notifications` checks them on every
    /// call.
    domains: Vec<String>,
    /// Zones that have changed, or whose serial a secondary has not confirmed yet.
    pub(super) pending: BTreeSet<String>,
    /// The last SOA serial whose NOTIFY was acknowledged, keyed by zone and secondary DNS server.
    confirmed: BTreeMap<(String, SocketAddr), u32>,
}

/// A secondary server to notify of changes to a zone.
#[derive(Clone)]
pub(super) struct NotifyTarget {
    pub(super) secondary: SocketAddr,
    /// The name of the TSIG key that signs the NOTIFY.
    pub(super) key: Option<String>,
}

impl NotifySchedule {
    /// Loads the secondaries from the configuration and marks all their zones as pending.
    pub(super) fn load_secondaries_from_config(&mut self, config: &DnsConfig) {
        let signed = config.primary.keys.iter().flat_map(|(name, key)| {
            key.notify.iter().map(move |address| (address, &key.transfer, Some(name)))
        });
        let unsigned =
            config.primary.secondaries.iter().map(|(address, zones)| (address, zones, None));
        self.targets.clear();
        for (&secondary, zones, key) in signed.chain(unsigned) {
            for zone in zones {
                self.targets
                    .entry(zone.clone())
                    .or_default()
                    .push(NotifyTarget { secondary, key: key.cloned() });
            }
        }
        let domains = config.alt_domain.iter().chain([&config.domain]);
        self.domains = domains.map(|domain| format!("{}.", domain.to_ascii_lowercase())).collect();
        self.pending = self.targets.keys().cloned().collect();
    }

    /// Returns the zone, serial and secondary for each NOTIFY that is due. `serial_of` returns
    /// `None` for a zone that is not served.
    pub(super) fn due_notifications(
        &mut self,
        mut serial_of: impl FnMut(&str) -> Option<u32>,
    ) -> Vec<(String, u32, NotifyTarget)> {
        let mut due = Vec::new();
        self.pending.extend(self.domains.iter().cloned());
        self.pending.retain(|zone| {
            let Some(targets) = self.targets.get(zone) else { return false };
            let Some(serial) = serial_of(zone) else { return false };
            let is_behind = |target: &&NotifyTarget| {
                self.confirmed.get(&(zone.clone(), target.secondary)) != Some(&serial)
            };
            let count_before = due.len();
            due.extend(
                targets
                    .iter()
                    .filter(is_behind)
                    .map(|target| (zone.clone(), serial, target.clone())),
            );
            count_before < due.len()
        });
        due
    }

    pub(super) fn record_confirmed_serial(
        &mut self,
        zone: String,
        secondary: SocketAddr,
        serial: u32,
    ) {
        self.confirmed.insert((zone, secondary), serial);
    }
}

#[cfg(test)]
mod tests {
    use lictor_base::model::name::{Datacenter, NodeName};

    use super::*;

    #[test]
    fn round_visits_only_domain_and_unconfirmed_zones() {
        let secondary = SocketAddr::from(([192, 0, 2, 53], 53));
        let mut config =
            DnsConfig::new(Datacenter::new("dc1").unwrap(), NodeName::new("n1").unwrap());
        let zones = (0..1_000).map(|number| format!("z{number}.")).chain(["consul.".to_owned()]);
        config.primary.secondaries.insert(secondary, zones.collect());
        let mut schedule = NotifySchedule::default();
        schedule.load_secondaries_from_config(&config);
        // Runs one round and returns the number of zones visited and the number of messages due.
        let round = |schedule: &mut NotifySchedule, serial, is_confirmed| {
            let mut visited = 0;
            let due = schedule.due_notifications(|_| {
                visited += 1;
                Some(serial)
            });
            if is_confirmed {
                for (zone, serial, target) in &due {
                    schedule.record_confirmed_serial(zone.clone(), target.secondary, *serial);
                }
            }
            (visited, due.len())
        };
        assert_eq!(round(&mut schedule, 1, true), (1_001, 1_001));
        assert_eq!(round(&mut schedule, 1, true), (1_001, 0));
        assert_eq!(round(&mut schedule, 1, true), (1, 0));
        schedule.pending.insert("z7.".to_owned());
        assert_eq!(round(&mut schedule, 2, false), (2, 2));
        assert_eq!(round(&mut schedule, 2, true), (2, 2));
        assert_eq!(round(&mut schedule, 2, true), (2, 0));
        assert_eq!(round(&mut schedule, 2, true), (1, 0));
    }
}
