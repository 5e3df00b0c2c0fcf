//! Serializes agent information: `/v1/agent/self`, `/v1/agent/members` and the health of local
//! services.

use std::collections::BTreeMap;

use lictor_base::model::cluster::member::{Member, MemberTags};
use lictor_base::model::node::Meta;
use lictor_base::model::version::{BUILD_REVISION, CONSUL_VERSION};
use serde::Serialize;

use crate::json::check::CheckJson;
use crate::json::coordinate::CoordinateJson;
use crate::json::service::AgentServiceJson;
use crate::json::{AsDisplay, EmptyObject};

/// A gossip pool member. The protocol versions are those of Consul 1.8.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct MemberJson<'a> {
    name: &'a str,
    /// The member's gossip address.
    addr: AsDisplay<'a, std::net::IpAddr>,
    port: u16,
    /// Gossip tags, such as role, datacenter and version.
    tags: BTreeMap<&'a String, &'a String>,
    /// The numeric code of the member's status (alive, failed, etc.).
    status: u8,
    /// Oldest supported gossip protocol version.
    protocol_min: u8,
    /// Newest supported gossip protocol version.
    protocol_max: u8,
    /// Gossip protocol version in use.
    protocol_cur: u8,
    /// Oldest supported version of Serf's message format, which memberlist calls the delegate
    /// protocol.
    delegate_min: u8,
    /// Newest supported version of Serf's message format.
    delegate_max: u8,
    /// Version of Serf's message format in use.
    delegate_cur: u8,
}

impl<'a> MemberJson<'a> {
    pub(crate) fn new(member: &'a Member) -> Self {
        Self {
            name: member.name.as_str(),
            addr: AsDisplay(&member.address),
            port: member.port,
            // Only servers can interpret the tag for problems.
            tags: member
                .tags
                .as_map()
                .iter()
                .filter(|(key, _)| !MemberTags::INTERNAL.contains(&key.as_str()))
                .collect(),
            status: member.status as u8,
            protocol_min: 1,
            protocol_max: 5,
            protocol_cur: 2,
            delegate_min: 2,
            delegate_max: 5,
            delegate_cur: 4,
        }
    }
}

/// The response of `/v1/agent/self`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct AgentSelfJson<'a> {
    /// The basic settings, such as node name and datacenter, which clients read from the `Config`
    /// field.
    pub config: AgentSelfConfigJson<'a>,
    pub debug_config: serde_json::Value,
    /// The node's network coordinate, or `null` if coordinates are disabled.
    pub coord: Option<CoordinateJson>,
    /// This agent's entry in the gossip pool.
    pub member: Option<MemberJson<'a>>,
    pub stats: BTreeMap<String, BTreeMap<String, String>>,
    pub meta: &'a Meta,
    /// Support for xDS, Envoy's configuration API. Newer clients expect this field.
    #[serde(rename = "xDS")]
    pub xds: XdsJson,
}

/// Describes xDS support for mesh proxies, of which lictor has none.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct XdsJson {
    /// Supported proxies and their versions; always empty.
    supported_proxies: EmptyObject,
    /// The xDS port. Always -1, the value for a disabled listener.
    port: i8,
}

impl Default for XdsJson {
    fn default() -> Self {
        Self { supported_proxies: EmptyObject::default(), port: -1 }
    }
}

/// The response of `/v1/agent/version`.
#[derive(Serialize)]
pub(crate) struct VersionJson {
    /// Identifies the program. Consul reports its Git commit here.
    #[serde(rename = "SHA")]
    sha: &'static str,
    /// Always the date that Consul reports if it does not know its own. Clients decode it as a time.
    #[serde(rename = "BuildDate")]
    build_date: &'static str,
    /// The Consul version that lictor reports, which clients use to detect features.
    #[serde(rename = "HumanVersion")]
    human_version: &'static str,
    /// FIPS 140 compliance; always empty.
    #[serde(rename = "FIPS")]
    fips: &'static str,
}

impl VersionJson {
    pub(crate) fn current() -> Self {
        Self {
            sha: BUILD_REVISION,
            build_date: "1970-01-01T00:00:01Z",
            human_version: CONSUL_VERSION,
            fips: "",
        }
    }
}

/// The `Config` object of `/v1/agent/self`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct AgentSelfConfigJson<'a> {
    pub datacenter: &'a str,
    pub node_name: &'a str,
    #[serde(rename = "NodeID")]
    pub node_id: &'a str,
    /// Identifies the build.
    pub revision: &'static str,
    pub server: bool,
    pub version: &'static str,
}

/// The health of one local service, as returned by `/v1/agent/health/service/*`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct LocalHealthJson<'a> {
    /// The worst check status, or `maintenance`.
    pub aggregated_status: &'static str,
    pub service: Option<AgentServiceJson<'a>>,
    /// The service's checks and the node's checks.
    pub checks: Option<Vec<CheckJson<'a>>>,
}
