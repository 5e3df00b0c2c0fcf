//! Decides what to write and to report for one cluster, from its events and the catalog.
//!
//! This state machine does no I/O and has no clock. It plans nothing until every resource has been
//! listed completely, so no failure can make an instance look deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::{KUBERNETES_OBJECTS_MAX, PROBLEMS_REPORTED_MAX};
use lictor_base::model::name::{ServiceId, ServiceName};
use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::model::service::Service;
use lictor_base::model::time::Now;
use lictor_config::KubernetesConfig;
use lictor_state::catalog::diff::diff_maps;
use lictor_state::catalog::state::NodeEntry;

use crate::kubernetes::client::KubeError;
use crate::kubernetes::inventory::Inventory;
use crate::kubernetes::mapping::{
    ID_SEPARATOR, MappedService, NameCheck, map_service, service_key_of,
};
use crate::kubernetes::objects::{KubeObject, Resource};
use crate::kubernetes::plan::{SyncPlan, find_recorded_version, stored_instances};
use crate::kubernetes::targets::Readiness;

pub(super) enum ClusterEvent {
    /// A list begins at this resource version. Later changes can arrive before its pages.
    ListStarted(Resource, u64),
    Listed(Vec<KubeObject>),
    ListEnded(Resource),
    Changed(KubeObject),
    Deleted(KubeObject),
    /// A resource version has decreased, so etcd was restored or the cluster was rebuilt.
    Restored,
    Outcome(Activity, Result<(), KubeError>),
}

/// The things that fail and recover independently.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Activity {
    Probe,
    Page(Resource),
    List(Resource),
    Watch(Resource),
    Storing,
}

pub(super) struct SyncMachine<'a> {
    config: &'a KubernetesConfig,
    inventory: Inventory,
    /// For each list in progress, the objects that it or a later change has covered.
    listing: BTreeMap<Resource, BTreeSet<String>>,
    listed: BTreeSet<Resource>,
    failures: BTreeMap<Activity, Failure>,
    /// The Services that are invalid or empty, by key.
    faulty: BTreeMap<String, FaultyService>,
    /// The node at the last audit. `None` requests a comparison of all Services.
    audited: Option<NodeEntry>,
    /// The Services with writes since then. Another writer may have reverted those, which would leave
    /// no difference to `audited`.
    written: BTreeSet<String>,
    audit_at: Now,
    restore: RestoreState,
    /// The names of the instances in `RestoreState::Grace`.
    retained_names: BTreeSet<ServiceName>,
    /// When the inventory was last complete, or else the start.
    complete_at: Now,
}

struct Failure {
    error: KubeError,
    since: Now,
    is_repeated: bool,
}

struct FaultyService {
    name: Option<ServiceName>,
    /// `None` if the Service only lacks addresses, or all of its pods are terminating.
    error: Option<String>,
    /// Outlasts a rollout that first deletes all pods.
    last_valid: Option<Arc<Service>>,
    /// Whether the error keeps some healthy addresses out of the catalog.
    is_incomplete: bool,
    since: Now,
}

enum RestoreState {
    /// The first lists of a term are compared with the versions in the catalog.
    Unknown,
    Detected,
    /// These instances are missing from the restored cluster, and stay until that time.
    Grace(BTreeSet<ServiceId>, Now),
    None,
}

impl<'a> SyncMachine<'a> {
    pub(super) fn new(config: &'a KubernetesConfig) -> Self {
        let (inventory, listing, listed, failures, faulty, audit_at) = Default::default();
        let audited = None;
        let restore = RestoreState::Unknown;
        Self {
            config,
            inventory,
            listing,
            listed,
            failures,
            faulty,
            audited,
            written: BTreeSet::new(),
            audit_at,
            restore,
            retained_names: BTreeSet::new(),
            complete_at: audit_at,
        }
    }

    /// Returns `false` if the caller must drop all further events, and list everything again.
    pub(super) fn handle(&mut self, event: ClusterEvent, now: Now) -> bool {
        match event {
            ClusterEvent::ListStarted(resource, version) => {
                self.inventory.version = self.inventory.version.max(version);
                self.listing.insert(resource, BTreeSet::new());
            }
            ClusterEvent::Listed(objects) => {
                for object in objects {
                    if self.cover(&object) {
                        self.inventory.insert(object);
                    }
                }
            }
            ClusterEvent::ListEnded(resource) => {
                if let Some(covered) = self.listing.remove(&resource) {
                    self.inventory.retain(resource, &covered);
                    self.listed.insert(resource);
                }
            }
            ClusterEvent::Changed(object) => {
                self.cover(&object);
                self.inventory.insert(object);
            }
            ClusterEvent::Deleted(object) => {
                self.cover(&object);
                let (resource, key) = object.key();
                self.inventory.remove(resource, key);
            }
            ClusterEvent::Restored => {
                self.restore = RestoreState::Detected;
                return self.start_over();
            }
            ClusterEvent::Outcome(activity, Err(error)) => {
                self.record_failure(activity, error, now);
            }
            ClusterEvent::Outcome(activity, Ok(())) => {
                // After an outage, a restored etcd may already have passed its old version.
                let failure = self.failures.remove(&activity);
                if activity == Activity::Probe
                    && self.is_complete()
                    && failure.is_some_and(|it| it.is_repeated && it.error.is_outage())
                {
                    return self.start_over();
                }
            }
        }
        if KUBERNETES_OBJECTS_MAX < self.inventory.object_count() {
            let error = KubeError::Response(format!(
                "more than {KUBERNETES_OBJECTS_MAX} objects and endpoints"
            ));
            self.record_failure(Activity::Storing, error, now);
            return self.start_over();
        }
        if self.is_complete() {
            self.failures.remove(&Activity::Storing);
        }
        true
    }

    /// Returns whether a list in progress had not yet covered the object.
    fn cover(&mut self, object: &KubeObject) -> bool {
        let version = object.metadata().resource_version.parse().unwrap_or(0);
        self.inventory.version = self.inventory.version.max(version);
        let (resource, key) = object.key();
        self.listing.get_mut(&resource).is_some_and(|covered| covered.insert(key))
    }

    fn start_over(&mut self) -> bool {
        (self.inventory, self.listing, self.listed, self.audited) = Default::default();
        false
    }

    fn record_failure(&mut self, activity: Activity, error: KubeError, now: Now) {
        let earlier = self.failures.get(&activity);
        let since = earlier.filter(|it| it.error.is_outage()).map_or(now, |it| it.since);
        self.failures.insert(activity, Failure { error, since, is_repeated: earlier.is_some() });
    }

    pub(super) fn is_complete(&self) -> bool {
        self.listed.len() == Resource::ALL.len()
    }

    pub(super) fn is_synced(&self) -> bool {
        self.is_complete() && self.failures.is_empty()
    }

    /// Returns what has been failing for `unreachable_timeout`, unless this server is at fault.
    pub(super) fn find_expired_failure(&self, now: Now) -> Option<Activity> {
        let timeout = self.config.unreachable_timeout?;
        let is_expired =
            |it: &Failure| it.error.is_outage() && it.is_repeated && timeout <= now.since(it.since);
        self.failures.iter().find(|(_, it)| is_expired(it)).map(|(activity, _)| *activity)
    }

    /// Makes the next plan compare all Services, as is necessary after a failed write.
    pub(super) fn request_audit(&mut self) {
        self.audited = None;
    }

    /// Returns the writes that bring `node` in line with the cluster.
    pub(super) fn plan(
        &mut self,
        node: &NodeEntry,
        authorize: NameCheck<'_>,
        now: Now,
    ) -> SyncPlan {
        let mut plan = SyncPlan::default();
        let mut confirmed = BTreeSet::new();
        if !self.is_complete() {
            return plan;
        }
        self.complete_at = now;
        for key in self.take_services_to_compare(node, now) {
            let earlier = self.faulty.remove(&key);
            let last_valid = stored_instances(node, &key)
                .next()
                .cloned()
                .or_else(|| earlier.as_ref()?.last_valid.clone());
            let mut mapped =
                map_service(self.config, &self.inventory, &key, last_valid.as_deref(), authorize);
            // The token may not rename an instance of a name that it has lost. Such an instance is
            // removed now, and the next audit registers it again.
            mapped.instances.retain(|id, (_, new)| {
                let names = node.services.get(id).zip(new.as_ref());
                names.is_none_or(|(old, new)| old.name == new.name || authorize(&old.name).is_ok())
            });
            let earlier_writes = plan.write_count();
            plan.add_service(node, &key, &mapped, self.inventory.version);
            self.written.extend((earlier_writes < plan.write_count()).then(|| key.clone()));
            let MappedService { instances, name, error } = mapped;
            let mut healthy =
                instances.iter().filter(|(_, it)| it.0.to_status() == HealthStatus::Passing);
            confirmed.extend(healthy.clone().next().map(|_| key.clone()));
            if error.is_some()
                || (name.is_some() && instances.values().all(|it| it.0 == Readiness::Terminating))
            {
                let is_incomplete =
                    healthy.any(|(id, it)| it.1.is_none() && !node.services.contains_key(id));
                let since = earlier.map_or(now, |it| it.since);
                self.faulty
                    .insert(key, FaultyService { name, error, last_valid, is_incomplete, since });
            }
        }
        self.retain_after_restore(node, &mut plan.obsolete, &confirmed, now);
        plan
    }

    /// An audit looks for the changes that cause no event: a restored snapshot, another writer on
    /// the node, and new permissions of the ACL token.
    pub(super) fn take_services_to_compare(
        &mut self,
        node: &NodeEntry,
        now: Now,
    ) -> BTreeSet<String> {
        let mut keys = self.inventory.take_changed();
        if self.audited.is_none() || self.audit_at <= now {
            self.audit_at = now.after(AUDIT_INTERVAL);
            keys.extend(self.faulty.keys().cloned());
            keys.append(&mut self.written);
            let stored = if let Some(before) = self.audited.replace(node.clone()) {
                find_changed_instances(&before, node)
            } else {
                keys.extend(self.inventory.services.keys().cloned());
                node.services.keys().cloned().collect()
            };
            keys.extend(stored.iter().filter_map(service_key_of).map(str::to_owned));
        }
        if let RestoreState::Grace(retained, _) = &self.restore {
            keys.extend(retained.iter().filter_map(service_key_of).map(str::to_owned));
        }
        keys
    }

    /// Takes the instances out of `obsolete` that may be missing only because etcd was restored.
    /// `confirmed` has the Services that do not need them.
    fn retain_after_restore(
        &mut self,
        node: &NodeEntry,
        obsolete: &mut BTreeSet<ServiceId>,
        confirmed: &BTreeSet<String>,
        now: Now,
    ) {
        self.retained_names.clear();
        let is_newer = |id| Some(self.inventory.version) < find_recorded_version(node, id);
        let (mut retained, until) = match std::mem::replace(&mut self.restore, RestoreState::None) {
            RestoreState::Unknown if !obsolete.iter().any(is_newer) => return,
            RestoreState::Unknown | RestoreState::Detected => {
                (obsolete.clone(), now.after(self.config.restore_grace))
            }
            RestoreState::Grace(retained, until) => (retained, until),
            RestoreState::None => return,
        };
        let in_use = self.inventory.pod_addresses();
        retained.retain(|id| {
            let (key, address) = id.folded().split_once(ID_SEPARATOR).unwrap_or_default();
            obsolete.contains(id) && !confirmed.contains(key) && !in_use.contains(address)
        });
        if now < until && !retained.is_empty() {
            obsolete.retain(|id| !retained.contains(id));
            self.retained_names
                .extend(retained.iter().filter_map(|id| Some(node.services.get(id)?.name.clone())));
            self.restore = RestoreState::Grace(retained, until);
        }
    }

    /// `write_error` is the reason why the last plan is not in the catalog.
    pub(super) fn problems(&self, write_error: Option<&str>, now: Now) -> Vec<AgentProblem> {
        let name = &self.config.node;
        let subject = format!("kubernetes {name}");
        // Watches expire and API servers restart, so one failure is no problem.
        let error = self.failures.values().find(|it| it.is_repeated).map(|it| &it.error);
        let is_listing = !self.is_complete() && LISTING_REPORT_DELAY <= now.since(self.complete_at);
        let other = write_error.or(is_listing.then_some("it is still being listed"));
        let failure = error
            .map(|it| (it.to_string(), it.next_step()))
            .or(other.map(|it| (it.to_owned(), "")));
        let failure = failure.map(|(cause, next_step)| AgentProblem {
            unconfirmed_node: (error.is_some() || is_listing).then(|| name.clone()),
            ..AgentProblem::warning(
                &subject,
                &format!("Kubernetes cluster {name} is not synced: {cause}"),
                next_step,
            )
        });
        let restore = self.retained_names.iter().map(|service| {
            let cause =
                format!("the etcd of {name} was restored; {service} keeps its old instances");
            let subject = format!("{subject} etcd {service}");
            let next_step = "apply the newer manifests within `restore_grace`";
            let problem = AgentProblem::warning(&subject, &cause, next_step);
            AgentProblem {
                unconfirmed_node: Some(name.clone()),
                ..problem.about_service(service.as_str())
            }
        });
        let services = self.faulty.iter().filter_map(|(key, service)| {
            let (state, next_step) = service.describe(now)?;
            let cause = format!("the Service {key} in {name} {state}");
            let problem =
                AgentProblem::warning(&format!("{subject} service {key}"), &cause, next_step);
            Some(problem.about_service(service.name.as_ref().map_or(key, ServiceName::as_str)))
        });
        failure
            .into_iter()
            .chain(restore.take(PROBLEMS_REPORTED_MAX))
            .chain(services.take(PROBLEMS_REPORTED_MAX))
            .collect()
    }
}

fn find_changed_instances(before: &NodeEntry, after: &NodeEntry) -> Vec<ServiceId> {
    let checks = diff_maps(&before.checks, &after.checks).flat_map(|(_, old, new)| [old, new]);
    let checked = checks.flatten().filter_map(|check| Some(&check.service.as_ref()?.id));
    diff_maps(&before.services, &after.services)
        .map(|(id, ..)| id)
        .chain(checked)
        .cloned()
        .collect()
}

impl FaultyService {
    /// Returns a predicate for the Service, and the next step.
    fn describe(&self, now: Now) -> Option<(String, &'static str)> {
        let Some(error) = &self.error else {
            let is_lasting = EMPTY_REPORT_DELAY <= now.since(self.since);
            return is_lasting
                .then(|| ("has no address".to_owned(), "check its pods or its load balancer"));
        };
        let state = match (&self.last_valid, self.is_incomplete) {
            (None, _) => "is skipped",
            (Some(_), false) => "keeps its last valid definition",
            (Some(_), true) => "is losing its instances, because new pods are not registered",
        };
        Some((format!("{state}: {error}"), ""))
    }
}

/// The lists after an election usually take less time.
const LISTING_REPORT_DELAY: Duration = Duration::from_secs(3);
const AUDIT_INTERVAL: Duration = Duration::from_secs(5);
/// A new Service, and one whose pods are all replaced, is empty for a moment.
const EMPTY_REPORT_DELAY: Duration = Duration::from_secs(10);
