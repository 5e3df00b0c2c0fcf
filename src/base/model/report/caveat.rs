//! Defines what `status` and the web UI must say about an instance beyond its checks' statuses.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::model::name::{NodeName, ServiceName};
use crate::model::time::Now;

/// The fields that `?dns` adds to a node in `/v1/internal/ui/nodes`. Instances appear by their ID.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NodeDnsState {
    /// The instances that SRV answers exclude. Consul omits the field.
    #[serde(rename = "NotInDNS", skip_serializing_if = "Option::is_none")]
    pub not_in_dns: Option<Vec<String>>,
    /// The instances that only SRV answers include, because of their priority.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub standby: BTreeSet<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lost: Vec<LostInstance>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub caveats: BTreeMap<String, Caveat>,
    /// The node checks that have had no result yet.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub starting_checks: BTreeSet<String>,
    /// Whether the catalog lacks a change of the requested `?service` on this node.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unsynced: bool,
}

/// An instance that was deregistered because it crashed, as reported by its agent, or the last
/// instance of a service that is still requested, as reported by a server.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct LostInstance {
    #[serde(rename = "ID")]
    pub id: String,
    pub service: ServiceName,
    #[serde(rename = "Output")]
    pub cause: String,
    /// The node of the instance, if a server reports it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vanished_from: Option<NodeName>,
    #[serde(skip)]
    pub since: Now,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Caveat {
    pub kind: CaveatKind,
    /// The reason, or what the operator should do.
    pub text: String,
    /// The first line of the output, if the instance is starting and a run of a check has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CaveatKind {
    /// Nothing runs one of its checks.
    #[serde(rename = "not checked")]
    NotChecked,
    /// It has a host name, so A and AAAA answers omit it in favor of other instances.
    #[serde(rename = "SRV only")]
    SrvOnly,
    /// DNS cannot serve its address.
    #[serde(rename = "bad address")]
    BadAddress,
    /// It is critical only because of checks whose target still has time to start, or it is healthy
    /// only at the address that it is leaving.
    #[serde(rename = "starting")]
    Starting,
    /// The DNS token of an agent cannot read it, and clients of that agent request it.
    #[serde(rename = "denied")]
    Denied,
    /// Its source cannot confirm its health. This also stands for the kinds of later versions.
    #[serde(rename = "unconfirmed", other)]
    Unconfirmed,
}

impl CaveatKind {
    /// Returns the word that replaces "passing" if the instance's health is unknown.
    #[must_use]
    pub fn unknown_health(self) -> Option<&'static str> {
        match self {
            Self::NotChecked => Some("not checked"),
            Self::Denied => Some("denied"),
            Self::Unconfirmed => Some("unconfirmed"),
            Self::SrvOnly | Self::BadAddress | Self::Starting => None,
        }
    }
}
