//! What an agent answered → nodes and services with what is wrong with them, most urgent first.

use std::collections::HashMap;

use lictor_base::model::check::{NODE_MAINTENANCE, SERVICE_MAINTENANCE_PREFIX};
use serde::{Deserialize, Serialize};

/// What an agent answered.
pub(super) struct AgentAnswers {
    /// `ip:port`; empty without one.
    pub(super) leader: String,
    /// All servers; empty where the agent does not say how they are.
    pub(super) servers: Vec<ServerJson>,
    pub(super) nodes: Vec<NodeJson>,
    /// All checks that are critical or warning.
    pub(super) checks: Vec<CheckJson>,
    /// All services by name, with their instances.
    pub(super) services: Vec<(String, Vec<ReportedInstance>)>,
}

/// The servers, as `/v1/operator/autopilot/health` states them.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ServersJson {
    pub(super) servers: Vec<ServerJson>,
}

/// A server, as far as it matters here.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ServerJson {
    name: String,
    /// Whether it accepts no writes for want of room on its disk.
    #[serde(default)]
    disk_full: bool,
}

/// A node, as the API states it.
#[derive(Deserialize)]
pub(super) struct NodeJson {
    #[serde(rename = "Node")]
    name: String,
    #[serde(rename = "Address", default)]
    address: String,
}

/// An instance, as `/v1/catalog/service` states it.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ReportedInstance {
    node: String,
    #[serde(rename = "ServiceID")]
    id: String,
    /// Its own address, if it has one.
    #[serde(default)]
    service_address: String,
    #[serde(default)]
    address: String,
    #[serde(default)]
    service_port: u16,
}

/// A check, as the API states it.
#[derive(Clone, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct CheckJson {
    node: String,
    #[serde(rename = "CheckID")]
    id: String,
    #[serde(default)]
    pub(super) name: String,
    /// `critical` or `warning`.
    status: StatusLevel,
    /// The reason of a maintenance; anything else of other checks.
    #[serde(default)]
    notes: String,
    /// What the check found.
    #[serde(default)]
    output: String,
    /// The instance that it is about; empty for the node.
    #[serde(rename = "ServiceID", default)]
    pub(super) service_id: String,
}

/// How something is. The first one needs attention first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum StatusLevel {
    Critical,
    Warning,
    /// It was taken out of the answers on purpose.
    Maintenance,
    Passing,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Report {
    /// The leader's address; empty without one.
    pub(super) leader: String,
    /// The leader's node; empty where no node has its address.
    pub(super) leader_node: String,
    /// The servers whose disk is full.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) full_disks: Vec<String>,
    /// The most urgent first, then by name.
    pub(super) nodes: Vec<NodeReport>,
    pub(super) services: Vec<ServiceReport>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct NodeReport {
    pub(super) node: String,
    pub(super) address: String,
    pub(super) status: StatusLevel,
    /// Its own checks that do not pass.
    pub(super) checks: Vec<CheckJson>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ServiceReport {
    pub(super) service: String,
    /// How its worst instance is.
    pub(super) status: StatusLevel,
    /// The most urgent first, then by node and id.
    pub(super) instances: Vec<InstanceLine>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct InstanceLine {
    #[serde(rename = "ID")]
    pub(super) id: String,
    pub(super) node: String,
    /// Where it is reached.
    pub(super) address: String,
    pub(super) port: u16,
    /// How it is, its node included.
    pub(super) status: StatusLevel,
    /// Its checks and its node's that do not pass, the most urgent first.
    pub(super) checks: Vec<CheckJson>,
}

impl Report {
    pub(super) fn of(found: AgentAnswers) -> Self {
        // By node and instance; the node's own have no instance.
        let mut checks: HashMap<(String, String), Vec<CheckJson>> = HashMap::new();
        for mut check in found.checks {
            if check.id == NODE_MAINTENANCE || check.id.starts_with(SERVICE_MAINTENANCE_PREFIX) {
                check.status = StatusLevel::Maintenance;
            }
            checks.entry((check.node.clone(), check.service_id.clone())).or_default().push(check);
        }
        let of = |node: &str, id: &str| {
            checks.get(&(node.to_owned(), id.to_owned())).cloned().unwrap_or_default()
        };
        let nodes = found.nodes.into_iter().map(|node| {
            let (checks, status) = sorted(of(&node.name, ""));
            NodeReport { node: node.name, address: node.address, status, checks }
        });
        let mut nodes: Vec<NodeReport> = nodes.collect();
        nodes.sort_by(|one, other| (one.status, &one.node).cmp(&(other.status, &other.node)));
        let instance = |instance: ReportedInstance| {
            let own = of(&instance.node, &instance.id);
            let (checks, status) = sorted([own, of(&instance.node, "")].concat());
            let ReportedInstance { node, id, service_address, address, service_port: port } =
                instance;
            let address = if service_address.is_empty() { address } else { service_address };
            InstanceLine { id, node, address, port, status, checks }
        };
        let services = found.services.into_iter().map(|(service, instances)| {
            let mut instances: Vec<InstanceLine> = instances.into_iter().map(instance).collect();
            instances.sort_by(|one, other| {
                (one.status, &one.node, &one.id).cmp(&(other.status, &other.node, &other.id))
            });
            let status = instances.first().map_or(StatusLevel::Passing, |first| first.status);
            ServiceReport { service, status, instances }
        });
        let mut services: Vec<ServiceReport> = services.collect();
        services
            .sort_by(|one, other| (one.status, &one.service).cmp(&(other.status, &other.service)));
        let leads = |node: &&NodeReport| {
            let host = found.leader.rsplit_once(':').map_or("", |(host, _)| host);
            !host.is_empty() && host.trim_matches(['[', ']']) == node.address
        };
        let leader_node = nodes.iter().find(leads).map(|node| node.node.clone());
        let leader_node = leader_node.unwrap_or_default();
        let full = found.servers.into_iter().filter(|server| server.disk_full);
        let full_disks = full.map(|server| server.name).collect();
        Self { leader: found.leader, leader_node, full_disks, nodes, services }
    }

    /// The same with what checks say in a line each.
    pub(super) fn brief(mut self) -> Self {
        let instances = self.services.iter_mut().flat_map(|service| &mut service.instances);
        let checks = instances.flat_map(|instance| &mut instance.checks);
        for check in checks.chain(self.nodes.iter_mut().flat_map(|node| &mut node.checks)) {
            check.output = check.summary().to_owned();
            check.notes.clone_from(&check.output);
        }
        self
    }
}

impl StatusLevel {
    /// The word for it.
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
            Self::Maintenance => "maintenance",
            Self::Passing => "passing",
        }
    }
}

impl CheckJson {
    /// What it says in a line: why the maintenance is, or what was found, or at least what was looked at.
    pub(super) fn summary(&self) -> &str {
        let text = if self.status == StatusLevel::Maintenance { &self.notes } else { &self.output };
        let line = text.lines().map(str::trim).find(|line| !line.is_empty());
        line.unwrap_or(&self.name)
    }
}

/// The most urgent first, with how urgent that is. Those about the instance itself say more than its node's.
fn sorted(mut checks: Vec<CheckJson>) -> (Vec<CheckJson>, StatusLevel) {
    checks.sort_by_key(|check| (check.status, check.service_id.is_empty()));
    let status = checks.first().map_or(StatusLevel::Passing, |check| check.status);
    (checks, status)
}
