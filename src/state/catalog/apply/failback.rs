//! Implements `failback = false`: puts a failed primary into maintenance once a standby serves.
//!
//! The decision is part of the command after which DNS first returns the standby, so it depends on
//! no leader. A deregistration counts as a failure, because a crashed container and an agent that
//! leaves at shutdown both deregister their instances.

use std::collections::BTreeSet;
use std::sync::Arc;

use lictor_base::model::health::HealthStatus;
use lictor_base::model::maintenance::{Maintenance, MaintenanceTarget};
use lictor_base::model::name::ServiceName;
use lictor_base::model::number::{Priority, Revision};

use crate::catalog::apply::maintenance;
use crate::catalog::reply::Changes;
use crate::catalog::row::RowKey;
use crate::catalog::state::{Catalog, Instance, Primary};

/// Reviews the services with `failback = false` that a command has changed.
pub(super) fn hold_failed_primaries(
    catalog: &mut Catalog,
    revision: Revision,
    changes: &mut Changes,
) {
    let services = changes.rows.iter().filter_map(|row| match row {
        RowKey::Service(node, id) => {
            let service = catalog.nodes.get(node)?.services.get(id)?;
            (!service.failback.0).then(|| service.name.clone())
        }
        RowKey::ServiceRevision(name) => catalog.primaries.contains_key(name).then(|| name.clone()),
        _ => None,
    });
    for name in services.collect::<BTreeSet<_>>() {
        let ServiceReview { primaries, replaced } = review_service(catalog, &name);
        if catalog.primaries.get(&name) != primaries.as_ref() {
            match primaries {
                Some(primaries) => catalog.primaries.insert(name.clone(), primaries),
                None => catalog.primaries.remove(&name),
            };
            changes.rows.insert(RowKey::Primaries(name.clone()));
        }
        for Primary { node, id, .. } in replaced {
            let target = MaintenanceTarget::Instance(node, id);
            // Do not replace the record of another service that has taken over the ID.
            if catalog.registered_service_of(&target).is_some_and(|other| *other != name) {
                continue;
            }
            let record = Maintenance {
                target,
                instance_of: Some(name.clone()),
                reason: "it failed and a standby took over (failback = false)".to_owned(),
                accessor: None,
                since: catalog.tables.clock,
                until: None,
                is_failover: true,
            };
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
    let healthy = || instances().filter(|it| is_healthy(it));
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
        if instance.is_some_and(|it| it.service.failback.0 || is_healthy(it)) {
            continue;
        }
        if instance.is_none_or(|it| has_failed(it)) && Some(primary.priority) < best {
            replaced.push(primary.clone());
        } else if instance.is_some() || best.is_none() {
            // A standby may still take over.
            primaries.push(primary.clone());
        }
    }
    let is_used = !primaries.is_empty() || instances().any(|it| !it.service.failback.0);
    ServiceReview { primaries: is_used.then(|| primaries.into()), replaced }
}

pub(super) fn is_healthy(instance: &Instance) -> bool {
    instance.status() != HealthStatus::Critical
}

fn has_failed(instance: &Instance) -> bool {
    instance.checks().any(|check| check.status == HealthStatus::Critical && !check.is_maintenance())
}
