//! Defines the responses of `/v1/operator/*`. A field named `rest` preserves unknown fields for
//! `-format json`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct RaftConfiguration {
    pub(crate) servers: Vec<RaftServer>,
    index: u64,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct RaftServer {
    #[serde(rename = "ID")]
    pub(crate) id: String,
    pub(crate) node: String,
    pub(crate) address: String,
    pub(crate) leader: bool,
    #[serde(default)]
    pub(crate) protocol_version: String,
    pub(crate) voter: bool,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct AutopilotState {
    pub(crate) healthy: bool,
    pub(crate) failure_tolerance: u64,
    /// The number of servers that could fail without losing quorum, if all servers were healthy
    /// now.
    pub(crate) optimistic_failure_tolerance: u64,
    pub(crate) leader: String,
    pub(crate) voters: Vec<String>,
    /// Keyed by server ID.
    pub(crate) servers: BTreeMap<String, AutopilotServer>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct AutopilotServer {
    pub(crate) name: String,
    pub(crate) address: String,
    pub(crate) version: String,
    pub(crate) status: String,
    pub(crate) node_type: String,
    pub(crate) node_status: String,
    pub(crate) healthy: bool,
    pub(crate) last_contact: String,
    pub(crate) last_term: u64,
    pub(crate) last_index: u64,
    #[serde(flatten)]
    rest: BTreeMap<String, Value>,
}

/// The response of `/v1/operator/autopilot/health`.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct OperatorHealth {
    pub(crate) servers: Vec<OperatorServerHealth>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct OperatorServerHealth {
    pub(crate) name: String,
    #[serde(default)]
    pub(crate) leader: bool,
    #[serde(default)]
    pub(crate) voter: bool,
    #[serde(default)]
    pub(crate) healthy: bool,
    /// Whether the server rejects writes because its disk is full.
    #[serde(default)]
    pub(crate) disk_full: bool,
}

/// The encryption keys of one gossip pool, each with the number of agents that have it.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct KeyringResponse {
    #[serde(rename = "WAN")]
    pub(crate) wan: bool,
    pub(crate) datacenter: String,
    pub(crate) keys: BTreeMap<String, usize>,
    pub(crate) primary_keys: BTreeMap<String, usize>,
    pub(crate) num_nodes: usize,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct OperatorUsage {
    /// Keyed by datacenter.
    pub(crate) usage: BTreeMap<String, ServiceUsage>,
    #[serde(flatten)]
    rest: BTreeMap<String, Value>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ServiceUsage {
    pub(crate) nodes: u64,
    pub(crate) services: u64,
    pub(crate) service_instances: u64,
    /// The number of service instances, excluding those that the servers register for themselves.
    pub(crate) billable_service_instances: u64,
    #[serde(flatten)]
    rest: BTreeMap<String, Value>,
}
