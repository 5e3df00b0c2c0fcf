//! Decides which instances of a service a DNS answer contains.
//!
//! Queries, `dig -explain`, zone transfers, drains and `lictor status` all use
//! [`Selection::verdict`]. It applies these rules in order:
//!
//! 1. The DNS token may read the instance.
//! 2. The instance has the requested tag and named port.
//! 3. The instance has a usable address, and is healthy or the service fails open. The history
//!    records its [`Eligibility`], and applies this rule when it is read.
//! 4. No remaining instance has a lower priority number.
//! 5. No remaining instance is nearer to the agent.
//!
//! SRV answers stop after the third rule, because SRV records carry their priority. A verdict
//! depends only on the service's instances and on the agent's settings, never on the DNS client, so
//! answers stay cacheable.
//!
//! Prepared queries share [`Verdict`], [`HealthRule`] and the first and fourth rules. Their
//! `InstanceFilter` replaces the second, and they have `Near` and `Failover` instead of `prefer`
//! and `fail_open`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use lictor_base::model::check::Check;
use lictor_base::model::config::dns::{AnswerFormat, Proximity, SelectionPolicy};
use lictor_base::model::health::{Eligibility, HealthSeverity, HealthStatus, is_failing_open};
use lictor_base::model::name::ServiceName;
use lictor_base::model::number::Priority;

use crate::acl::{Authorizer, DnsPermissions};
use crate::catalog::state::{Instance, ServiceEntry};

/// The parts of an agent's configuration that a server applies when it answers for that agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsProfile {
    pub permissions: DnsPermissions,
    pub selection: Arc<SelectionPolicy>,
    /// `None` for a server.
    pub format: Option<Arc<AnswerFormat>>,
}

impl DnsProfile {
    /// Returns the selection policy to send to a server, or `None` if it has no rules.
    #[must_use]
    pub fn selection_if_configured(&self) -> Option<Arc<SelectionPolicy>> {
        let policy = &self.selection;
        (!policy.prefer.is_empty() || !policy.fail_open.is_empty()).then(|| Arc::clone(policy))
    }
}

/// The inputs of the rules, apart from the instances.
#[derive(Clone, Copy)]
pub struct InstanceCriteria<'a> {
    pub acl: &'a Authorizer,
    /// The requested tag, case-folded.
    pub tag: Option<&'a str>,
    pub port_name: Option<&'a str>,
    pub only_passing: bool,
    pub policy: &'a SelectionPolicy,
}

/// The first rule that excludes an instance, or `Preferred`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The DNS token may not read the instance.
    Hidden,
    /// The prepared query selects only service mesh proxies.
    Mesh,
    /// The node lacks metadata that the prepared query requires.
    OtherNodeMeta,
    OtherServiceMeta,
    /// The instance lacks a required tag or has a forbidden one.
    OtherTag,
    /// The instance lacks the requested named port.
    OtherPort,
    Critical,
    /// A check has the status warning, and `only_passing` is set.
    Warning,
    /// DNS cannot serve the instance's address.
    BadAddress,
    /// Another instance has a lower priority number.
    Standby,
    /// Another instance with the same priority is nearer to the agent.
    Distant,
    /// The instance is in every answer.
    Preferred,
}

/// Excludes instances by the status of their checks.
#[derive(Clone, Copy)]
pub struct HealthRule<'a> {
    /// Whether to exclude instances in the warning state, in addition to critical ones.
    pub only_passing: bool,
    /// Case-folded IDs of the checks to ignore.
    pub ignored_checks: &'a [String],
}

/// The health of a service that fails open. Instances that it cannot include are not counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailOpenCounts {
    pub healthy: usize,
    pub instances: usize,
}

/// The rules for one service, with the facts about its instances that they compare.
#[derive(Clone, Copy)]
pub struct Selection<'a> {
    criteria: InstanceCriteria<'a>,
    /// The service's `prefer` setting.
    scope: Proximity,
    /// Set if answers include failing instances.
    pub failing_open: Option<FailOpenCounts>,
    /// The rank of the preferred instances.
    pub best: Rank,
}

/// Orders instances for address answers, best first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    pub priority: Priority,
    pub proximity: Proximity,
}

impl<'a> Selection<'a> {
    /// Prepares the rules for all instances of a service. This takes constant time unless the
    /// service uses priorities, `prefer` or `fail_open`.
    #[must_use]
    pub fn new(service: &ServiceEntry, criteria: InstanceCriteria<'a>) -> Self {
        let name = service.name.folded();
        let policy = criteria.policy;
        let has_rules = 0 < service.prioritized_instances
            || policy.prefer.lookup(name) != Proximity::Anywhere
            || policy.fail_open.lookup(name).is_some();
        let instances = has_rules.then(|| service.instances.values());
        Self::among(&service.name, instances.into_iter().flatten(), criteria)
    }

    /// Prepares the rules as if the service had only the given instances.
    #[must_use]
    pub fn among<'i>(
        service: &ServiceName,
        instances: impl Iterator<Item = &'i Arc<Instance>>,
        criteria: InstanceCriteria<'a>,
    ) -> Self {
        let scope = criteria.policy.prefer.lookup(service.folded());
        let percent_max = criteria.policy.fail_open.lookup(service.folded());
        let mut selection = Self { criteria, scope, failing_open: None, best: Rank::default() };
        let mut healthy = Vec::new();
        let mut failing = Vec::new();
        for instance in instances.filter(|it| criteria.mismatch(it).is_none()) {
            match instance.eligibility() {
                Eligibility::Never => {}
                it if it.is_in_dns(criteria.only_passing, false) => healthy.push(instance),
                _ => failing.push(instance),
            }
        }
        if is_failing_open(percent_max, healthy.len(), failing.len()) {
            let instances = healthy.len() + failing.len();
            selection.failing_open = Some(FailOpenCounts { healthy: healthy.len(), instances });
            healthy.append(&mut failing);
        }
        selection.best = healthy.iter().map(|it| selection.rank(it)).min().unwrap_or_default();
        selection
    }

    /// Applies all rules to one of the service's instances.
    #[must_use]
    pub fn verdict(&self, instance: &Instance) -> Verdict {
        let criteria = &self.criteria;
        if let Some(verdict) = criteria.mismatch(instance) {
            return verdict;
        }
        // Only a service that fails open pays for deriving the causes of failures.
        let fails_open =
            || self.failing_open.is_some() && instance.eligibility() != Eligibility::Never;
        match criteria.health().exclusion(instance) {
            Some(verdict) if !fails_open() => return verdict,
            None if !instance.has_usable_address() => return Verdict::BadAddress,
            _ => {}
        }
        let rank = self.rank(instance);
        if self.best.priority < rank.priority {
            Verdict::Standby
        } else if self.best.proximity < rank.proximity {
            Verdict::Distant
        } else {
            Verdict::Preferred
        }
    }

    /// Returns the instance's rank. Scopes narrower than the service's `prefer` setting are not
    /// distinguished.
    #[must_use]
    pub fn rank(&self, instance: &Instance) -> Rank {
        let policy = self.criteria.policy;
        let proximity = match self.scope {
            Proximity::Anywhere => Proximity::Anywhere,
            Proximity::Node if policy.node.as_ref() == Some(&instance.node.name) => Proximity::Node,
            scope => match policy.locality.as_deref().zip(instance.locality()) {
                Some((agent, other)) if agent.region.eq_ignore_ascii_case(&other.region) => {
                    let is_same_zone =
                        !agent.zone.is_empty() && agent.zone.eq_ignore_ascii_case(&other.zone);
                    scope.max(if is_same_zone { Proximity::Zone } else { Proximity::Region })
                }
                Some(_) | None => Proximity::Anywhere,
            },
        };
        Rank { priority: instance.service.priority, proximity }
    }
}

impl InstanceCriteria<'_> {
    /// Applies the rules that do not depend on other instances: permissions, tag, port and health.
    /// Returns `None` if the instance passes them.
    #[must_use]
    pub fn exclusion(&self, instance: &Instance) -> Option<Verdict> {
        self.mismatch(instance).or_else(|| self.health().exclusion(instance))
    }

    fn mismatch(&self, instance: &Instance) -> Option<Verdict> {
        if !instance.is_visible_to(self.acl) {
            return Some(Verdict::Hidden);
        }
        if self.tag.is_some_and(|tag| !instance.has_tag(tag)) {
            return Some(Verdict::OtherTag);
        }
        instance.service.ports.find(self.port_name?).is_none().then_some(Verdict::OtherPort)
    }

    #[must_use]
    pub fn health(&self) -> HealthRule<'static> {
        HealthRule { only_passing: self.only_passing, ignored_checks: &[] }
    }

    /// Returns whether the instance suffices to make the name resolve, whatever the state of the
    /// others: it is healthy, or the service fails open at the latest when no instance is. A bad
    /// address gives NODATA instead of NXDOMAIN, because another datacenter may get the WAN address.
    #[must_use]
    pub fn makes_name_resolve(&self, instance: &Instance) -> bool {
        self.exclusion(instance).is_none_or(|verdict| {
            self.policy.fail_open.lookup(instance.service.name.folded()).is_some()
                && matches!(verdict, Verdict::Critical | Verdict::Warning)
                && instance.eligibility() != Eligibility::Never
        })
    }
}

impl HealthRule<'_> {
    /// Returns `Critical` or `Warning`, or `None` if the instance is healthy.
    #[must_use]
    pub fn exclusion(self, instance: &Instance) -> Option<Verdict> {
        match self.status(instance) {
            HealthStatus::Warning if self.only_passing => Some(Verdict::Warning),
            HealthStatus::Passing | HealthStatus::Warning => None,
            HealthStatus::Critical => Some(Verdict::Critical),
        }
    }

    /// Returns the worst status among the checks that are not ignored.
    #[must_use]
    pub fn status(self, instance: &Instance) -> HealthStatus {
        HealthStatus::worst(self.checks(instance).map(|check| check.status))
    }

    /// Returns the instance's checks that are not ignored.
    pub fn checks(self, instance: &Instance) -> impl Iterator<Item = &Arc<Check>> {
        let ignored = self.ignored_checks;
        instance.checks().filter(move |check| !ignored.iter().any(|id| check.id.folded() == id))
    }
}

impl Verdict {
    /// Returns whether SRV answers include the instance.
    #[must_use]
    pub fn is_available(self) -> bool {
        matches!(self, Self::Standby | Self::Distant | Self::Preferred)
    }
}

/// The tag and the port name in a service's DNS name, both case-folded.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct NameFilters<'s> {
    pub tag: Option<&'s str>,
    pub port_name: Option<String>,
}

impl ServiceEntry {
    /// Returns whether an instance has `failback = false`, and may therefore be a standby.
    #[must_use]
    pub fn may_have_standby(&self) -> bool {
        self.instances.values().any(|it| !it.service.failback.0)
    }

    /// Sorts instances of this service by priority, and keeps the order of equal ones.
    pub fn sort_by_priority(&self, instances: &mut [&Arc<Instance>]) {
        if 0 < self.prioritized_instances {
            instances.sort_by_key(|instance| instance.service.priority);
        }
    }

    /// Returns each DNS name of the service with the instances that it matches, sorted by priority.
    #[must_use]
    pub fn instances_by_name(&self) -> BTreeMap<NameFilters<'_>, Vec<&Arc<Instance>>> {
        let mut instances: Vec<_> = self.instances.values().collect();
        self.sort_by_priority(&mut instances);
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for instance in instances {
            let tags = instance.service.tags.iter().map(|tag| Some(tag.folded()));
            for tag in tags.chain([None]).collect::<BTreeSet<_>>() {
                let ports = instance.service.ports.iter();
                let ports = ports.map(|port| Some(port.name.to_ascii_lowercase()));
                for port_name in ports.chain([None]) {
                    groups.entry(NameFilters { tag, port_name }).or_default().push(instance);
                }
            }
        }
        groups
    }
}

impl Instance {
    /// Returns whether `acl` may read both the node and the service.
    #[must_use]
    pub fn is_visible_to(&self, acl: &Authorizer) -> bool {
        acl.can_read_instance(&self.node.name, &self.service.name)
    }

    #[must_use]
    pub fn eligibility(&self) -> Eligibility {
        match self.status() {
            _ if !self.has_usable_address() => Eligibility::Never,
            HealthStatus::Passing => Eligibility::Passing,
            HealthStatus::Warning => Eligibility::Warning,
            HealthStatus::Critical if self.can_fail_open() => Eligibility::Failing,
            HealthStatus::Critical => Eligibility::Never,
        }
    }

    /// Failing open never includes an instance that is excluded on purpose, or may still be starting.
    #[must_use]
    pub fn can_fail_open(&self) -> bool {
        self.checks()
            .all(|it| it.has_passed() && it.cause().severity() != HealthSeverity::Maintenance)
    }
}
