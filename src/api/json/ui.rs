//! Serializes the `/v1/internal/ui/*` responses: nodes with their services and checks, and
//! summaries of nodes and services.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use lictor_base::model::address::Address;
use lictor_base::model::check::Check;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::Tag;
use lictor_base::model::node::{Meta, Node};
use lictor_base::model::report::caveat::NodeDnsState;
use lictor_base::model::report::severity::{InstanceStates, ServiceHealth, ServiceState};
use lictor_base::model::service::{CONSUL_SERVICE, Service};
use lictor_base::model::time::Now;
use lictor_state::acl::Authorizer;
use lictor_state::catalog::Instance;
use lictor_state::catalog::state::NodeEntry;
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
    #[serde(flatten)]
    pub(crate) dns: NodeDnsState,
}

impl<'a> NodeDumpJson<'a> {
    pub(crate) fn new(
        node: &'a Node,
        services: impl Iterator<Item = &'a Service>,
        checks: impl Iterator<Item = &'a Check>,
        acl: &Authorizer,
    ) -> Self {
        Self {
            id: &node.id,
            node: node.name.as_str(),
            address: AsDisplay(&node.address),
            tagged_addresses: non_empty_map(&node.tagged_addresses),
            meta: non_empty_map(&node.meta),
            locality: node.locality.as_deref().map(LocalityJson::new),
            services: services.map(ServiceJson::new).collect(),
            checks: checks.map(|check| CheckJson::new(check, acl)).collect(),
            dns: NodeDnsState::default(),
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
    state: NodeState,
    #[serde(skip_serializing_if = "Option::is_none")]
    since: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_server: bool,
    #[serde(rename = "InstancesInDNS")]
    instances_in_dns: usize,
}

/// The state of a node, regardless of the health of its services.
#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum NodeState {
    Alive,
    Failed,
    Maintenance,
    /// The node has no agent.
    External,
}

impl NodeState {
    /// Returns the node's state, and the check that determines it.
    pub(crate) fn from_entry(entry: &NodeEntry) -> (Self, Option<&Arc<Check>>) {
        let serf = entry.node_checks.iter().find(|check| check.is_serf_health());
        let maintenance = entry.node_checks.iter().find(|check| check.is_maintenance());
        match (serf, maintenance) {
            (Some(check), _) if check.status == HealthStatus::Critical => (Self::Failed, serf),
            (_, Some(_)) => (Self::Maintenance, maintenance),
            (Some(_), None) => (Self::Alive, serf),
            (None, None) => (Self::External, None),
        }
    }
}

impl<'a> NodeSummaryJson<'a> {
    /// Summarizes a node. `not_in_dns` is the number of `services` that SRV answers exclude.
    pub(crate) fn new(
        entry: &'a NodeEntry,
        services: &[&Service],
        not_in_dns: usize,
        checks: impl Iterator<Item = &'a Arc<Check>>,
    ) -> Self {
        let checks = checks.fold(CheckCounts::default(), CheckCounts::count_check_by_status);
        let (state, check) = NodeState::from_entry(entry);
        let since = check.map(|check| check.status_since).filter(|since| *since != Now(0));
        Self {
            node: entry.node.name.as_str(),
            address: AsDisplay(&entry.node.address),
            services: services.len(),
            checks,
            state,
            since: since.map(|since| since.to_string()),
            is_server: services.iter().any(|service| service.id.folded() == CONSUL_SERVICE),
            instances_in_dns: services.len().saturating_sub(not_in_dns),
        }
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
    state: ServiceState,
    #[serde(rename = "InDNS")]
    in_dns: usize,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    failing_open: bool,
    instance_states: InstanceStates,
}

impl<'a> ServiceSummaryJson<'a> {
    /// Summarizes a service's instances. Returns `None` if there are none.
    pub(crate) fn new(
        health: &ServiceHealth<'a>,
        instances: impl Iterator<Item = &'a Instance>,
    ) -> Option<Self> {
        let mut tags = BTreeSet::new();
        let mut external_sources = BTreeSet::new();
        let mut nodes = Vec::new();
        let mut checks = CheckCounts::default();
        for instance in instances {
            nodes.push(instance.node.name.as_str());
            tags.extend(instance.service.tags.iter().map(Tag::as_str));
            external_sources.extend(instance.service.meta.get(EXTERNAL_SOURCE).map(String::as_str));
            checks = instance.checks().fold(checks, CheckCounts::count_check_by_status);
        }
        let non_empty = |set: BTreeSet<&'a str>| (!set.is_empty()).then_some(set);
        (0 < health.instances()).then(|| Self {
            name: health.name,
            tags: non_empty(tags),
            instance_count: health.instances(),
            nodes,
            checks,
            external_sources: non_empty(external_sources),
            gateway_config: EmptyObject::default(),
            state: health.state(),
            in_dns: health.in_dns,
            failing_open: health.is_failing_open,
            instance_states: health.states,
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
