//! Builds the bounded summary of a cluster, which is the response of `/v1/internal/ui/overview`. The
//! CLI builds it itself for Consul, and if the route is blocked.

use serde::{Deserialize, Serialize};

use crate::model::cause::CheckCause;
use crate::model::check::SERF_HEALTH;
use crate::model::config::dns::FailOpenReport;
use crate::model::health::HealthSeverity;
use crate::model::report::severity::{
    ClusterFacts, FailingCheck, InstanceStates, Problem, ServiceHealth, ServiceState, rank_problems,
};

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Overview {
    pub nodes: FailureCounts,
    pub services: FailureCounts,
    pub instances: FailureCounts,
    /// Always empty. The CLI of version 0.19.0 cannot decode an overview without it.
    #[serde(skip_deserializing)]
    pub urgent: [(); 0],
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
    }

    /// Keeps the first `per_kind` problems of each kind, or else the most urgent of all.
    pub fn truncate(&mut self, per_kind: Option<usize>) {
        let Some(count) = per_kind else { return self.problems.truncate(PROBLEMS_MAX) };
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
        match check.map_or_default(|it| it.cause) {
            cause if is_dead || cause == CheckCause::Failed => self.node_states.failed += 1,
            cause if cause.is_planned() => self.node_states.maintenance += 1,
            _ => self.node_states.alive += 1,
        }
        self.nodes.failing += usize::from(check.is_some());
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
        if passing == instances && self.passing_services.len() < PASSING_SERVICES_MAX {
            self.passing_services.push(PassingService { service: health.name.into(), instances });
        }
    }
}

const PROBLEMS_MAX: usize = 100;

const PER_KIND_MAX: usize = 10_000;

const PASSING_SERVICES_MAX: usize = 20;
