//! Converts catalog entries to the inputs of [`lictor_base::model::severity`].

use std::sync::Arc;

use lictor_base::model::check::Check;
use lictor_base::model::dns_config::SelectionPolicy;
use lictor_base::model::health::{HealthSeverity, HealthStatus};
use lictor_base::model::severity::{FailingCheck, ServiceHealth};

use crate::acl::Authorizer;
use crate::catalog::selection::{InstanceCriteria, Selection};
use crate::catalog::state::{Instance, NodeEntry, ServiceEntry};

/// Evaluates services under an agent's DNS settings, regardless of its DNS token.
pub struct HealthEvaluator<'p> {
    acl: Authorizer,
    only_passing: bool,
    policy: &'p SelectionPolicy,
}

impl<'p> HealthEvaluator<'p> {
    #[must_use]
    pub fn new(policy: &'p SelectionPolicy, only_passing: bool) -> Self {
        Self { acl: Authorizer::allow_all(), only_passing, policy }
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
        for instance in instances {
            let is_in_dns = selection.verdict(instance).is_available();
            let checks = instance.checks().filter_map(to_failing_check);
            health.add_instance(instance.service.id.as_str(), is_in_dns, checks);
        }
        health
    }

    /// Returns the instances that SRV answers do not include.
    pub fn excluded_instances<'a>(
        &'a self,
        service: &'a ServiceEntry,
    ) -> impl Iterator<Item = &'a Arc<Instance>> {
        let selection = self.selection(service);
        service.instances.values().filter(move |it| !selection.verdict(it).is_available())
    }

    fn selection(&self, service: &ServiceEntry) -> Selection<'_> {
        let (acl, only_passing, policy) = (&self.acl, self.only_passing, self.policy);
        let criteria = InstanceCriteria { acl, tag: None, port_name: None, only_passing, policy };
        Selection::new(service, criteria)
    }
}

impl NodeEntry {
    /// Returns the most severe node check, or `None` if all are passing.
    #[must_use]
    pub fn most_severe_node_check(&self) -> Option<FailingCheck<'_>> {
        self.node_checks.iter().filter_map(to_failing_check).min_by_key(|check| check.severity)
    }
}

fn to_failing_check(check: &Arc<Check>) -> Option<FailingCheck<'_>> {
    if check.status == HealthStatus::Passing {
        return None;
    }
    let severity = HealthSeverity::from(check.status).adjust_for_maintenance(check.id.as_str());
    Some(FailingCheck {
        node: check.node.as_str(),
        id: check.id.as_str(),
        is_node_check: check.service.is_none(),
        severity,
        output: if severity == HealthSeverity::Maintenance { &check.notes } else { &check.output },
        since: check.status_since,
    })
}
