//! Serializes nodes for `/v1/catalog/nodes`, `/v1/catalog/node` and the `Node` field of health
//! responses.

use std::collections::BTreeMap;

use lictor_base::model::address::Address;
use lictor_base::model::locality::Locality;
use lictor_base::model::node::{Meta, Node};
use lictor_base::model::number::Revision;
use serde::{Serialize, Serializer};

use crate::json::service::ServiceJson;
use crate::json::{AsDisplay, non_empty_map};

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct NodeJson<'a> {
    /// The node's UUID.
    #[serde(rename = "ID")]
    id: &'a str,
    node: &'a str,
    address: AsDisplay<'a, Address>,
    datacenter: &'a str,
    tagged_addresses: Option<&'a BTreeMap<String, String>>,
    meta: Option<&'a Meta>,
    #[serde(skip_serializing_if = "Option::is_none")]
    locality: Option<LocalityJson<'a>>,
    create_index: Revision,
    modify_index: Revision,
}

impl<'a> NodeJson<'a> {
    pub(crate) fn new(node: &'a Node, datacenter: &'a str) -> Self {
        Self {
            id: &node.id,
            node: node.name.as_str(),
            address: AsDisplay(&node.address),
            datacenter,
            tagged_addresses: non_empty_map(&node.tagged_addresses),
            meta: non_empty_map(&node.meta),
            locality: node.locality.as_deref().map(LocalityJson::new),
            create_index: node.create_revision,
            modify_index: node.modify_revision,
        }
    }
}

/// The region and zone of a node or a service.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct LocalityJson<'a> {
    region: &'a str,
    zone: &'a str,
}

impl<'a> LocalityJson<'a> {
    pub(crate) fn new(locality: &'a Locality) -> Self {
        Self { region: &locality.region, zone: &locality.zone }
    }
}

/// The response of `/v1/catalog/node/:n`: a node and its services keyed by ID.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct NodeServicesJson<'a> {
    node: NodeJson<'a>,
    services: ServicesById<'a>,
}

impl<'a> NodeServicesJson<'a> {
    pub(crate) fn new(node: &'a Node, services: Vec<ServiceJson<'a>>, datacenter: &'a str) -> Self {
        Self { node: NodeJson::new(node, datacenter), services: ServicesById(services) }
    }
}

/// Serializes a list of services as a map keyed by service ID.
struct ServicesById<'a>(Vec<ServiceJson<'a>>);

impl Serialize for ServicesById<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|service| (service.id, service)))
    }
}

/// The response of `/v1/catalog/node-services/:n`. Both fields are `null` if the node is unknown.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct NodeServiceListJson<'a> {
    node: Option<NodeJson<'a>>,
    services: Option<Vec<ServiceJson<'a>>>,
}

impl<'a> NodeServiceListJson<'a> {
    pub(crate) fn new(node: Option<(&'a Node, Vec<ServiceJson<'a>>)>, datacenter: &'a str) -> Self {
        let (node, services) = node.unzip();
        Self { node: node.map(|node| NodeJson::new(node, datacenter)), services }
    }
}
