//! Defines what the cluster stores about each service that uses `failback = false`: which instances
//! serve, and which priority has taken over. `apply/failover` makes the decisions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;
use lictor_base::model::check::Check;
use lictor_base::model::failover::{FailoverReport, FailoverRole, ReportedInstance};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::{FAILOVER_RETENTION, PRIMARY_FAILURE_TIME, PRIMARY_RETURN_TIME};
use lictor_base::model::maintenance::{Failback, Maintenance, MaintenanceTarget};
use lictor_base::model::marker::{
    AWAITED_PRIMARY_PREFIX, FAILOVER_NOTES_SUFFIX, HOLD_REASON, OUTRANKED_REASON,
};
use lictor_base::model::name::{NodeName, ServiceId, ServiceName};
use lictor_base::model::number::Priority;
use lictor_base::model::service::Service;
use lictor_base::model::time::Now;
use serde::{Deserialize, Serialize};

use crate::catalog::state::{Catalog, Instance};

pub type FailoverRecords = OrdMap<ServiceName, Arc<FailoverRecord>>;

pub(in crate::catalog) type InstanceKey = (NodeName, ServiceId);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailoverRecord {
    /// The instances that DNS names. One that fails, or is in maintenance, stays until it is
    /// replaced.
    pub(in crate::catalog) serving: BTreeMap<InstanceKey, ServingInstance>,
    /// Holds every other instance with `failback = false` and a better priority, whatever its name.
    pub(in crate::catalog) takeover: Option<Takeover>,
    /// The replaced primaries. They stay held even if they register with other settings.
    pub(in crate::catalog) replaced: BTreeMap<InstanceKey, Now>,
    /// The instances that an operator has released since the last failover.
    pub(in crate::catalog) released: BTreeSet<InstanceKey>,
    pub(in crate::catalog) grace: Option<Grace>,
    /// The time of the last failover or release. A restore keeps the record with the later one.
    pub(in crate::catalog) decided_at: Option<Now>,
    /// Since when the service has had no instance.
    pub(in crate::catalog) unused_since: Option<Now>,
    /// Whether a restore or a recovery may have undone a failover.
    pub is_unconfirmed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::catalog) struct ServingInstance {
    pub priority: Priority,
    pub failback: Failback,
    /// Set while the instance starts during or after maintenance. Until then, a standby serves
    /// without replacing it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub startup_deadline: Option<Now>,
}

impl ServingInstance {
    pub(in crate::catalog) fn new(priority: Priority, failback: Failback) -> Self {
        Self { priority, failback, startup_deadline: None }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::catalog) struct Takeover {
    pub priority: Priority,
    pub since: Now,
}

/// The reason why a standby does not take over at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::catalog) enum Grace {
    /// All instances are down. The wait begins when a standby returns.
    Outage,
    /// A primary is about to fail only because it is being renamed. Old logs also use this for a
    /// primary that is starting.
    Startup { until: Now },
    /// Instances with a worse priority than that of the failed primary stay out of DNS.
    Waiting { until: Now, priority: Priority },
    /// Like `Waiting`, after the primary's agent has left on a signal. Only the leader ends this,
    /// because the whole site may be shutting down, and the standby's stored health then means nothing.
    Departed { since: Now, priority: Priority },
}

impl Grace {
    /// Returns the end of a grace that is still running. Setting the clock back ends it too.
    pub(in crate::catalog) fn running_until(self, now: Now) -> Option<Now> {
        let (Self::Startup { until } | Self::Waiting { until, .. }) = self else { return None };
        (now < until && until.since(now) <= 2 * PRIMARY_RETURN_TIME).then_some(until)
    }
}

impl FailoverRecord {
    /// Returns whether time alone can change the record.
    #[must_use]
    pub fn has_deadline(&self) -> bool {
        self.unused_since.is_some()
            || matches!(self.grace, Some(Grace::Waiting { .. }))
            || self.startup_deadline().is_some()
    }

    pub(in crate::catalog) fn startup_deadline(&self) -> Option<Now> {
        self.serving.values().filter_map(|it| it.startup_deadline).min()
    }

    /// Returns whether the leader must propose `FailoverAction::Review`.
    #[must_use]
    pub fn is_review_due(&self, now: Now) -> bool {
        self.is_expired(now)
            || self.startup_deadline().is_some_and(|deadline| deadline <= now)
            || matches!(self.grace, Some(it @ Grace::Waiting { .. }) if it.running_until(now).is_none())
    }

    /// Starts the grace of a serving instance. An agent that keeps restarting does not extend a wait.
    pub(in crate::catalog) fn await_startup(&mut self, key: &InstanceKey, now: Now) {
        if self.serving.contains_key(key)
            && matches!(self.grace, None | Some(Grace::Startup { .. }))
        {
            self.grace = Some(Grace::Startup { until: now.after(PRIMARY_RETURN_TIME) });
        }
    }

    /// Starts the wait for a primary on `node`. A standby that serves during maintenance keeps serving.
    pub(in crate::catalog) fn await_return(&mut self, node: &NodeName, since: Now) {
        if self.serving.iter().any(|(key, it)| key.0 == *node && !it.failback.0)
            && matches!(self.grace, None | Some(Grace::Startup { .. }))
        {
            let priority = self.serving.values().map(|it| it.priority).max();
            self.grace = priority.map(|priority| Grace::Departed { since, priority });
        }
    }

    pub(in crate::catalog) fn is_expired(&self, now: Now) -> bool {
        self.unused_since.is_some_and(|since| FAILOVER_RETENTION <= now.since(since))
    }

    pub(in crate::catalog) fn held_since(
        &self,
        key: &InstanceKey,
        service: &Service,
    ) -> Option<Now> {
        let takeover = self.takeover.filter(|takeover| {
            !service.failback.0
                && service.priority < takeover.priority
                && !self.released.contains(key)
                && !self.serving.contains_key(key)
        });
        self.replaced.get(key).copied().or(takeover.map(|it| it.since))
    }

    fn waits_until(&self, service: &Service) -> Option<Now> {
        let (until, priority) = match self.grace? {
            Grace::Waiting { until, priority } => (until, priority),
            Grace::Departed { since, priority } => (since.after(PRIMARY_FAILURE_TIME), priority),
            Grace::Outage | Grace::Startup { .. } => return None,
        };
        (priority < service.priority).then_some(until)
    }
}

impl Catalog {
    /// Returns the records. Before the migration, they are derived from the data of the old rules.
    #[must_use]
    pub fn failover_records(&self) -> FailoverRecords {
        if self.failovers.is_empty() {
            self.convert_old_failovers()
        } else {
            self.failovers.clone()
        }
    }

    /// Prepares another cluster's backup for a restore. Its failovers then never count as newer than
    /// those of this cluster, neither in that restore nor in one that undoes it.
    pub fn forget_failover_times(&mut self) {
        for (name, mut record) in self.failovers.clone() {
            Arc::make_mut(&mut record).decided_at = None;
            self.failovers.insert(name, record);
        }
    }

    /// Returns the cluster's maintenance records, and then each hold in the form of one.
    pub fn maintenance_and_holds(&self) -> impl Iterator<Item = Maintenance> {
        let holds = self.failovers.iter().flat_map(|(name, record)| {
            let holds = self.list_holds(name, record).into_iter();
            holds.map(|(key, since)| Maintenance::for_hold(key, name, since))
        });
        self.maintenance.values().map(|it| Maintenance::clone(it)).chain(holds)
    }

    /// Returns the nodes whose failure could cause a permanent failover.
    #[must_use]
    pub fn nodes_with_primaries(&self) -> BTreeSet<&NodeName> {
        let nodes = self.failovers.iter().flat_map(|(name, record)| {
            let services = || self.instances_by_key(name).map(|(_, it)| &it.service);
            let worst = services().map(|it| it.priority).max();
            let is_permanent = services().any(|it| !it.failback.0 && Some(it.priority) < worst);
            record.serving.iter().filter(move |(_, it)| is_permanent && Some(it.priority) < worst)
        });
        nodes.map(|((node, _), _)| node).collect()
    }

    /// Returns the services that wait for `FailoverAction::TakeOver`, each with the start of the wait
    /// and the node that has left.
    pub fn departed_primaries(&self) -> impl Iterator<Item = (&ServiceName, Now, &NodeName)> {
        self.failovers.iter().filter_map(|(name, record)| {
            let Grace::Departed { since, .. } = record.grace? else { return None };
            let (node, _) =
                record.serving.keys().min_by_key(|(node, id)| self.instance(node, id).is_some())?;
            Some((name, since, node))
        })
    }

    /// Returns the other nodes with an agent whose instances could take over from those on `node`.
    #[must_use]
    pub fn standby_nodes(&self, node: &NodeName) -> BTreeSet<NodeName> {
        let served =
            self.failovers.iter().filter(|(_, it)| it.serving.keys().any(|key| key.0 == *node));
        let standbys = served.flat_map(|(name, record)| {
            self.instances_by_key(name).filter(|(key, it)| {
                key.0 != *node
                    && self.is_available(it)
                    && record.held_since(key, &it.service).is_none()
                    && it.checks().any(|it| it.is_live_agent())
            })
        });
        standbys.map(|(key, _)| key.0.clone()).collect()
    }

    /// Returns whether `target` has a failover hold. The instance need not be registered.
    #[must_use]
    pub fn is_held(&self, target: &MaintenanceTarget) -> bool {
        self.service_holding(target).is_some()
            || self.maintenance(target).is_some_and(|it| it.is_failover)
    }

    /// Returns whether `target` has the last hold of a service without instances.
    #[must_use]
    pub fn is_last_hold_of_unused_service(&self, target: &MaintenanceTarget) -> bool {
        self.service_holding(target).is_some_and(|name| {
            !self.services.contains_key(name)
                && self.failovers.get(name).is_some_and(|it| it.replaced.len() == 1)
        })
    }

    #[must_use]
    pub fn build_failover_report(
        &self,
        name: &ServiceName,
        record: &FailoverRecord,
    ) -> FailoverReport {
        let healthy = self.instances_by_key(name).filter(|(_, it)| it.is_healthy());
        let best = healthy.map(|(_, it)| it.service.priority).min();
        // A primary whose agent has left is not registered, but a script may ask about it.
        let awaited = record.serving.keys().filter(|_| self.services.contains_key(name));
        let mut roles: BTreeMap<_, _> = (awaited.map(|key| (key, (None, FailoverRole::Failing))))
            .chain(record.replaced.keys().map(|key| (key, (None, FailoverRole::Held))))
            .collect();
        for (key, instance) in self.instances_by_key(name) {
            let priority = Some(instance.service.priority);
            let role = match () {
                () if instance.is_healthy() && priority == best => FailoverRole::Serving,
                () if instance.is_healthy() => FailoverRole::Standby,
                () if record.held_since(key, &instance.service).is_some() => FailoverRole::Held,
                () if instance.has_failed() => FailoverRole::Failing,
                () if self.is_available(instance) => FailoverRole::Waiting,
                () => FailoverRole::Maintenance,
            };
            roles.insert(key, (priority, role));
        }
        let instances = roles.into_iter().map(|((node, id), (priority, role))| ReportedInstance {
            node: node.clone(),
            service_id: id.clone(),
            priority,
            role,
        });
        let mut instances: Vec<_> = instances.collect();
        instances.sort_by_key(|it| it.priority);
        let mut serving =
            instances.iter().filter(|it| it.role == FailoverRole::Serving).map(|it| &it.node);
        let successor = serving.next().cloned().filter(|node| {
            record.takeover.is_some()
                && serving.chain(record.serving.keys().map(|it| &it.0)).all(|it| it == node)
        });
        let name = self.services.get(name).map_or(name.folded(), |it| it.name.as_str());
        FailoverReport {
            service_name: name.to_owned(),
            successor,
            unconfirmed: record.is_unconfirmed,
            instances,
        }
    }

    /// Returns the service of a primary that is neither registered nor replaced.
    #[must_use]
    pub fn service_awaiting(&self, target: &MaintenanceTarget) -> Option<&ServiceName> {
        let MaintenanceTarget::Instance(node, id) = target else { return None };
        if self.is_registered(target) {
            return None;
        }
        let key = (node.clone(), id.clone());
        self.failovers.iter().find(|(_, it)| it.serving.contains_key(&key)).map(|(name, _)| name)
    }

    /// Returns the service that holds `target`. The instance need not be registered.
    pub(in crate::catalog) fn service_holding(
        &self,
        target: &MaintenanceTarget,
    ) -> Option<&ServiceName> {
        let MaintenanceTarget::Instance(node, id) = target else { return None };
        let key = (node.clone(), id.clone());
        let registered = self.instance(node, id).map(|it| &it.service).filter(|service| {
            self.failovers
                .get(&service.name)
                .is_some_and(|it| it.held_since(&key, service).is_some())
        });
        registered.map(|it| &it.name).or_else(|| {
            self.failovers
                .iter()
                .find(|(_, it)| it.replaced.contains_key(&key))
                .map(|(name, _)| name)
        })
    }

    /// Returns the reason why the service's record keeps an instance out of DNS, if it does.
    pub(in crate::catalog) fn describe_failover_exclusion(
        &self,
        node: &NodeName,
        id: &ServiceId,
    ) -> Option<String> {
        let service = self.nodes.get(node)?.services.get(id)?;
        let record = self.failovers.get(&service.name)?;
        let key = (node.clone(), id.clone());
        Some(if record.replaced.contains_key(&key) {
            HOLD_REASON.to_owned()
        } else if record.held_since(&key, service).is_some() {
            OUTRANKED_REASON.to_owned()
        } else {
            format!(
                "{AWAITED_PRIMARY_PREFIX}{} {FAILOVER_NOTES_SUFFIX}",
                record.waits_until(service)?
            )
        })
    }

    pub(in crate::catalog) fn list_holds(
        &self,
        name: &ServiceName,
        record: &FailoverRecord,
    ) -> BTreeMap<InstanceKey, Now> {
        let registered = (self.instances_by_key(name))
            .filter_map(|(key, it)| Some((key.clone(), record.held_since(key, &it.service)?)));
        registered.chain(record.replaced.clone()).collect()
    }

    /// Returns whether the instance would be healthy if its service had no failover record.
    pub(in crate::catalog) fn is_available(&self, instance: &Instance) -> bool {
        let mut critical = instance.checks().filter(|it| it.status == HealthStatus::Critical);
        critical.all(|check| check.is_cluster_maintenance() && check.service.is_some())
            && self
                .maintenance_applying_to(&instance.node.name, Some(&instance.service.id))
                .is_none()
    }

    pub(in crate::catalog) fn instances_by_key<'a>(
        &'a self,
        name: &ServiceName,
    ) -> impl Iterator<Item = (&'a InstanceKey, &'a Arc<Instance>)> + use<'a> {
        self.services.get(name).into_iter().flat_map(|entry| &entry.instances)
    }
}

impl Instance {
    pub(in crate::catalog) fn is_healthy(&self) -> bool {
        self.status() != HealthStatus::Critical
    }

    /// Returns whether a check other than maintenance is critical.
    pub(in crate::catalog) fn has_failed(&self) -> bool {
        self.failed_checks().next().is_some()
    }

    /// Returns the latest end of a grace, if the instance has failed and every failed check has one.
    pub(in crate::catalog) fn grace_end(&self) -> Option<Now> {
        self.failed_checks().try_fold(None, |end, it| Some(Some(it.grace_end?).max(end)))?
    }

    fn failed_checks(&self) -> impl Iterator<Item = &Arc<Check>> {
        self.checks()
            .filter(|it| it.status == HealthStatus::Critical && !it.counts_as_maintenance())
    }
}
