//! Builds the `/v1/internal/ui/overview` response, which counts failing nodes and services and
//! ranks the problems.

use std::sync::Arc;

use lictor_base::model::cause::CheckCause;
use lictor_base::model::check::{Check, redacted_first_line};
use lictor_base::model::health::HealthSeverity;
use lictor_base::model::report::severity::{
    FailingCheck, InstanceStates, Problem, ProblemKind, ServiceHealth, ServiceState, rank_problems,
};
use lictor_base::model::time::Now;
use lictor_state::catalog::Instance;
use lictor_state::catalog::state::NodeEntry;
use serde::Serialize;

use crate::json::ui::NodeState;
use crate::summary::ClusterSummary;

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct OverviewJson<'a> {
    nodes: FailureCounts,
    services: FailureCounts,
    instances: FailureCounts,
    /// When the most recent failure of a node or service began, including failures that were cut
    /// from the size-limited `urgent` list.
    last_failure: Option<String>,
    urgent: Vec<OverviewFailureJson<'a>>,
    service_states: ServiceStateCounts,
    node_states: NodeStateCounts,
    problem_count: usize,
    problems: Vec<Problem>,
    /// The leader's address; empty if there is none.
    pub(crate) leader: String,
    pub(crate) leader_node: String,
    full_disks: Vec<String>,
    /// The number of nodes and of instances by the status of their worst check.
    node_statuses: InstanceStates,
    instance_statuses: InstanceStates,
    /// The first services whose instances all pass.
    passing_services: Vec<PassingServiceJson<'a>>,
    unchecked: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    notices: Vec<String>,
    #[serde(skip)]
    failing_nodes: Vec<FailingCheck<'a>>,
    #[serde(skip)]
    failing_services: Vec<ServiceHealth<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct PassingServiceJson<'a> {
    service: &'a str,
    instances: usize,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct ServiceStateCounts {
    down: usize,
    degraded: usize,
    warning: usize,
    maintenance: usize,
    healthy: usize,
}

/// The number of nodes in each state. A node with any critical node check counts as failed, as in
/// the list of problems.
#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct NodeStateCounts {
    failed: usize,
    maintenance: usize,
    alive: usize,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct FailureCounts {
    total: usize,
    failing: usize,
}

/// One entry in the list of urgent failures: a failing node, or a failing service with the details
/// of its least healthy instance. For a node, the service fields are empty.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct OverviewFailureJson<'a> {
    service: &'a str,
    instances: usize,
    passing: usize,
    node: &'a str,
    #[serde(rename = "ServiceID")]
    service_id: &'a str,
    check: &'a str,
    status: HealthSeverity,
    /// When the check entered its status. `None` for a check imported from a Consul snapshot.
    since: Option<String>,
    /// The first line of the check's output, or of the maintenance reason.
    output: String,
    #[serde(skip)]
    rank: (ProblemKind, usize),
}

impl<'a> OverviewJson<'a> {
    pub(crate) fn add_node_health(&mut self, entry: &'a NodeEntry, now: Now) {
        self.nodes.total += 1;
        let failing = entry.most_severe_node_check(now);
        // Like an instance, a node counts as critical while a check awaits its first result.
        let status = match failing {
            Some(check) if check.cause == CheckCause::Starting => HealthSeverity::Critical,
            Some(check) => check.cause.severity(),
            None => HealthSeverity::Passing,
        };
        self.node_statuses.add(status, 1);
        let has_failed = failing.is_some_and(|it| it.cause.severity() == HealthSeverity::Critical);
        match if has_failed { NodeState::Failed } else { NodeState::from_entry(entry).0 } {
            NodeState::Failed => self.node_states.failed += 1,
            NodeState::Maintenance => self.node_states.maintenance += 1,
            NodeState::Alive | NodeState::External => self.node_states.alive += 1,
        }
        if let Some((failing, check)) = failing.zip(most_severe_check(entry.node_checks.iter())) {
            self.nodes.failing += 1;
            self.urgent.push(OverviewFailureJson::new(check, (failing.node_problem_kind(), 0)));
            self.failing_nodes.push(failing);
        }
    }

    /// Adds a service. `instances` are those of `health` that are still in the catalog.
    pub(crate) fn add_service_health(
        &mut self,
        health: ServiceHealth<'a>,
        instances: impl Iterator<Item = &'a Instance>,
    ) {
        if health.instances() == 0 {
            return;
        }
        match health.state() {
            ServiceState::Down => self.service_states.down += 1,
            ServiceState::Degraded => self.service_states.degraded += 1,
            ServiceState::Warning => self.service_states.warning += 1,
            ServiceState::Maintenance => self.service_states.maintenance += 1,
            ServiceState::Healthy => self.service_states.healthy += 1,
        }
        let (total, passing) = (health.instances(), health.states.passing);
        self.services.total += 1;
        self.instances.total += total;
        self.instances.failing += total - passing;
        self.instance_statuses.passing += passing;
        if passing == total {
            if self.passing_services.len() < PASSING_SERVICES_MAX {
                self.passing_services
                    .push(PassingServiceJson { service: health.name, instances: total });
            }
            return;
        }
        let mut failing = Vec::new();
        for instance in instances {
            // Put service checks first, so that a service check is reported rather than an equally
            // severe node check.
            let checks = instance.service_checks.iter().chain(instance.node_checks.iter());
            failing.extend(most_severe_check(checks).map(|check| (instance, check)));
        }
        for (_, check) in &failing {
            self.instance_statuses.add(check.cause().severity(), 1);
        }
        // The other instances that do not pass have crashed.
        self.instance_statuses.critical += total - passing - failing.len();
        self.services.failing += 1;
        if let Some((instance, check)) =
            failing.iter().min_by_key(|(_, check)| check.cause().severity())
        {
            self.urgent.push(OverviewFailureJson {
                service: health.name,
                instances: total,
                passing,
                service_id: instance.service.id.as_str(),
                ..OverviewFailureJson::new(check, health.rank())
            });
        }
        self.failing_services.push(health);
    }

    /// Ranks the failures and the problems, and keeps the first `URGENT_MAX` of each, or the first
    /// `per_kind` problems of each kind.
    pub(crate) fn rank_and_truncate(
        mut self,
        summary: &ClusterSummary,
        per_kind: Option<usize>,
    ) -> Self {
        self.problems = rank_problems(&summary.facts, &self.failing_nodes, &self.failing_services);
        self.problems.iter_mut().for_each(|it| summary.lost.mark_if_vanished(it));
        self.problem_count = self.problems.len();
        if let Some(count) = per_kind {
            let kinds = self.problems.chunk_by(|one, other| one.kind == other.kind);
            self.problems =
                kinds.flat_map(|it| it.iter().take(count.min(PER_KIND_MAX))).cloned().collect();
        } else {
            self.problems.truncate(URGENT_MAX);
        }
        (self.full_disks, self.unchecked) = (summary.full_disks.clone(), summary.unchecked.clone());
        self.notices.clone_from(&summary.notices);
        self.last_failure = self.urgent.iter().filter_map(|it| it.since.as_ref()).max().cloned();
        self.urgent.sort_by_key(|failure| failure.rank);
        self.urgent.truncate(URGENT_MAX);
        self
    }
}

impl<'a> OverviewFailureJson<'a> {
    fn new(check: &'a Check, rank: (ProblemKind, usize)) -> Self {
        let status = check.cause().severity();
        Self {
            service: "",
            instances: 0,
            passing: 0,
            node: check.node.as_str(),
            service_id: "",
            check: check.id.as_str(),
            status,
            rank,
            since: (check.status_since != Now(0)).then(|| check.status_since.to_string()),
            output: redacted_first_line(if check.is_maintenance() {
                &check.notes
            } else {
                &check.output
            }),
        }
    }
}

/// Returns the most severe check, or `None` if all are passing.
fn most_severe_check<'a>(checks: impl Iterator<Item = &'a Arc<Check>>) -> Option<&'a Arc<Check>> {
    checks
        .min_by_key(|check| check.cause().severity())
        .filter(|check| check.cause().severity() != HealthSeverity::Passing)
}

const URGENT_MAX: usize = 100;

const PER_KIND_MAX: usize = 10_000;

const PASSING_SERVICES_MAX: usize = 20;
