//! Defines the bounded summary of a cluster, which a server computes. For Consul and older servers,
//! it is derived from the detailed report.

use lictor_base::model::config::dns::FailOpenReport;
use lictor_base::model::health::HealthSeverity;
use lictor_base::model::report::severity::{
    DUPLICATE_CLUSTER_NOTICE, InstanceStates, Problem, ServiceState,
};
use serde::{Deserialize, Serialize};

use crate::api::agent::AgentSelf;
use crate::discovery::status::report::StatusReport;

/// The response of `/v1/internal/ui/overview`. That of an older server lacks required fields.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct StatusSummary {
    pub(super) leader: String,
    pub(super) leader_node: String,
    pub(super) full_disks: Vec<String>,
    pub(super) node_statuses: InstanceStates,
    pub(super) instance_statuses: InstanceStates,
    pub(super) services: ServiceCounts,
    pub(super) service_states: ServiceStateCounts,
    /// The first services whose instances all pass.
    pub(super) passing_services: Vec<PassingService>,
    /// The most urgent problems of each kind.
    pub(super) problems: Vec<Problem>,
    pub(super) problem_count: usize,
    pub(super) unchecked: Vec<String>,
    /// The server's notices, and those of the queried agent that are not among the problems.
    #[serde(default)]
    pub(super) notices: Vec<String>,
    #[serde(default)]
    pub(super) failing_open: Vec<FailOpenReport>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ServiceCounts {
    pub(super) total: usize,
    pub(super) failing: usize,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ServiceStateCounts {
    pub(super) down: usize,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct PassingService {
    pub(super) service: String,
    pub(super) instances: usize,
}

impl StatusSummary {
    pub(super) fn from_report(report: &StatusReport) -> Self {
        let [mut node_statuses, mut instance_statuses] = [InstanceStates::default(); 2];
        for node in &report.nodes {
            node_statuses.add(node.status, 1);
        }
        for instance in report.services.iter().flat_map(|service| &service.instances) {
            instance_statuses.add(instance.status, 1);
        }
        let passing_services: Vec<_> = (report.services.iter())
            .filter(|it| it.status == HealthSeverity::Passing)
            .map(|it| PassingService { service: it.service.clone(), instances: it.instances.len() })
            .collect();
        let total = report.services.len();
        let down = report.services.iter().filter(|it| it.state == ServiceState::Down).count();
        Self {
            leader: report.leader.clone(),
            leader_node: report.leader_node.clone(),
            full_disks: report.full_disks.clone(),
            node_statuses,
            instance_statuses,
            services: ServiceCounts { total, failing: total - passing_services.len() },
            service_states: ServiceStateCounts { down },
            passing_services,
            problems: report.problems.clone(),
            problem_count: report.problems.len(),
            unchecked: vec![
                "the other agents, because the server does not collect their problems".to_owned(),
            ],
            notices: Vec::new(),
            failing_open: Vec::new(),
        }
    }

    /// Adds the queried agent's notices, unless the server has already listed them. It has not if
    /// it is older, or if the agent is cut off from gossip.
    pub(super) fn add_notices(&mut self, agent: &AgentSelf) {
        let node = &agent.config.node_name;
        let is_truncated = self.problems.len() < self.problem_count;
        for (key, text) in agent.notices() {
            // The output of a lost instance is truncated.
            let is_listed = |it: &Problem| {
                it.node == *node
                    && !it.output.is_empty()
                    && text.starts_with(it.output.trim_end_matches('…'))
            };
            if HARMLESS_NOTICES.contains(&key.as_str()) || key == DUPLICATE_CLUSTER_NOTICE {
                self.notices.push(text.clone());
            } else if !is_truncated && !self.problems.iter().any(is_listed) {
                self.problems.push(Problem::node_warning(node, text));
                self.problem_count += 1;
            }
        }
        self.problems.sort_by_key(|problem| problem.kind);
    }
}

/// The notices about conditions that leave answers correct.
const HARMLESS_NOTICES: [&str; 7] = [
    "failed_watches",
    "failing_recursors",
    "ignored_files",
    "pending_restart",
    "prefetch",
    "serf_lan_udp",
    "serf_wan_udp",
];
