//! Servers, their health, the autopilot's settings, and how much there is.

use std::collections::BTreeMap;

use lictor_base::model::autopilot::AutopilotEntry;
use lictor_base::model::number::Revision;
use lictor_base::model::service::CONSUL_SERVICE;
use lictor_base::model::time::GoDuration;
use lictor_state::catalog::View;
use lictor_state::cluster::ClusterHealth;
use serde::Serialize;

use crate::response::QueryMeta;

/// The servers of a cluster.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct RaftConfigurationJson {
    pub servers: Vec<RaftServerJson>,
    /// The log entry that says so.
    pub index: u64,
}

/// A server of a cluster.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct RaftServerJson {
    /// What clients know it by.
    #[serde(rename = "ID")]
    pub id: String,
    pub node: String,
    /// Where its RPC is reached.
    pub address: String,
    /// Whether it leads.
    pub leader: bool,
    /// The version of the protocol among servers.
    pub protocol_version: &'static str,
    /// Whether it votes.
    pub voter: bool,
}

/// The keys of a pool.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct KeyringJson {
    /// Whether it is the pool of all datacenters.
    #[serde(rename = "WAN")]
    pub wan: bool,
    /// Where it was asked.
    pub datacenter: String,
    /// Always empty.
    pub segment: &'static str,
    /// How many members have each key.
    pub keys: BTreeMap<String, usize>,
    /// How many encrypt with it.
    pub primary_keys: BTreeMap<String, usize>,
    /// How many members there are.
    pub num_nodes: usize,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct AutopilotConfigJson {
    /// Whether dead servers are removed.
    cleanup_dead_servers: bool,
    /// How long a healthy server may not have heard the leader.
    last_contact_threshold: String,
    /// How many entries it may be behind.
    max_trailing_logs: u64,
    /// Below how many servers none is removed.
    min_quorum: u64,
    /// How long a new server is watched.
    server_stabilization_time: String,
    redundancy_zone_tag: String,
    disable_upgrade_migration: bool,
    upgrade_version_tag: String,
    /// When they were first there.
    create_index: Revision,
    /// When they last changed.
    modify_index: Revision,
}

impl AutopilotConfigJson {
    /// Shows settings; the defaults where there are none yet.
    pub(crate) fn new(entry: Option<&AutopilotEntry>) -> Self {
        let settings = entry.map(|entry| entry.settings.clone()).unwrap_or_default();
        Self {
            cleanup_dead_servers: settings.cleanup_dead_servers,
            last_contact_threshold: GoDuration(settings.last_contact_threshold).to_string(),
            max_trailing_logs: settings.max_trailing_logs,
            min_quorum: settings.min_quorum,
            server_stabilization_time: GoDuration(settings.server_stabilization_time).to_string(),
            redundancy_zone_tag: settings.redundancy_zone_tag,
            disable_upgrade_migration: settings.disable_upgrade_migration,
            upgrade_version_tag: settings.upgrade_version_tag,
            create_index: entry.map(|entry| entry.create_revision).unwrap_or_default(),
            modify_index: entry.map(|entry| entry.modify_revision).unwrap_or_default(),
        }
    }
}

/// How the servers are.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct AutopilotHealthJson {
    /// Whether all of them are well.
    pub healthy: bool,
    /// How many voters may fail before nothing can be agreed on.
    failure_tolerance: usize,
    servers: Vec<ServerHealthJson>,
}

impl AutopilotHealthJson {
    pub(crate) fn new(servers: Vec<ServerHealthJson>, health: &ClusterHealth) -> Self {
        let failure_tolerance = health.failure_tolerance;
        Self { healthy: health.is_healthy, failure_tolerance, servers }
    }
}

/// How a server is.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ServerHealthJson {
    /// What clients know it by.
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    /// Where its RPC is reached.
    pub address: String,
    /// What the gossip says of it.
    pub serf_status: &'static str,
    /// Which version it runs.
    pub version: String,
    /// Whether it leads.
    pub leader: bool,
    /// How long ago it heard the leader.
    pub last_contact: String,
    /// The last election that it knows of.
    pub last_term: u64,
    /// Its last log entry.
    pub last_index: u64,
    /// Whether it is well.
    pub healthy: bool,
    /// Whether it votes.
    pub voter: bool,
    /// Since when it is as it is.
    pub stable_since: String,
    /// Whether it accepts no writes for want of room on its disk. Consul has no such field, so it is there only then.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub disk_full: bool,
}

/// How the servers are, as newer clients read it.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct AutopilotStateJson {
    /// Whether all of them are well.
    healthy: bool,
    /// How many voters may fail before nothing can be agreed on.
    failure_tolerance: usize,
    /// The same, if it is as well as it can be.
    optimistic_failure_tolerance: usize,
    /// By id.
    servers: BTreeMap<String, ServerStateJson>,
    /// The id of the leader; empty without one.
    leader: String,
    /// The ids of those that vote.
    voters: Vec<String>,
}

/// How a server is, as newer clients read it.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ServerStateJson {
    /// All that older clients read.
    #[serde(flatten)]
    health: ServerHealthJson,
    /// What the gossip says of it.
    node_status: &'static str,
    /// What it is: leads, votes, or neither.
    status: &'static str,
    /// What it is meant to be.
    node_type: &'static str,
}

impl AutopilotStateJson {
    pub(crate) fn new(health: AutopilotHealthJson) -> Self {
        let voters = health.servers.iter().filter(|server| server.voter);
        let voters: Vec<String> = voters.map(|server| server.id.clone()).collect();
        let leader = health.servers.iter().find(|server| server.leader);
        let leader = leader.map(|server| server.id.clone()).unwrap_or_default();
        let servers = health.servers.into_iter().map(|server| {
            let status = match (server.leader, server.voter) {
                (true, _) => "leader",
                (false, true) => "voter",
                (false, false) => "non-voter",
            };
            let (node_status, node_type) = (server.serf_status, "voter");
            (server.id.clone(), ServerStateJson { health: server, node_status, status, node_type })
        });
        Self {
            healthy: health.healthy,
            failure_tolerance: health.failure_tolerance,
            optimistic_failure_tolerance: health.failure_tolerance,
            servers: servers.collect(),
            leader,
            voters,
        }
    }
}

/// How much there is, by datacenter.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct UsageJson {
    /// By datacenter.
    usage: BTreeMap<String, UsageCountsJson>,
    /// What the index header says.
    index: Revision,
    /// Milliseconds since the leader was heard.
    last_contact: u128,
    /// Whether there is a leader.
    known_leader: bool,
    /// How fresh it is.
    consistency_level: &'static str,
}

impl UsageJson {
    pub(crate) fn new(usage: BTreeMap<String, UsageCountsJson>, index: &QueryMeta) -> Self {
        Self {
            usage,
            index: index.revision,
            last_contact: index.last_contact_ms,
            known_leader: index.has_leader,
            consistency_level: index.consistency_name(),
        }
    }
}

/// How much there is in one datacenter.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct UsageCountsJson {
    nodes: usize,
    services: usize,
    /// Instances of all of them.
    service_instances: usize,
    /// Those of the mesh, by kind: there is none.
    connect_service_instances: BTreeMap<&'static str, usize>,
    /// Those that are not the servers themselves.
    billable_service_instances: usize,
}

impl UsageCountsJson {
    /// Counts what is there.
    pub(crate) fn new(view: &View) -> Self {
        let instances = view.services().map(|entry| entry.instances.len()).sum();
        let server_instances =
            view.service(CONSUL_SERVICE).map_or(0, |entry| entry.instances.len());
        Self {
            nodes: view.node_count(),
            services: view.services().count(),
            service_instances: instances,
            connect_service_instances: MESH_KINDS.iter().map(|kind| (*kind, 0)).collect(),
            billable_service_instances: instances.saturating_sub(server_instances),
        }
    }
}

/// The kinds of instances that only a mesh has.
const MESH_KINDS: [&str; 6] = [
    "api-gateway",
    "connect-native",
    "connect-proxy",
    "ingress-gateway",
    "mesh-gateway",
    "terminating-gateway",
];
