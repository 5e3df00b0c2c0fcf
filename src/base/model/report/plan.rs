//! Defines the request and the response of `/v1/catalog/plan`, which predicts how DNS would change if
//! nodes reloaded other service files.
//!
//! A request has only the parts of the definitions that affect DNS, and therefore no secrets.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::model::address::Address;
use crate::model::definition::{CheckDefinition, ServiceDefinition};
use crate::model::health::HealthStatus;
use crate::model::maintenance::Failback;
use crate::model::name::{CheckId, NodeName, ServiceId, ServiceName};
use crate::model::number::Priority;
use crate::util::is_default;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct PlanRequest {
    pub nodes: Vec<NodeFiles>,
}

/// All services and checks that the files of one node would define.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NodeFiles {
    /// `None` for the node of the agent that receives the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeName>,
    /// Whether the node may be missing from the catalog.
    #[serde(rename = "New", skip_serializing_if = "is_default")]
    pub is_new: bool,
    pub services: Vec<PlannedService>,
    pub checks: Vec<PlannedCheck>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct PlannedService {
    #[serde(rename = "ID")]
    pub id: ServiceId,
    pub name: ServiceName,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<Address>,
    /// Whether the address is a template, which only the node itself can render.
    #[serde(default, rename = "AddressTemplate", skip_serializing_if = "is_default")]
    pub has_address_template: bool,
    #[serde(default)]
    pub port: u16,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub ports: BTreeMap<String, u16>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub priority: Priority,
    #[serde(default, skip_serializing_if = "is_default")]
    pub failback: Failback,
    #[serde(default, skip_serializing_if = "is_default")]
    pub enable_tag_override: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct PlannedCheck {
    #[serde(rename = "ID")]
    pub id: CheckId,
    #[serde(default, rename = "ServiceID", skip_serializing_if = "Option::is_none")]
    pub service_id: Option<ServiceId>,
    /// The status before the first result, if the definition sets one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status: Option<HealthStatus>,
    /// Whether a client reports the results, instead of the agent.
    #[serde(default, rename = "TTL", skip_serializing_if = "is_default")]
    pub is_ttl: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alias: Option<AliasTarget>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct AliasTarget {
    /// `None` for the check's own node.
    pub node: Option<NodeName>,
    /// `None` for the node as a whole.
    #[serde(rename = "ServiceID")]
    pub service_id: Option<ServiceId>,
}

impl NodeFiles {
    /// `checks` are those that are defined outside the services.
    #[must_use]
    pub fn new(services: &[ServiceDefinition], checks: &[CheckDefinition]) -> Self {
        let checks = services.iter().flat_map(|it| &it.checks).chain(checks);
        Self {
            services: services.iter().map(PlannedService::from).collect(),
            checks: checks.map(PlannedCheck::from).collect(),
            ..Self::default()
        }
    }
}

impl From<&ServiceDefinition> for PlannedService {
    fn from(service: &ServiceDefinition) -> Self {
        Self {
            id: service.id.clone(),
            name: service.name.clone(),
            tags: service.tags.iter().map(ToString::to_string).collect(),
            address: service.address.clone(),
            has_address_template: false,
            port: service.port,
            ports: service.ports.iter().map(|it| (it.name.clone(), it.port)).collect(),
            priority: service.priority,
            failback: service.failback,
            enable_tag_override: service.enable_tag_override,
        }
    }
}

impl From<&CheckDefinition> for PlannedCheck {
    fn from(check: &CheckDefinition) -> Self {
        Self {
            id: check.id.clone(),
            service_id: check.service_id.clone(),
            status: check.initial_status,
            is_ttl: check.probe.ttl().is_some(),
            alias: check.probe.alias_target().map(|(node, service)| AliasTarget {
                node: node.cloned(),
                service_id: service.cloned(),
            }),
        }
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct PlanReport {
    /// Grouped by service, each beginning with its name without a tag. Lost services come first, and
    /// new ones last.
    pub changes: Vec<NameChange>,
    /// The services that would lose their last instance in DNS.
    pub lost_services: Vec<String>,
    /// Sentences about what the changes may lack.
    pub notes: Vec<String>,
}

/// The change of one DNS name, after all new checks have passed.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct NameChange {
    pub name: String,
    pub service: String,
    pub tag: Option<String>,
    pub port_name: Option<String>,
    /// The instances in address answers, wherever the client is.
    pub instances: InstanceDifference,
    /// The instances with a worse priority, which only SRV answers contain.
    pub standbys: InstanceDifference,
    /// The number of instances that enter DNS only once a check has passed.
    pub awaiting_checks: usize,
    /// Whether the name loses all its instances until then.
    pub has_gap: bool,
    /// The nodes of the standbys that would take over.
    pub takeover: Vec<String>,
    /// The nodes of the primaries that would stay out of DNS until an operator releases them.
    pub held_primaries: Vec<String>,
    /// The nodes and addresses that have looked up a lost service in the last hour.
    pub requested_by: Vec<String>,
    /// An existing or requested service whose name resembles that of a new one.
    pub similar_name: Option<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct InstanceDifference {
    pub before: usize,
    pub after: usize,
    pub added: Vec<Endpoint>,
    pub removed: Vec<Endpoint>,
    pub moved: Vec<EndpointMove>,
}

/// An instance as DNS shows it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Endpoint {
    pub node: String,
    /// Empty if it is unknown, because the node is new.
    pub address: String,
    pub port: u16,
}

/// Another address or port on the same node.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct EndpointMove {
    pub before: Endpoint,
    pub after: Endpoint,
}

impl PlanReport {
    #[must_use]
    pub fn count_held_primaries(&self) -> usize {
        self.changes.iter().map(|it| it.held_primaries.len()).sum()
    }
}

impl NameChange {
    /// Returns whether the name has neither a tag nor a named port.
    #[must_use]
    pub fn is_of_whole_service(&self) -> bool {
        self.tag.is_none() && self.port_name.is_none()
    }
}

impl InstanceDifference {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.added.is_empty() && self.removed.is_empty() && self.moved.is_empty()
    }
}
