//! `/v1/internal/ui/*`: nodes with all that is on them, and services summed up.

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
use crate::json::service::ServiceJson;
use crate::json::{AsDisplay, EmptyObject, non_empty_map};

/// A machine with its services and checks.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct NodeDumpJson<'a> {
    /// Its UUID.
    #[serde(rename = "ID")]
    id: &'a str,
    node: &'a str,
    /// Where it is reached.
    address: AsDisplay<'a, Address>,
    tagged_addresses: Option<&'a BTreeMap<String, String>>,
    meta: Option<&'a Meta>,
    services: Vec<ServiceJson<'a>>,
    /// Its checks, those of its services included.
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
            services: services.map(ServiceJson::new).collect(),
            checks: checks.map(CheckJson::new).collect(),
        }
    }
}

/// A machine as a row of a list.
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
        let checks = checks.fold(CheckCounts::default(), CheckCounts::with_check);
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
    fn with_check(mut self, check: &Arc<Check>) -> Self {
        match check.status {
            HealthStatus::Passing => self.passing += 1,
            HealthStatus::Warning => self.warning += 1,
            HealthStatus::Critical => self.critical += 1,
        }
        self
    }
}

/// A service, with what its instances and their checks add up to.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ServiceSummaryJson<'a> {
    name: &'a str,
    /// The labels that any instance carries.
    tags: Option<BTreeSet<&'a str>>,
    /// The machine of each instance, in order.
    nodes: Vec<&'a str>,
    instance_count: usize,
    /// A check of a machine counts for each of its instances, as in Consul.
    #[serde(flatten)]
    checks: CheckCounts,
    /// Which programs registered instances, by their metadata.
    external_sources: Option<BTreeSet<&'a str>>,
    gateway_config: EmptyObject,
}

impl<'a> ServiceSummaryJson<'a> {
    /// Sums instances up; nothing without any.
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
            checks = instance.checks().fold(checks, CheckCounts::with_check);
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

/// What a service is connected with through the mesh; newer web interfaces ask for it.
#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct TopologyJson {
    /// What it speaks: nothing is known.
    protocol: &'static str,
    /// Whether its traffic is redirected.
    transparent_proxy: bool,
    upstreams: [EmptyObject; 0],
    downstreams: [EmptyObject; 0],
    /// Whether something was left out.
    #[serde(rename = "FilteredByACLs")]
    filtered_by_acls: bool,
}

/// The metadata by which programs such as Nomad mark what they register.
const EXTERNAL_SOURCE: &str = "external-source";
