//! Defines the nodes, services and health checks of the catalog.

use std::collections::BTreeMap;

use lictor_base::model::cause::{CheckCause, CheckTexts};
use lictor_base::model::health::HealthSeverity;
use lictor_base::model::report::caveat::NodeDnsState;
use serde::{Deserialize, Serialize};

/// An element of `/v1/catalog/nodes` or `/v1/catalog/service/NAME`.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct CatalogNode {
    #[serde(rename = "ID")]
    pub(crate) id: String,
    #[serde(rename = "Node")]
    pub(crate) name: String,
    pub(crate) address: String,
    pub(crate) datacenter: String,
    pub(crate) tagged_addresses: Option<BTreeMap<String, String>>,
    #[serde(alias = "NodeMeta")]
    pub(crate) meta: Option<BTreeMap<String, String>>,
}

/// The response of `/v1/catalog/node/NAME`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct NodeServices {
    /// Keyed by service ID.
    pub(crate) services: Option<BTreeMap<String, AgentService>>,
}

/// An element of `/v1/internal/ui/nodes`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct NodeInfo {
    pub(crate) node: String,
    #[serde(default)]
    pub(crate) address: String,
    pub(crate) services: Option<Vec<AgentService>>,
    pub(crate) checks: Option<Vec<HealthCheck>>,
    #[serde(flatten)]
    pub(crate) dns: NodeDnsState,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct AgentService {
    #[serde(rename = "ID", default)]
    pub(crate) id: String,
    pub(crate) service: String,
    pub(crate) tags: Option<Vec<String>>,
    /// The service's address. Empty if the service uses its node's address.
    #[serde(default)]
    pub(crate) address: String,
    #[serde(default)]
    pub(crate) port: u16,
    /// Only the agent API reports it.
    #[serde(default)]
    pub(crate) datacenter: String,
    pub(crate) meta: Option<BTreeMap<String, String>>,
}

/// An element of `/v1/agent/health/service/name/NAME`: an instance as its own agent knows it.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct LocalInstance {
    pub(crate) service: AgentService,
    pub(crate) checks: Option<Vec<HealthCheck<Option<String>>>>,
}

/// A health check. `S` is the type of the `status` field; use `Option<String>` to decode checks
/// whose status may be unknown or missing.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct HealthCheck<S = HealthSeverity> {
    pub(crate) node: String,
    #[serde(rename = "CheckID", default)]
    pub(crate) id: String,
    #[serde(default)]
    pub(crate) name: String,
    pub(crate) status: S,
    /// The check's notes. For a maintenance check, they contain the reason for the maintenance.
    #[serde(default)]
    pub(crate) notes: String,
    #[serde(default)]
    pub(crate) output: String,
    /// The ID of the checked service. Empty for a node-level check.
    #[serde(rename = "ServiceID", default)]
    pub(crate) service_id: String,
    #[serde(rename = "Type", default, skip_serializing)]
    pub(crate) kind: String,
    #[serde(default)]
    pub(crate) cause: CheckCause,
}

impl HealthCheck {
    pub(crate) fn texts(&self) -> CheckTexts<'_> {
        let Self { id, name, notes, output, .. } = self;
        CheckTexts { id, name, notes, output, is_probed: !self.kind.is_empty() }
    }

    pub(crate) fn one_line_summary(&self) -> &str {
        self.texts().summarize()
    }
}
