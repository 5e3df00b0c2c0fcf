//! Builds the bounded summary of a cluster, which is the response of `/v1/internal/ui/overview`. The
//! CLI builds it itself for Consul and for older servers, whose response lacks required fields.

use serde::{Deserialize, Serialize};

use crate::model::cause::CheckCause;
use crate::model::check::{SERF_HEALTH, redacted_first_line};
use crate::model::config::dns::FailOpenReport;
use crate::model::health::HealthSeverity;
use crate::model::report::severity::{
    ClusterFacts, FailingCheck, InstanceStates, Problem, ProblemKind, ServiceHealth, ServiceState,
    rank_problems,
};
use crate::model::time::Now;

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Overview {
    pub nodes: FailureCounts,
    pub services: FailureCounts,
    pub instances: FailureCounts,
    /// When the most recent failure of a node or service began, including failures that were cut
    /// from the size-limited `urgent` list.
    pub last_failure: Option<String>,
    pub urgent: Vec<OverviewFailure>,
    pub service_states: ServiceStateCounts,
    pub node_states: NodeStateCounts,
    pub problem_count: usize,
    pub problems: Vec<Problem>,
    /// The leader's address; empty if there is none.
    pub leader: String,
    pub leader_node: String,
    pub full_disks: Vec<String>,
    /// The number of nodes and of instances by the status of their worst check.
    pub node_statuses: InstanceStates,
    pub instance_statuses: InstanceStates,
    /// The first services whose instances all pass.
    pub passing_services: Vec<PassingService>,
    /// What may have problems that this summary lacks, each with the reason.
    pub unchecked: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notices: Vec<String>,
    /// Only the CLI sets this.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failing_open: Vec<FailOpenReport>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct PassingService {
    pub service: String,
    pub instances: usize,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceStateCounts {
    pub down: usize,
    pub degraded: usize,
    pub warning: usize,
    pub maintenance: usize,
    pub healthy: usize,
}

/// The number of nodes in each state. A node with any critical node check counts as failed, as in
/// the list of problems.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct NodeStateCounts {
    pub failed: usize,
    pub maintenance: usize,
    pub alive: usize,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct FailureCounts {
    pub total: usize,
    pub failing: usize,
}

/// One entry in the list of urgent failures: a failing node, or a failing service with the details
/// of its least healthy instance. For a node, the service fields are empty.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct OverviewFailure {
    pub service: String,
    pub instances: usize,
    pub passing: usize,
    pub node: String,
    #[serde(rename = "ServiceID")]
    pub service_id: String,
    pub check: String,
    pub status: HealthSeverity,
    /// When the check entered its status. `None` for a check imported from a Consul snapshot.
    pub since: Option<String>,
    /// The first line of the check's output, or of the maintenance reason.
    pub output: String,
    #[serde(skip)]
    pub rank: (ProblemKind, usize),
}

impl Overview {
    /// Counts the nodes, given their failing node checks, and the services. Then ranks the problems.
    pub fn rank<'a>(
        &mut self,
        cluster: &ClusterFacts,
        nodes: impl Iterator<Item = Vec<FailingCheck<'a>>>,
        services: &[ServiceHealth<'a>],
    ) {
        let nodes: Vec<_> = nodes.filter_map(|checks| self.add_node(&checks)).collect();
        for service in services {
            self.add_service(service);
        }
        self.problems = rank_problems(cluster, &nodes, services);
        self.problem_count = self.problems.len();
        self.last_failure = self.urgent.iter().filter_map(|it| it.since.as_ref()).max().cloned();
        self.urgent.sort_by_key(|failure| failure.rank);
        self.urgent.truncate(URGENT_MAX);
    }

    /// Keeps the first `per_kind` problems of each kind, or else the most urgent of all.
    pub fn truncate(&mut self, per_kind: Option<usize>) {
        let Some(count) = per_kind else { return self.problems.truncate(URGENT_MAX) };
        let kinds = self.problems.chunk_by(|one, other| one.kind == other.kind);
        self.problems =
            kinds.flat_map(|it| it.iter().take(count.min(PER_KIND_MAX))).cloned().collect();
    }

    /// Returns the check that explains the node's state.
    fn add_node<'a>(&mut self, checks: &[FailingCheck<'a>]) -> Option<FailingCheck<'a>> {
        let check = checks.iter().copied().min_by_key(FailingCheck::precedence);
        let is_dead =
            checks.iter().any(|it| it.texts.id == SERF_HEALTH && it.cause == CheckCause::Failed);
        self.nodes.total += 1;
        self.node_statuses.add(check.map_or(HealthSeverity::Passing, |it| it.status()), 1);
        match check.map(|it| it.cause).unwrap_or_default() {
            cause if is_dead || cause == CheckCause::Failed => self.node_states.failed += 1,
            cause if cause.is_planned() => self.node_states.maintenance += 1,
            _ => self.node_states.alive += 1,
        }
        let worst = checks.iter().min_by_key(|it| it.status())?;
        self.nodes.failing += 1;
        self.urgent.push(OverviewFailure::new(worst, (check?.node_problem_kind(), 0)));
        check
    }

    fn add_service(&mut self, health: &ServiceHealth<'_>) {
        match health.state() {
            ServiceState::Down => self.service_states.down += 1,
            ServiceState::Degraded => self.service_states.degraded += 1,
            ServiceState::Warning => self.service_states.warning += 1,
            ServiceState::Maintenance => self.service_states.maintenance += 1,
            ServiceState::Healthy => self.service_states.healthy += 1,
        }
        let instances = health.instances();
        let passing = health.states.passing;
        self.services.total += 1;
        self.services.failing += usize::from(passing < instances);
        self.instances.total += instances;
        self.instances.failing += instances - passing;
        self.instance_statuses.passing += passing;
        for it in &health.failing {
            self.instance_statuses.add(it.worst.status(), 1);
        }
        let checked = health.failing.iter().filter(|it| !it.worst.texts.id.is_empty());
        if let Some(it) = checked.min_by_key(|it| it.worst.status()) {
            let service = health.name.to_owned();
            let service_id = it.id.to_owned();
            let base = OverviewFailure::new(&it.worst, health.rank());
            self.urgent.push(OverviewFailure { service, instances, passing, service_id, ..base });
        } else if passing == instances && self.passing_services.len() < PASSING_SERVICES_MAX {
            self.passing_services.push(PassingService { service: health.name.into(), instances });
        }
    }
}

impl OverviewFailure {
    fn new(check: &FailingCheck<'_>, rank: (ProblemKind, usize)) -> Self {
        Self {
            node: check.node.to_owned(),
            check: check.texts.id.to_owned(),
            status: check.status(),
            rank,
            since: (check.since != Now(0)).then(|| check.since.to_string()),
            output: redacted_first_line(check.texts.detail()),
            ..Self::default()
        }
    }
}

const URGENT_MAX: usize = 100;

const PER_KIND_MAX: usize = 10_000;

const PASSING_SERVICES_MAX: usize = 20;
