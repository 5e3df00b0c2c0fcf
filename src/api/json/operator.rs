//! Serializes the `/v1/operator` responses: Raft servers, keyrings, autopilot configuration and
//! health, and usage counts.

use std::collections::BTreeMap;

use lictor_base::model::cluster::autopilot::AutopilotEntry;
use lictor_base::model::number::Revision;
use lictor_base::model::service::CONSUL_SERVICE;
use lictor_base::model::time::GoDuration;
use lictor_state::catalog::View;
use lictor_state::cluster::ClusterHealth;
use serde::{Deserialize, Serialize};

use crate::response::QueryMeta;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct RaftConfigurationJson {
    pub servers: Vec<RaftServerJson>,
    /// Index of the Raft log entry that contains this configuration.
    pub index: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct RaftServerJson {
    /// The server's node UUID, or its numeric Raft ID if the UUID is unknown.
    #[serde(rename = "ID")]
    pub id: String,
    pub node: String,
    /// The server's RPC address.
    pub address: String,
    pub leader: bool,
    /// The Raft protocol version.
    pub protocol_version: &'static str,
    pub voter: bool,
}

/// The encryption keys of one gossip pool.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct KeyringJson {
    /// True for the WAN pool, false for a LAN pool.
    #[serde(rename = "WAN")]
    pub wan: bool,
    /// The datacenter of the server that queried the pool.
    pub datacenter: String,
    /// Always empty, because lictor has no network segments.
    pub segment: &'static str,
    /// Number of members that have each key installed.
    pub keys: BTreeMap<String, usize>,
    /// Number of members that encrypt with each key.
    pub primary_keys: BTreeMap<String, usize>,
    /// Number of members in the pool.
    pub num_nodes: usize,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct AutopilotConfigJson {
    cleanup_dead_servers: bool,
    /// Longest time a server may be out of contact with the leader and still be healthy.
    last_contact_threshold: String,
    /// Maximum number of log entries by which a healthy server may lag.
    max_trailing_logs: u64,
    /// Autopilot does not remove a failed server if that would leave fewer than this many servers.
    min_quorum: u64,
    /// How long a new server must be healthy before it counts as stable.
    server_stabilization_time: String,
    redundancy_zone_tag: String,
    disable_upgrade_migration: bool,
    upgrade_version_tag: String,
    create_index: Revision,
    modify_index: Revision,
}

impl AutopilotConfigJson {
    /// Converts the stored configuration, or the defaults if `entry` is `None`.
    pub(crate) fn new(entry: Option<&AutopilotEntry>) -> Self {
        let settings = entry.map_or_default(|entry| entry.settings.clone());
        Self {
            cleanup_dead_servers: settings.cleanup_dead_servers,
            last_contact_threshold: GoDuration(settings.last_contact_threshold).to_string(),
            max_trailing_logs: settings.max_trailing_logs,
            min_quorum: settings.min_quorum,
            server_stabilization_time: GoDuration(settings.server_stabilization_time).to_string(),
            redundancy_zone_tag: settings.redundancy_zone_tag,
            disable_upgrade_migration: settings.disable_upgrade_migration,
            upgrade_version_tag: settings.upgrade_version_tag,
            create_index: entry.map_or_default(|entry| entry.create_revision),
            modify_index: entry.map_or_default(|entry| entry.modify_revision),
        }
    }
}

/// The response of `/v1/operator/autopilot/health`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct AutopilotHealthJson {
    /// True if all servers are healthy.
    pub healthy: bool,
    /// Number of voters that can fail without the cluster losing quorum.
    failure_tolerance: usize,
    servers: Vec<ServerHealthJson>,
}

impl AutopilotHealthJson {
    pub(crate) fn new(servers: Vec<ServerHealthJson>, health: &ClusterHealth) -> Self {
        let failure_tolerance = health.failure_tolerance;
        Self { healthy: health.is_healthy, failure_tolerance, servers }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ServerHealthJson {
    /// The server's node UUID, or its numeric Raft ID if the UUID is unknown.
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    /// The server's RPC address.
    pub address: String,
    /// The server's member status in the gossip pool.
    pub serf_status: &'static str,
    pub version: String,
    pub leader: bool,
    /// Time since the server's last contact with the leader.
    pub last_contact: String,
    /// Term of the server's last log entry.
    pub last_term: u64,
    /// Index of the server's last log entry.
    pub last_index: u64,
    pub healthy: bool,
    pub voter: bool,
    /// When the server's health last changed.
    pub stable_since: String,
    /// True if the server rejects writes because its disk is full. Omitted when false, because
    /// Consul has no such field.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub disk_full: bool,
}

/// The response of `/v1/operator/autopilot/state`, which newer clients use.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct AutopilotStateJson {
    /// True if all servers are healthy.
    healthy: bool,
    /// Number of voters that can fail without the cluster losing quorum.
    failure_tolerance: usize,
    /// Consul Enterprise counts standby servers here. In lictor it always equals
    /// `failure_tolerance`.
    optimistic_failure_tolerance: usize,
    /// Keyed by server ID.
    servers: BTreeMap<String, ServerStateJson>,
    /// The leader's ID, or empty if there is no leader.
    leader: String,
    /// The IDs of the voting servers.
    voters: Vec<String>,
}

/// One server in the `/v1/operator/autopilot/state` response.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ServerStateJson {
    /// The fields that `/v1/operator/autopilot/health` also reports.
    #[serde(flatten)]
    health: ServerHealthJson,
    /// The server's member status in the gossip pool.
    node_status: &'static str,
    /// `leader`, `voter` or `non-voter`.
    status: &'static str,
    /// The server's intended role; always `voter`.
    node_type: &'static str,
}

impl AutopilotStateJson {
    pub(crate) fn new(health: AutopilotHealthJson) -> Self {
        let voters = health.servers.iter().filter(|server| server.voter);
        let voters: Vec<String> = voters.map(|server| server.id.clone()).collect();
        let leader = health.servers.iter().find(|server| server.leader);
        let leader = leader.map_or_default(|server| server.id.clone());
        let servers = health.servers.into_iter().map(|server| {
            let status = match (server.leader, server.voter) {
                (true, _) => "leader",
                (false, true) => "voter",
                (false, false) => "non-voter",
            };
            let node_status = server.serf_status;
            let node_type = "voter";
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

/// The response of `/v1/operator/usage`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct UsageJson {
    /// Keyed by datacenter.
    usage: BTreeMap<String, UsageCountsJson>,
    /// The same value as the `X-Consul-Index` header.
    index: Revision,
    /// Milliseconds since the last contact with the leader.
    last_contact: u128,
    known_leader: bool,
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

/// The usage counts of one datacenter.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct UsageCountsJson {
    nodes: usize,
    services: usize,
    service_instances: usize,
    /// The number of service mesh instances of each kind; always 0.
    connect_service_instances: BTreeMap<String, usize>,
    /// All instances except those of the servers' own `consul` service.
    billable_service_instances: usize,
}

impl UsageCountsJson {
    pub(crate) fn new(view: &View) -> Self {
        let instances = view.services().map(|entry| entry.instances.len()).sum();
        let server_instances =
            view.service(CONSUL_SERVICE).map_or(0, |entry| entry.instances.len());
        Self {
            nodes: view.node_count(),
            services: view.services().count(),
            service_instances: instances,
            connect_service_instances: MESH_KINDS.map(|kind| (kind.to_owned(), 0)).into(),
            billable_service_instances: instances.saturating_sub(server_instances),
        }
    }
}

/// The service kinds that exist only in a service mesh.
const MESH_KINDS: [&str; 6] = [
    "api-gateway",
    "connect-native",
    "connect-proxy",
    "ingress-gateway",
    "mesh-gateway",
    "terminating-gateway",
];
