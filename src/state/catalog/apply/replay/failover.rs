//! Applies the failover rules of version 0.10.0, which stores a hold as a maintenance record, and
//! migrates their data.
//!
//! Version 0.19.0 still applies them to the first service with `failback = false`. The leader
//! proposes the migration as soon as it finds such data.

use std::sync::Arc;

use lictor_base::model::maintenance::{Failback, Maintenance, MaintenanceTarget};
use lictor_base::model::marker::HOLD_REASON;
use lictor_base::model::name::ServiceName;
use lictor_base::model::number::{Priority, Revision};

use crate::catalog::apply::{failover, maintenance};
use crate::catalog::failover::{FailoverRecords, ServingInstance, Takeover};
use crate::catalog::reply::{Changes, Topic};
use crate::catalog::row::RowKey;
use crate::catalog::state::{Catalog, Primary};

impl Catalog {
    #[must_use]
    pub fn needs_failover_migration(&self) -> bool {
        self.failovers.is_empty()
            && (!self.primaries.is_empty() || self.maintenance.values().any(|it| it.is_failover))
    }

    pub(in crate::catalog) fn convert_old_failovers(&self) -> FailoverRecords {
        let mut records = FailoverRecords::new();
        for (name, primaries) in &self.primaries {
            let serving = primaries.iter().cloned().map(|Primary { node, id, priority }| {
                ((node, id), ServingInstance::new(priority, Failback(false)))
            });
            Arc::make_mut(records.entry(name.clone()).or_default()).serving.extend(serving);
        }
        for hold in self.maintenance.values().filter(|it| it.is_failover) {
            if let (MaintenanceTarget::Instance(node, id), Some(name)) =
                (&hold.target, hold.service())
            {
                let record = Arc::make_mut(records.entry(name.clone()).or_default());
                record.replaced.insert((node.clone(), id.clone()), hold.since);
                record.decided_at = record.decided_at.max(Some(hold.since));
            }
        }
        let with_takeover = records.into_iter().map(|(name, mut record)| {
            let unheld =
                self.instances_by_key(&name).filter(|(key, _)| !record.replaced.contains_key(key));
            let registered = unheld.map(|(_, it)| (it.has_failed(), it.service.priority));
            let best =
                record.serving.values().map(|it| (false, it.priority)).chain(registered).min();
            let takeover = best
                .zip(record.decided_at)
                .map(|((_, priority), since)| Takeover { priority, since });
            Arc::make_mut(&mut record).takeover = takeover;
            (name, record)
        });
        with_takeover.collect()
    }
}

pub(in crate::catalog::apply) fn migrate_failovers(
    catalog: &mut Catalog,
    revision: Revision,
    changes: &mut Changes,
) {
    if !catalog.needs_failover_migration() {
        return;
    }
    let records = catalog.convert_old_failovers();
    changes
        .rows
        .extend(std::mem::take(&mut catalog.primaries).keys().cloned().map(RowKey::Primaries));
    for hold in catalog.maintenance.clone().values().filter(|it| it.is_failover) {
        // Another reason shows that maintenance was started during the hold.
        if hold.reason == HOLD_REASON {
            catalog.maintenance.remove(&hold.target);
        } else {
            catalog.put_maintenance(Arc::new(Maintenance {
                is_failover: false,
                ..Maintenance::clone(hold)
            }));
        }
        changes.rows.insert(RowKey::Maintenance(hold.target.clone()));
    }
    for (name, record) in records {
        failover::store(catalog, revision, &name, Some(Arc::unwrap_or_clone(record)), changes);
    }
}

pub(in crate::catalog::apply) fn hold_failed_primaries(
    catalog: &mut Catalog,
    revision: Revision,
    name: &ServiceName,
    changes: &mut Changes,
) {
    let ServiceReview { primaries, replaced } = review_service(catalog, name);
    if catalog.primaries.get(name) != primaries.as_ref() {
        match primaries {
            Some(primaries) => catalog.primaries.insert(name.clone(), primaries),
            None => catalog.primaries.remove(name),
        };
        changes.rows.insert(RowKey::Primaries(name.clone()));
        changes.topics.insert(Topic::Maintenance);
    }
    for Primary { node, id, .. } in replaced {
        let record = Maintenance::for_hold((node, id), name, catalog.tables.clock);
        // Do not replace the record of another service that has taken over the ID.
        if catalog.registered_service_of(&record.target).is_none_or(|other| other == name) {
            maintenance::store(catalog, revision, record, changes);
        }
    }
}

struct ServiceReview {
    /// `None` if the service needs no further reviews.
    primaries: Option<Arc<[Primary]>>,
    /// The failed primaries that a standby has replaced.
    replaced: Vec<Primary>,
}

fn review_service(catalog: &Catalog, name: &ServiceName) -> ServiceReview {
    let instances = || catalog.services.get(name).into_iter().flat_map(|it| it.instances.values());
    let healthy = || instances().filter(|it| it.is_healthy());
    let best: Option<Priority> = healthy().map(|it| it.service.priority).min();
    let serving =
        healthy().filter(|it| !it.service.failback.0 && Some(it.service.priority) == best);
    let mut primaries: Vec<_> = serving
        .map(|it| Primary {
            node: it.node.name.clone(),
            id: it.service.id.clone(),
            priority: it.service.priority,
        })
        .collect();
    let mut replaced = Vec::new();
    for primary in catalog.primaries.get(name).into_iter().flat_map(|it| it.iter()) {
        let instance =
            catalog.instance(&primary.node, &primary.id).filter(|it| it.service.name == *name);
        if instance.is_some_and(|it| it.service.failback.0 || it.is_healthy()) {
            continue;
        }
        if instance.is_none_or(|it| it.has_failed()) && Some(primary.priority) < best {
            replaced.push(primary.clone());
        } else if instance.is_some() || best.is_none() {
            // A standby may still take over.
            primaries.push(primary.clone());
        }
    }
    let is_used = !primaries.is_empty() || instances().any(|it| !it.service.failback.0);
    ServiceReview { primaries: is_used.then(|| primaries.into()), replaced }
}
