//! Defines the responses about join tokens, machines and the cluster CA.

use std::net::SocketAddr;

use lictor_base::model::cluster::enrolment::Digest;
use serde::{Deserialize, Serialize};

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct JoinTokenEntry {
    #[serde(rename = "ID")]
    pub(crate) id: String,
    pub(crate) status: String,
    pub(crate) server: bool,
    pub(crate) uses: u32,
    pub(crate) used: u32,
    pub(crate) services: Vec<String>,
    create_time: String,
    pub(crate) expiration_time: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct CreatedJoinToken {
    #[serde(flatten)]
    pub(crate) entry: JoinTokenEntry,
    pub(crate) servers: Vec<SocketAddr>,
    #[serde(rename = "CAHash")]
    pub(crate) ca_hash: Digest,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct MachineEntry {
    pub(crate) node: String,
    #[serde(rename = "ID")]
    id: String,
    pub(crate) server: bool,
    pub(crate) services: Vec<String>,
    key_hash: String,
    /// Empty for the first server.
    #[serde(rename = "JoinTokenID")]
    pub(crate) join_token_id: String,
    pub(crate) enrol_time: String,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ClusterCa {
    pub(crate) generation: u64,
    #[serde(rename = "CAHash")]
    pub(crate) ca_hash: String,
    pub(crate) create_time: String,
    #[serde(rename = "CertificateTTL")]
    pub(crate) certificate_ttl: String,
    pub(crate) previous_trusted_until: Option<String>,
    pub(crate) certificate: String,
    pub(crate) trusted_certificates: Vec<String>,
}

pub(crate) fn role_label(is_server: bool) -> &'static str {
    if is_server { "server" } else { "client" }
}

/// Formats service patterns as `invite -services` accepts them. An empty list allows all services.
pub(crate) fn services_label(services: &[String]) -> String {
    if services.is_empty() { "*".to_owned() } else { services.join(",") }
}
