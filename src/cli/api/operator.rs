//! Defines the responses of `/v1/operator/*`. A field named `rest` preserves unknown fields for
//! `-format json`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(in crate::cli) struct RaftConfiguration {
    pub(in crate::cli) servers: Vec<RaftServer>,
    index: u64,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(in crate::cli) struct RaftServer {
    #[serde(rename = "ID")]
    pub(in crate::cli) id: String,
    pub(in crate::cli) node: String,
    pub(in crate::cli) address: String,
    pub(in crate::cli) leader: bool,
    #[serde(default)]
    pub(in crate::cli) protocol_version: String,
    pub(in crate::cli) voter: bool,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(in crate::cli) struct AutopilotState {
    pub(in crate::cli) healthy: bool,
    pub(in crate::cli) failure_tolerance: u64,
    /// The number of servers that could fail without losing quorum, if all servers were healthy
    /// now.
    pub(in crate::cli) optimistic_failure_tolerance: u64,
    pub(in crate::cli) leader: String,
    pub(in crate::cli) voters: Vec<String>,
    /// Keyed by server ID.
    pub(in crate::cli) servers: BTreeMap<String, AutopilotServer>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(in crate::cli) struct AutopilotServer {
    pub(in crate::cli) name: String,
    pub(in crate::cli) address: String,
    pub(in crate::cli) version: String,
    pub(in crate::cli) status: String,
    pub(in crate::cli) node_type: String,
    pub(in crate::cli) node_status: String,
    pub(in crate::cli) healthy: bool,
    pub(in crate::cli) last_contact: String,
    pub(in crate::cli) last_term: u64,
    pub(in crate::cli) last_index: u64,
    #[serde(flatten)]
    rest: BTreeMap<String, Value>,
}

/// The response of `/v1/operator/autopilot/health`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(in crate::cli) struct OperatorHealth {
    pub(in crate::cli) servers: Vec<OperatorServerHealth>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(in crate::cli) struct OperatorServerHealth {
    pub(in crate::cli) name: String,
    #[serde(default)]
    pub(in crate::cli) leader: bool,
    #[serde(default)]
    pub(in crate::cli) voter: bool,
    #[serde(default)]
    pub(in crate::cli) healthy: bool,
    /// Whether the server rejects writes because its disk is full.
    #[serde(default)]
    pub(in crate::cli) disk_full: bool,
}

/// The encryption keys of one gossip pool, each with the number of agents that have it.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(in crate::cli) struct KeyringResponse {
    #[serde(rename = "WAN")]
    pub(in crate::cli) wan: bool,
    pub(in crate::cli) datacenter: String,
    pub(in crate::cli) keys: BTreeMap<String, usize>,
    pub(in crate::cli) primary_keys: BTreeMap<String, usize>,
    pub(in crate::cli) num_nodes: usize,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(in crate::cli) struct OperatorUsage {
    /// Keyed by datacenter.
    pub(in crate::cli) usage: BTreeMap<String, ServiceUsage>,
    #[serde(flatten)]
    rest: BTreeMap<String, Value>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(in crate::cli) struct ServiceUsage {
    pub(in crate::cli) nodes: u64,
    pub(in crate::cli) services: u64,
    pub(in crate::cli) service_instances: u64,
    /// The number of service instances, excluding those that the servers register for themselves.
    pub(in crate::cli) billable_service_instances: u64,
    #[serde(flatten)]
    rest: BTreeMap<String, Value>,
}
