//! Defines the responses about join tokens, machines and the cluster CA.

use std::net::SocketAddr;

use lictor_base::model::enrolment::Digest;
use serde::{Deserialize, Serialize};

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(in crate::cli) struct JoinTokenEntry {
    #[serde(rename = "ID")]
    pub(in crate::cli) id: String,
    pub(in crate::cli) status: String,
    pub(in crate::cli) server: bool,
    pub(in crate::cli) uses: u32,
    pub(in crate::cli) used: u32,
    pub(in crate::cli) services: Vec<String>,
    create_time: String,
    pub(in crate::cli) expiration_time: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(in crate::cli) struct CreatedJoinToken {
    #[serde(flatten)]
    pub(in crate::cli) entry: JoinTokenEntry,
    pub(in crate::cli) servers: Vec<SocketAddr>,
    #[serde(rename = "CAHash")]
    pub(in crate::cli) ca_hash: Digest,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(in crate::cli) struct MachineEntry {
    pub(in crate::cli) node: String,
    #[serde(rename = "ID")]
    id: String,
    pub(in crate::cli) server: bool,
    pub(in crate::cli) services: Vec<String>,
    key_hash: String,
    /// Empty for the first server.
    #[serde(rename = "JoinTokenID")]
    pub(in crate::cli) join_token_id: String,
    pub(in crate::cli) enrol_time: String,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(in crate::cli) struct ClusterCa {
    pub(in crate::cli) generation: u64,
    #[serde(rename = "CAHash")]
    pub(in crate::cli) ca_hash: String,
    pub(in crate::cli) create_time: String,
    #[serde(rename = "CertificateTTL")]
    pub(in crate::cli) certificate_ttl: String,
    pub(in crate::cli) previous_trusted_until: Option<String>,
    pub(in crate::cli) certificate: String,
    /// Missing from the responses of servers up to 0.7.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::cli) trusted_certificates: Option<Vec<String>>,
}

pub(in crate::cli) fn role_label(is_server: bool) -> &'static str {
    if is_server { "server" } else { "client" }
}

/// Formats service patterns as `invite -services` accepts them. An empty list allows all services.
pub(in crate::cli) fn services_label(services: &[String]) -> String {
    if services.is_empty() { "*".to_owned() } else { services.join(",") }
}
