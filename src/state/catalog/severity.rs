//! Converts catalog entries to the inputs of [`lictor_base::model::report::severity`].

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use lictor_base::model::cause::CheckCause;
use lictor_base::model::check::Check;
use lictor_base::model::config::dns::SelectionPolicy;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::{NodeName, ServiceName};
use lictor_base::model::report::caveat::LostInstance;
use lictor_base::model::report::severity::{
    BAD_ADDRESS_OUTPUT, FailingCheck, Problem, ServiceHealth,
};
use lictor_base::model::time::Now;

use crate::acl::Authorizer;
use crate::catalog::View;
use crate::catalog::selection::{InstanceCriteria, Selection, Verdict};
use crate::catalog::state::{Instance, NodeEntry, ServiceEntry};

/// Evaluates services under an agent's DNS settings, regardless of its DNS token.
pub struct HealthEvaluator<'p> {
    acl: Authorizer,
    only_passing: bool,
    policy: &'p SelectionPolicy,
    history: &'p dyn OutageHistory,
    now: Now,
}

/// What a server remembers of the instances that the catalog no longer has.
pub trait OutageHistory: Sync {
    /// Returns whether the service has had instances, but none in DNS, for longer than one instance
    /// may take to start.
    fn has_lasting_outage(&self, service: &ServiceName) -> bool;
}

/// The state of a service that decides whether its new instances get time to start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServicePhase {
    /// An instance is healthy, as during a rollout.
    Served,
    /// No instance is healthy yet.
    Starting,
    /// The outage has lasted too long to be a start. New instances may belong to a restart loop.
    Down,
}

impl ServicePhase {
    /// Takes the instances of one service.
    pub fn of<'a>(
        instances: impl Iterator<Item = &'a Arc<Instance>>,
        history: &dyn OutageHistory,
    ) -> Self {
        let mut instances = instances.peekable();
        let first = instances.peek().copied();
        if instances.any(|it| it.status() != HealthStatus::Critical) {
            Self::Served
        } else if first.is_some_and(|it| history.has_lasting_outage(&it.service.name)) {
            Self::Down
        } else {
            Self::Starting
        }
    }
}

/// Lost instances with their reporting agents, by the case-folded name of their service.
#[derive(Debug, Default)]
pub struct LostInstances(BTreeMap<String, Vec<(NodeName, LostInstance)>>);

impl LostInstances {
    pub fn insert(&mut self, reporter: NodeName, instance: LostInstance) {
        let lost = self.0.entry(instance.service.folded().to_owned()).or_default();
        // Several servers may report a vanished service, and a crash explains it better.
        if instance.vanished_from.is_none() || lost.is_empty() {
            lost.retain(|(_, it)| it.vanished_from.is_none());
            lost.push((reporter, instance));
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = &(NodeName, LostInstance)> {
        self.0.values().flatten()
    }

    /// Counts the lost instances of a service as critical.
    pub fn add_to<'a>(&'a self, folded_name: &str, health: &mut ServiceHealth<'a>) {
        for (node, it) in self.0.get(folded_name).into_iter().flatten() {
            let node = it.vanished_from.as_ref().unwrap_or(node).as_str();
            let check = FailingCheck::without_check(node, &it.cause, it.since);
            health.add_instance(&it.id, false, std::iter::once(check));
        }
    }

    /// Sets `vanished_from` if the problem's service has lost its last instance.
    pub fn mark_if_vanished(&self, problem: &mut Problem) {
        let lost = self.0.get(&problem.service.to_lowercase()).and_then(|it| it.first());
        problem.vanished_from = lost.and_then(|it| Some(it.1.vanished_from.as_ref()?.to_string()));
    }

    /// Returns the health of the services that are no longer in the catalog.
    pub fn vanished_services<'a>(
        &'a self,
        view: &'a View,
    ) -> impl Iterator<Item = ServiceHealth<'a>> {
        self.0.iter().filter(|(name, _)| view.service(name).is_none()).filter_map(|(name, lost)| {
            let mut health = ServiceHealth::new(lost.first()?.1.service.as_str(), false);
            self.add_to(name, &mut health);
            Some(health)
        })
    }
}

impl<'p> HealthEvaluator<'p> {
    #[must_use]
    pub fn new(
        policy: &'p SelectionPolicy,
        only_passing: bool,
        history: &'p dyn OutageHistory,
        now: Now,
    ) -> Self {
        Self { acl: Authorizer::allow_all(), only_passing, policy, history, now }
    }

    /// Returns the health of `service`, counting only the given instances.
    #[must_use]
    pub fn evaluate<'a>(
        &self,
        service: &'a ServiceEntry,
        instances: impl Iterator<Item = &'a Instance>,
    ) -> ServiceHealth<'a> {
        let selection = self.selection(service);
        let is_failing_open = selection.failing_open.is_some();
        let mut health = ServiceHealth::new(service.name.as_str(), is_failing_open);
        let phase = ServicePhase::of(service.instances.values(), self.history);
        for instance in instances {
            let is_usable = instance.has_usable_address();
            let is_in_dns = selection.verdict(instance).is_available();
            let is_starting = is_usable && instance.is_starting(self.now, phase);
            let node = instance.node.name.as_str();
            let checks = instance
                .checks()
                .filter_map(|check| to_failing_check(check, is_starting, self.now))
                .chain(
                    (!is_usable)
                        .then(|| FailingCheck::without_check(node, BAD_ADDRESS_OUTPUT, Now(0))),
                );
            health.add_instance(instance.service.id.as_str(), is_in_dns, checks);
        }
        health
    }

    /// Returns the health of every service, including those that have only `lost` instances. Without
    /// `is_visible`, all instances count, and those of a healthy service are not visited.
    #[must_use]
    pub fn evaluate_all<'a>(
        &self,
        view: &'a View,
        lost: &'a LostInstances,
        is_visible: Option<&dyn Fn(&Instance) -> bool>,
    ) -> Vec<ServiceHealth<'a>> {
        let services = view.services().map(|entry| {
            let instances = entry.instances.values().map(AsRef::as_ref);
            let mut health = match is_visible {
                Some(is_visible) => self.evaluate(entry, instances.filter(|it| is_visible(it))),
                None if entry.impaired_instances > 0 => self.evaluate(entry, instances),
                None => ServiceHealth::all_passing(entry.name.as_str(), entry.instances.len()),
            };
            lost.add_to(entry.name.folded(), &mut health);
            health
        });
        services.chain(lost.vanished_services(view)).filter(|it| 0 < it.instances()).collect()
    }

    /// Returns each instance with the reason why DNS includes or excludes it.
    pub fn verdicts<'a>(
        &'a self,
        service: &'a ServiceEntry,
    ) -> impl Iterator<Item = (&'a Arc<Instance>, Verdict)> {
        let selection = self.selection(service);
        service.instances.values().map(move |it| (it, selection.verdict(it)))
    }

    fn selection(&self, service: &ServiceEntry) -> Selection<'_> {
        let acl = &self.acl;
        let only_passing = self.only_passing;
        let policy = self.policy;
        let criteria = InstanceCriteria { acl, tag: None, port_name: None, only_passing, policy };
        Selection::new(service, criteria)
    }
}

impl Instance {
    /// Returns whether DNS can lead a client in the local datacenter to the instance.
    #[must_use]
    pub fn has_usable_address(&self) -> bool {
        let has_tagged_ip =
            |key| self.tagged_address(key).is_some_and(|it| it.parse::<IpAddr>().is_ok());
        self.address().is_usable() || ["lan_ipv4", "lan_ipv6"].into_iter().any(has_tagged_ip)
    }

    pub(in crate::catalog) fn is_impaired(&self) -> bool {
        self.status() != HealthStatus::Passing || !self.has_usable_address()
    }

    /// Falls back to the node's tagged address if the instance uses the node's address.
    pub(in crate::catalog) fn tagged_address(&self, key: &str) -> Option<&str> {
        let own = self.service.tagged_addresses.get(key).map(|it| &*it.address);
        let node = self.node.tagged_addresses.get(key).map(String::as_str);
        if self.service.address.is_none() { own.or(node) } else { own }
    }

    /// Returns whether the instance is healthy only by a result from the address that it is leaving.
    #[must_use]
    pub fn is_moving(&self) -> bool {
        self.status() != HealthStatus::Critical && self.checks().any(|it| it.awaits_new_address)
    }

    /// Returns whether the instance is critical only because of checks that have not run yet.
    #[must_use]
    pub fn is_starting(&self, now: Now, phase: ServicePhase) -> bool {
        let mut critical =
            self.checks().filter(|it| it.status == HealthStatus::Critical).peekable();
        critical.peek().is_some()
            && critical.all(|check| match phase {
                ServicePhase::Served => check.is_in_first_run(now) || check.is_of_starting_pod(now),
                ServicePhase::Starting => check.is_in_first_run(now),
                ServicePhase::Down => false,
            })
    }
}

impl NodeEntry {
    #[must_use]
    pub fn failing_node_checks(&self, now: Now) -> Vec<FailingCheck<'_>> {
        self.node_checks.iter().filter_map(|check| to_failing_check(check, false, now)).collect()
    }
}

/// Whether a service check is starting depends on its service; see [`Instance::is_starting`].
fn to_failing_check(check: &Check, is_starting: bool, now: Now) -> Option<FailingCheck<'_>> {
    let cause = match check.service {
        _ if check.status == HealthStatus::Passing => return None,
        _ if is_starting => CheckCause::Starting,
        Some(_) => check.cause(),
        None => check.cause_at(now),
    };
    let node = check.node.as_str();
    let is_node_check = check.service.is_none();
    Some(FailingCheck {
        node,
        texts: check.texts(),
        is_node_check,
        cause,
        since: check.status_since,
    })
}
