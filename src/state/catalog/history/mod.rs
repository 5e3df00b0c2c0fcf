//! Derives the catalog's changes by comparing its successive versions. The history of services, the
//! recent changes, flapping and the log have no other source.
//!
//! The versions share most of their data, so a comparison visits only what has changed. The task
//! that applies commands merely queues them.

mod cause;
mod rows;
mod tags;

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use lictor_base::model::cause::CheckCause;
use lictor_base::model::name::{NodeName, ServiceId, ServiceName};
use lictor_base::model::number::{Priority, Revision};
use lictor_base::model::report::history::{EventKind, EventPosition, InstanceCounts, ServiceEvent};
use lictor_base::model::report::recent_changes::Attribution;

use self::cause::{describe_change, find_cause};
pub use self::rows::RowChange;
pub use self::tags::WithdrawnTags;
use crate::catalog::diff::diff_rows;
use crate::catalog::failover::FailoverRecords;
use crate::catalog::reply::{Changes, InvalidatedSession, Topic};
use crate::catalog::state::{Catalog, Instance, NodeEntry, ServiceEntry};

/// The nodes and services after one command.
#[derive(Clone, Default)]
pub struct CatalogVersion {
    pub at: EventPosition,
    /// Whether no version is missing between the previous one and this one.
    pub is_successor: bool,
    /// Whether the server is still catching up after its start.
    pub is_replayed: bool,
    by: Option<Attribution>,
    restored: Revision,
    pub has_removed_node: bool,
    nodes: OrdMap<NodeName, Arc<NodeEntry>>,
    services: OrdMap<ServiceName, Arc<ServiceEntry>>,
    failovers: FailoverRecords,
    touched_nodes: Vec<NodeName>,
    touched_services: Vec<ServiceName>,
    pub lost_locks: Vec<InvalidatedSession>,
}

#[derive(Default)]
pub struct EventDeriver {
    pub previous: CatalogVersion,
    pub tags: WithdrawnTags,
    tallies: BTreeMap<ServiceName, Tally>,
}

/// What is needed to describe the next change of one service without visiting all its instances.
#[derive(Default)]
struct Tally {
    counts: InstanceCounts,
    /// The number of instances in DNS with each priority other than the default.
    priorities: BTreeMap<Priority, u32>,
    last_served: Option<Priority>,
    /// The sources that ended the maintenance of instances whose checks are being rerun.
    ended_by: BTreeMap<(NodeName, ServiceId), Attribution>,
}

impl CatalogVersion {
    /// Captures a catalog that was loaded or received as a whole.
    #[must_use]
    pub fn from_snapshot(catalog: &Catalog) -> Self {
        let tables = &catalog.tables;
        Self {
            at: EventPosition { time: tables.clock, revision: tables.applied, number: 0 },
            restored: tables.restored,
            has_removed_node: tables.node_extinction == tables.applied,
            nodes: catalog.nodes.clone(),
            services: catalog.services.clone(),
            failovers: catalog.failovers.clone(),
            ..Self::default()
        }
    }

    #[must_use]
    pub fn after_command(catalog: &Catalog, changes: &Changes, by: Option<Attribution>) -> Self {
        let lost_locks = changes.invalidated_sessions.clone();
        let mut version =
            Self { is_successor: true, by, lost_locks, ..Self::from_snapshot(catalog) };
        for topic in &changes.topics {
            match topic {
                Topic::Node(name) => version.touched_nodes.push(name.clone()),
                Topic::Service(name) => version.touched_services.push(name.clone()),
                _ => {}
            }
        }
        version
    }
}

impl EventDeriver {
    /// Returns the events between the previous version and `version`.
    pub fn advance(&mut self, version: &CatalogVersion) -> Vec<ServiceEvent> {
        let before = std::mem::replace(&mut self.previous, version.clone());
        let is_restore = before.restored != version.restored;
        let mut events = Vec::new();
        let touched = (version.is_successor && !is_restore).then_some(&*version.touched_services);
        for (name, old, new) in diff_rows(&before.services, &version.services, touched) {
            let tally = self.tallies.entry(name.clone()).or_default();
            let listed = tally.record_changes(name, [old, new], version, &mut self.tags);
            if new.is_none() {
                self.tallies.remove(name);
            }
            if version.is_successor && !is_restore {
                events.extend(listed);
            } else if !listed.is_empty() {
                let mut event = self.observe(name);
                if version.is_successor {
                    event.action = "a snapshot was restored".into();
                    event.by.clone_from(&version.by);
                }
                events.push(event);
            }
        }
        events
    }

    /// Returns an event that states only the service's current counts.
    #[must_use]
    pub fn observe(&self, service: &ServiceName) -> ServiceEvent {
        ServiceEvent {
            at: EventPosition { number: INSTANCES_LISTED_MAX + 2, ..self.previous.at },
            kind: EventKind::Observed,
            service: Some(service.clone()),
            counts: Some(self.tallies.get(service).map_or_default(|it| it.counts)),
            action: "no server recorded the cause".to_owned(),
            ..ServiceEvent::default()
        }
    }

    pub fn services(&self) -> impl Iterator<Item = &ServiceName> {
        self.tallies.keys()
    }
}

impl Tally {
    fn record_changes(
        &mut self,
        name: &ServiceName,
        entries: [Option<&ServiceEntry>; 2],
        version: &CatalogVersion,
        tags: &mut WithdrawnTags,
    ) -> Vec<ServiceEvent> {
        let [before, after] = entries.map(|it| it.map_or_default(|it| it.instances.clone()));
        let mut events = Vec::new();
        let mut omitted = 0_usize;
        for (key, old, new) in diff_rows(&before, &after, None) {
            self.count(old, -1);
            self.count(new, 1);
            if let Some(old) = old {
                tags.record_change(old, new, version.at.time);
            }
            let ended_by = self.ended_by.remove(key);
            if new.is_some_and(|it| it.checks().any(|check| check.is_ending_maintenance())) {
                // The agent may add its own check before it passes on the request.
                let by =
                    ended_by.clone().filter(|it| !it.is_automatic()).or_else(|| version.by.clone());
                self.ended_by.extend(by.map(|by| (key.clone(), by)));
            }
            let Some(event) = describe_change([old, new], version, ended_by) else {
                continue;
            };
            if events.len() < INSTANCES_LISTED_MAX {
                let node = Some(key.0.clone());
                let id = key.1.to_string();
                let counts = Some(self.counts);
                events.push(ServiceEvent { node, id, counts, ..event });
            } else {
                omitted += 1;
            }
        }
        let counts = Some(self.counts);
        let has_moved = events.iter().any(|it| it.kind != EventKind::Changed);
        if 0 < omitted {
            let action = format!("{omitted} more instances changed at the same time");
            events.push(ServiceEvent { counts, action, ..ServiceEvent::default() });
        }
        let has_default = self.priorities.values().sum::<u32>() < self.counts.in_dns;
        let served = self.priorities.keys().copied().chain(has_default.then(Priority::default));
        if let Some(best) = served.min()
            && let Some(last) =
                self.last_served.replace(best).filter(|last| *last != best && has_moved)
        {
            let action = format!("priority {best} took over from priority {last}");
            let kind = EventKind::Failover;
            events.push(ServiceEvent { kind, counts, action, ..ServiceEvent::default() });
        }
        for (number, event) in events.iter_mut().enumerate() {
            event.at = EventPosition { number, ..version.at };
            event.service = Some(name.clone());
        }
        events
    }

    fn count(&mut self, instance: Option<&Instance>, change: i32) {
        let Some(instance) = instance else { return };
        let add = |count: &mut u32| *count = count.saturating_add_signed(change);
        let eligibility = instance.eligibility();
        let priority = instance.service.priority;
        self.counts.add(eligibility, change);
        match find_cause(instance).0 {
            CheckCause::Starting => add(&mut self.counts.starting),
            cause if cause.is_planned() => add(&mut self.counts.maintenance),
            _ if eligibility.is_in_dns(false, false) && !priority.is_default() => {
                add(self.priorities.entry(priority).or_default());
                self.priorities.retain(|_, count| 0 < *count);
            }
            _ => {}
        }
    }
}

/// If one command changes more instances of a service, the rest are only counted.
const INSTANCES_LISTED_MAX: usize = 20;

#[cfg(test)]
mod tests;

#[cfg(test)]
mod row_tests;
