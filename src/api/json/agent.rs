//! What an agent says of itself and of the others: `/v1/agent/self`, `/v1/agent/members`, local health.

use std::collections::BTreeMap;

use lictor_base::model::member::Member;
use lictor_base::model::node::Meta;
use lictor_base::model::version::{BUILD_REVISION, CONSUL_VERSION};
use serde::Serialize;

use crate::json::check::CheckJson;
use crate::json::coordinate::CoordinateJson;
use crate::json::service::AgentServiceJson;
use crate::json::{AsDisplay, EmptyObject};

/// An agent that the gossip sees. The protocol numbers are those that Consul 1.8 speaks.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct MemberJson<'a> {
    name: &'a str,
    /// Where its gossip is reached.
    addr: AsDisplay<'a, std::net::IpAddr>,
    port: u16,
    /// Role, datacenter, version.
    tags: &'a BTreeMap<String, String>,
    /// What is known of its life, as a number.
    status: u8,
    /// Oldest gossip protocol that it understands.
    protocol_min: u8,
    /// Newest gossip protocol that it understands.
    protocol_max: u8,
    /// Gossip protocol that it speaks.
    protocol_cur: u8,
    /// Oldest message format that it understands.
    delegate_min: u8,
    /// Newest message format that it understands.
    delegate_max: u8,
    /// Message format that it speaks.
    delegate_cur: u8,
}

impl<'a> MemberJson<'a> {
    pub(crate) fn new(member: &'a Member) -> Self {
        Self {
            name: member.name.as_str(),
            addr: AsDisplay(&member.address),
            port: member.port,
            tags: &member.tags,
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

/// `/v1/agent/self`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct AgentSelfJson<'a> {
    /// What clients look at.
    pub config: AgentSelfConfigJson<'a>,
    pub debug_config: serde_json::Value,
    /// Where it is in the network's coordinates; `null` where it does not say so.
    pub coord: Option<CoordinateJson>,
    /// What the gossip sees of it.
    pub member: Option<MemberJson<'a>>,
    pub stats: BTreeMap<String, BTreeMap<String, String>>,
    pub meta: &'a Meta,
    /// What proxies of the mesh are offered; newer clients look for it.
    #[serde(rename = "xDS")]
    pub xds: XdsJson,
}

/// What proxies of the mesh are offered: nothing.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct XdsJson {
    /// The proxies that are served, with their versions.
    supported_proxies: EmptyObject,
    /// The port that they ask; -1 where there is none, as of any listener.
    port: i8,
}

impl Default for XdsJson {
    fn default() -> Self {
        Self { supported_proxies: EmptyObject::default(), port: -1 }
    }
}

/// `/v1/agent/version`.
#[derive(Serialize)]
pub(crate) struct VersionJson {
    /// Which program it is, where Consul names the commit that it was built from.
    #[serde(rename = "SHA")]
    sha: &'static str,
    /// When it was built; empty where nobody said.
    #[serde(rename = "BuildDate")]
    build_date: &'static str,
    /// The version that clients compare.
    #[serde(rename = "HumanVersion")]
    human_version: &'static str,
    /// What of FIPS 140 it keeps: nothing.
    #[serde(rename = "FIPS")]
    fips: &'static str,
}

impl VersionJson {
    pub(crate) fn current() -> Self {
        Self { sha: BUILD_REVISION, build_date: "", human_version: CONSUL_VERSION, fips: "" }
    }
}

/// `Config` of `/v1/agent/self`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct AgentSelfConfigJson<'a> {
    /// Ours.
    pub datacenter: &'a str,
    pub node_name: &'a str,
    /// This node's UUID.
    #[serde(rename = "NodeID")]
    pub node_id: &'a str,
    /// What it was built from.
    pub revision: &'static str,
    /// Whether it is a server.
    pub server: bool,
    pub version: &'static str,
}

/// The health of a local service: `/v1/agent/health/service/*`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct LocalHealthJson<'a> {
    /// The worst word, or `maintenance`.
    pub aggregated_status: &'static str,
    pub service: Option<AgentServiceJson<'a>>,
    /// What decides about it.
    pub checks: Option<Vec<CheckJson<'a>>>,
}
