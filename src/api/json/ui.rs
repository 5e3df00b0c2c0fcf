//! Serializes the `/v1/internal/ui/*` responses: nodes with their services and checks, and
//! summaries of nodes and services.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use lictor_base::model::address::Address;
use lictor_base::model::check::Check;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::{ServiceName, Tag};
use lictor_base::model::node::{Meta, Node};
use lictor_base::model::service::Service;
use lictor_state::catalog::Instance;
use serde::Serialize;

use crate::json::check::CheckJson;
use crate::json::node::LocalityJson;
use crate::json::service::ServiceJson;
use crate::json::{AsDisplay, EmptyObject, non_empty_map};

/// A node with its services and checks.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct NodeDumpJson<'a> {
    /// The node's UUID.
    #[serde(rename = "ID")]
    id: &'a str,
    node: &'a str,
    address: AsDisplay<'a, Address>,
    tagged_addresses: Option<&'a BTreeMap<String, String>>,
    meta: Option<&'a Meta>,
    #[serde(skip_serializing_if = "Option::is_none")]
    locality: Option<LocalityJson<'a>>,
    services: Vec<ServiceJson<'a>>,
    /// The node's checks, including those of its services.
    checks: Vec<CheckJson<'a>>,
}

impl<'a> NodeDumpJson<'a> {
    pub(crate) fn new(
        node: &'a Node,
        services: impl Iterator<Item = &'a Service>,
        checks: impl Iterator<Item = &'a Check>,
    ) -> Self {
        Self {
            id: &node.id,
            node: node.name.as_str(),
            address: AsDisplay(&node.address),
            tagged_addresses: non_empty_map(&node.tagged_addresses),
            meta: non_empty_map(&node.meta),
            locality: node.locality.as_deref().map(LocalityJson::new),
            services: services.map(ServiceJson::new).collect(),
            checks: checks.map(CheckJson::new).collect(),
        }
    }
}

/// One row of the node list.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct NodeSummaryJson<'a> {
    node: &'a str,
    address: AsDisplay<'a, Address>,
    services: usize,
    #[serde(flatten)]
    checks: CheckCounts,
}

impl<'a> NodeSummaryJson<'a> {
    pub(crate) fn new(
        node: &'a Node,
        services: usize,
        checks: impl Iterator<Item = &'a Arc<Check>>,
    ) -> Self {
        let checks = checks.fold(CheckCounts::default(), CheckCounts::count_check_by_status);
        Self { node: node.name.as_str(), address: AsDisplay(&node.address), services, checks }
    }
}

#[derive(Default, Serialize)]
struct CheckCounts {
    #[serde(rename = "ChecksPassing")]
    passing: usize,
    #[serde(rename = "ChecksWarning")]
    warning: usize,
    #[serde(rename = "ChecksCritical")]
    critical: usize,
}

impl CheckCounts {
    fn count_check_by_status(mut self, check: &Arc<Check>) -> Self {
        match check.status {
            HealthStatus::Passing => self.passing += 1,
            HealthStatus::Warning => self.warning += 1,
            HealthStatus::Critical => self.critical += 1,
        }
        self
    }
}

/// A service with totals over its instances and their checks.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ServiceSummaryJson<'a> {
    name: &'a str,
    /// The union of the instances' tags.
    tags: Option<BTreeSet<&'a str>>,
    /// The node name of each instance, in instance order.
    nodes: Vec<&'a str>,
    instance_count: usize,
    /// The number of checks in each status. As in Consul, a node check is counted once per instance
    /// on that node.
    #[serde(flatten)]
    checks: CheckCounts,
    /// The distinct `external-source` metadata values, which name the tools that registered the
    /// instances.
    external_sources: Option<BTreeSet<&'a str>>,
    gateway_config: EmptyObject,
}

impl<'a> ServiceSummaryJson<'a> {
    /// Summarizes a service's instances. Returns `None` if there are none.
    pub(crate) fn new(
        name: &'a ServiceName,
        instances: impl Iterator<Item = &'a Instance>,
    ) -> Option<Self> {
        let (mut tags, mut external_sources) = (BTreeSet::new(), BTreeSet::new());
        let mut nodes = Vec::new();
        let mut checks = CheckCounts::default();
        for instance in instances {
            nodes.push(instance.node.name.as_str());
            tags.extend(instance.service.tags.iter().map(Tag::as_str));
            external_sources.extend(instance.service.meta.get(EXTERNAL_SOURCE).map(String::as_str));
            checks = instance.checks().fold(checks, CheckCounts::count_check_by_status);
        }
        let non_empty = |set: BTreeSet<&'a str>| (!set.is_empty()).then_some(set);
        (!nodes.is_empty()).then(|| Self {
            name: name.as_str(),
            tags: non_empty(tags),
            instance_count: nodes.len(),
            nodes,
            checks,
            external_sources: non_empty(external_sources),
            gateway_config: EmptyObject::default(),
        })
    }
}

/// A service's mesh topology, which newer web UIs request. Always empty.
#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct TopologyJson {
    protocol: &'static str,
    transparent_proxy: bool,
    upstreams: [EmptyObject; 0],
    downstreams: [EmptyObject; 0],
    #[serde(rename = "FilteredByACLs")]
    filtered_by_acls: bool,
}

/// The metadata key with which tools such as Nomad mark the services they register.
const EXTERNAL_SOURCE: &str = "external-source";
