//! Tracks which secondaries still need a NOTIFY, without visiting the zones that did not change.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use lictor_base::model::dns_config::DnsConfig;

#[derive(Default)]
pub(super) struct NotifySchedule {
    /// By zone.
    targets: BTreeMap<String, Vec<NotifyTarget>>,
    /// The catalog's domains. Nothing reports a change of their serial, so every round checks them.
    domains: Vec<String>,
    /// Zones that changed, or that a secondary has not confirmed.
    pub(super) pending: BTreeSet<String>,
    /// The last serial that a secondary confirmed, by zone and secondary.
    confirmed: BTreeMap<(String, SocketAddr), u32>,
}

/// A secondary of a zone.
#[derive(Clone)]
pub(super) struct NotifyTarget {
    pub(super) secondary: SocketAddr,
    /// The name of the key that signs its NOTIFY.
    pub(super) key: Option<String>,
}

impl NotifySchedule {
    /// Reads the secondaries of a configuration, and marks all their zones as pending.
    pub(super) fn configure(&mut self, config: &DnsConfig) {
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

    /// Returns zone, serial and secondary for each NOTIFY that is due. `serial_of` is `None` for a zone that is not served.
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

    pub(super) fn confirm(&mut self, zone: String, secondary: SocketAddr, serial: u32) {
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
        schedule.configure(&config);
        // Returns the number of zones that were visited, and of messages that were due.
        let round = |schedule: &mut NotifySchedule, serial, is_confirmed| {
            let mut visited = 0;
            let due = schedule.due_notifications(|_| {
                visited += 1;
                Some(serial)
            });
            for (zone, serial, target) in due.iter().filter(|_| is_confirmed) {
                schedule.confirm(zone.clone(), target.secondary, *serial);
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
