//! What an agent answered → nodes and services with what is wrong with them, most urgent first.

use std::collections::HashMap;

use lictor_base::model::health::HealthSeverity;
use serde::{Deserialize, Serialize};

use crate::cli::api::catalog::{AgentService, HealthCheck, NodeInfo};
use crate::cli::api::operator::OperatorServerHealth;

/// What an agent answered.
pub(super) struct StatusData {
    /// `ip:port`; empty without one.
    pub(super) leader: String,
    /// All servers; empty where the agent does not say how they are.
    pub(super) servers: Vec<OperatorServerHealth>,
    pub(super) nodes: Vec<NodeInfo>,
    pub(super) notices: Vec<String>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct StatusReport {
    /// The leader's address; empty without one.
    pub(super) leader: String,
    /// The leader's node; empty where no node has its address.
    pub(super) leader_node: String,
    /// The servers whose disk is full.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) full_disks: Vec<String>,
    /// Messages of the queried agent about itself.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) notices: Vec<String>,
    /// The most urgent first, then by name.
    pub(super) nodes: Vec<NodeStatusReport>,
    pub(super) services: Vec<ServiceStatusReport>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct NodeStatusReport {
    pub(super) node: String,
    pub(super) address: String,
    pub(super) status: HealthSeverity,
    /// Its own checks that do not pass.
    pub(super) checks: Vec<HealthCheck>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ServiceStatusReport {
    pub(super) service: String,
    /// How its worst instance is.
    pub(super) status: HealthSeverity,
    /// The most urgent first, then by node and id.
    pub(super) instances: Vec<InstanceStatusReport>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct InstanceStatusReport {
    #[serde(rename = "ID")]
    pub(super) id: String,
    pub(super) node: String,
    /// Where it is reached.
    pub(super) address: String,
    pub(super) port: u16,
    /// How it is, its node included.
    pub(super) status: HealthSeverity,
    /// Its checks and its node's that do not pass, the most urgent first.
    pub(super) checks: Vec<HealthCheck>,
}

impl StatusData {
    /// Nodes may share an address. Where the servers cannot be asked, the port of the service `consul` tells them apart.
    fn leader_node(&self) -> Option<&str> {
        let (host, port) = self.leader.rsplit_once(':')?;
        if let Some(server) = self.servers.iter().find(|server| server.leader) {
            return Some(&server.name);
        }
        let is_leader_service =
            |it: &AgentService| it.service == "consul" && port.parse() == Ok(it.port);
        let mut nodes: Vec<_> =
            self.nodes.iter().filter(|it| it.address == host.trim_matches(['[', ']'])).collect();
        if 1 < nodes.len() {
            nodes.retain(|node| node.services.iter().flatten().any(is_leader_service));
        }
        nodes.first().map(|node| node.node.as_str())
    }
}

impl StatusReport {
    pub(super) fn from_data(data: StatusData) -> Self {
        let leader_node = data.leader_node().unwrap_or_default().to_owned();
        let mut nodes = Vec::new();
        // By the name in small letters, as in the catalog.
        let mut by_name: HashMap<String, (String, Vec<InstanceStatusReport>)> = HashMap::new();
        for NodeInfo { node, address: node_address, services, checks } in data.nodes {
            let mut failing = failing_by_instance(checks.unwrap_or_default());
            let (node_checks, status) = sort_by_severity(failing.remove("").unwrap_or_default());
            for AgentService { id, service, address, port, .. } in services.unwrap_or_default() {
                let instance_checks = failing.remove(&id).unwrap_or_default();
                let (checks, status) =
                    sort_by_severity([instance_checks, node_checks.clone()].concat());
                let address = if address.is_empty() { node_address.clone() } else { address };
                let (_, lines) =
                    by_name.entry(service.to_lowercase()).or_insert((service, Vec::new()));
                lines.push(InstanceStatusReport {
                    id,
                    node: node.clone(),
                    address,
                    port,
                    status,
                    checks,
                });
            }
            nodes.push(NodeStatusReport {
                node,
                address: node_address,
                status,
                checks: node_checks,
            });
        }
        nodes.sort_by(|one, other| (one.status, &one.node).cmp(&(other.status, &other.node)));
        let services = by_name.into_values().map(|(service, mut instances)| {
            instances.sort_by(|one, other| {
                (one.status, &one.node, &one.id).cmp(&(other.status, &other.node, &other.id))
            });
            let status = instances.first().map_or(HealthSeverity::Passing, |first| first.status);
            ServiceStatusReport { service, status, instances }
        });
        let mut services: Vec<ServiceStatusReport> = services.collect();
        services
            .sort_by(|one, other| (one.status, &one.service).cmp(&(other.status, &other.service)));
        let full = data.servers.into_iter().filter(|server| server.disk_full);
        let full_disks = full.map(|server| server.name).collect();
        let notices = data.notices;
        Self { leader: data.leader, leader_node, full_disks, notices, nodes, services }
    }

    /// The same with what checks say in a line each.
    pub(super) fn with_summarized_checks(mut self) -> Self {
        let instances = self.services.iter_mut().flat_map(|service| &mut service.instances);
        let checks = instances.flat_map(|instance| &mut instance.checks);
        for check in checks.chain(self.nodes.iter_mut().flat_map(|node| &mut node.checks)) {
            check.output = check.summary().to_owned();
            check.notes.clone_from(&check.output);
        }
        self
    }
}

/// The checks of a node that do not pass. Its own stand under the empty id.
fn failing_by_instance(checks: Vec<HealthCheck>) -> HashMap<String, Vec<HealthCheck>> {
    let mut failing: HashMap<_, Vec<_>> = HashMap::new();
    for mut check in checks.into_iter().filter(|check| check.status != HealthSeverity::Passing) {
        check.status = check.status.for_check(&check.id);
        failing.entry(check.service_id.clone()).or_default().push(check);
    }
    failing
}

/// The most urgent first, with how urgent that is. Those about the instance itself say more than its node's.
fn sort_by_severity(mut checks: Vec<HealthCheck>) -> (Vec<HealthCheck>, HealthSeverity) {
    checks.sort_by_key(|check| (check.status, check.service_id.is_empty()));
    let status = checks.first().map_or(HealthSeverity::Passing, |check| check.status);
    (checks, status)
}
