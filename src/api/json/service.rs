//! Services: as the catalog and health answers show them, joined with their node, and as the agent does.

use std::collections::BTreeMap;

use lictor_base::model::address::Address;
use lictor_base::model::definition::ServiceDefinition;
use lictor_base::model::mesh::MeshConfig;
use lictor_base::model::name::Tag;
use lictor_base::model::node::Meta;
use lictor_base::model::number::{Revision, Weights};
use lictor_base::model::service::{Service, TaggedAddress};
use lictor_state::catalog::Instance;
use serde::{Serialize, Serializer};
use serde_json::Value;

use crate::json::check::CheckJson;
use crate::json::node::NodeJson;
use crate::json::{AsDisplay, EmptyObject, non_empty_map};

/// Labels, in the order in which they were given.
pub(crate) struct TagsJson<'a>(pub &'a [Tag]);

impl Serialize for TagsJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter().map(Tag::as_str))
    }
}

/// A service's own address; empty if it has none.
struct ServiceAddressJson<'a>(Option<&'a Address>);

impl Serialize for ServiceAddressJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Some(address) => serializer.collect_str(address),
            None => serializer.serialize_str(""),
        }
    }
}

/// Addresses by network; left out where there are none.
struct TaggedAddressesJson<'a>(&'a BTreeMap<String, TaggedAddress>);

impl TaggedAddressesJson<'_> {
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Serialize for TaggedAddressesJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(network, tagged)| {
            (network, TaggedAddressJson { address: &tagged.address, port: tagged.port })
        }))
    }
}

/// An address for one network.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct TaggedAddressJson<'a> {
    /// Address or host name.
    address: &'a str,
    port: u16,
}

/// Share of the traffic by health.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct WeightsJson {
    /// While all checks pass.
    passing: u16,
    /// While a check warns.
    warning: u16,
}

impl WeightsJson {
    fn new(weights: Weights) -> Self {
        Self { passing: weights.passing, warning: weights.warning }
    }
}

/// The settings of a proxy, as they were stated.
struct ProxyJson<'a>(Option<&'a MeshConfig>);

impl Serialize for ProxyJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let parsed = self.0.map(|mesh| serde_json::from_str::<Value>(&mesh.proxy));
        match parsed {
            Some(Ok(proxy)) => proxy.serialize(serializer),
            Some(Err(_)) | None => EmptyProxyJson::default().serialize(serializer),
        }
    }
}

/// What Consul shows where there are none.
#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct EmptyProxyJson {
    mesh_gateway: EmptyObject,
    expose: EmptyObject,
}

/// What a service has to do with the mesh itself.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ConnectJson {
    /// Whether it speaks the mesh's protocol.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    native: bool,
}

impl ConnectJson {
    fn new(mesh: Option<&MeshConfig>) -> Self {
        Self { native: mesh.is_some_and(|mesh| mesh.is_native) }
    }
}

/// What a service is in the mesh; empty for most.
fn mesh_kind(mesh: Option<&MeshConfig>) -> &str {
    mesh.map_or("", |mesh| &mesh.kind)
}

/// A service of a node.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ServiceJson<'a> {
    /// What it is in the mesh.
    #[serde(skip_serializing_if = "str::is_empty")]
    kind: &'a str,
    /// Unique on its node.
    #[serde(rename = "ID")]
    pub id: &'a str,
    /// What clients ask for.
    service: &'a str,
    tags: TagsJson<'a>,
    address: ServiceAddressJson<'a>,
    #[serde(skip_serializing_if = "TaggedAddressesJson::is_empty")]
    tagged_addresses: TaggedAddressesJson<'a>,
    /// Free-form metadata. Consul writes `null` for a catalog registration that states none and `{}` for an
    /// agent's; every client can read the latter.
    meta: &'a Meta,
    port: u16,
    /// Share of the traffic.
    weights: WeightsJson,
    /// Whether the catalog's tags win.
    enable_tag_override: bool,
    proxy: ProxyJson<'a>,
    connect: ConnectJson,
    /// When it was first registered.
    create_index: Revision,
    /// When it last changed.
    modify_index: Revision,
}

impl<'a> ServiceJson<'a> {
    pub(crate) fn new(service: &'a Service) -> Self {
        let mesh = service.mesh.as_deref();
        Self {
            kind: mesh_kind(mesh),
            id: service.id.as_str(),
            service: service.name.as_str(),
            tags: TagsJson(&service.tags),
            address: ServiceAddressJson(service.address.as_ref()),
            tagged_addresses: TaggedAddressesJson(&service.tagged_addresses),
            meta: &service.meta,
            port: service.port,
            weights: WeightsJson::new(service.weights),
            enable_tag_override: service.enable_tag_override,
            proxy: ProxyJson(mesh),
            connect: ConnectJson::new(mesh),
            create_index: service.create_revision,
            modify_index: service.modify_revision,
        }
    }
}

/// An instance with its node: `/v1/catalog/service/:s`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct CatalogServiceJson<'a> {
    /// The node's UUID.
    #[serde(rename = "ID")]
    id: &'a str,
    node: &'a str,
    address: AsDisplay<'a, Address>,
    /// Ours.
    datacenter: &'a str,
    /// The node's addresses by network.
    tagged_addresses: Option<&'a BTreeMap<String, String>>,
    node_meta: Option<&'a Meta>,
    /// The mesh's word for what it is.
    service_kind: &'a str,
    /// Unique on its node.
    #[serde(rename = "ServiceID")]
    service_id: &'a str,
    /// What clients ask for.
    service_name: &'a str,
    service_tags: TagsJson<'a>,
    service_address: ServiceAddressJson<'a>,
    #[serde(skip_serializing_if = "TaggedAddressesJson::is_empty")]
    service_tagged_addresses: TaggedAddressesJson<'a>,
    /// Share of the traffic.
    service_weights: WeightsJson,
    service_meta: &'a Meta,
    service_port: u16,
    /// Whether the catalog's tags win.
    service_enable_tag_override: bool,
    service_proxy: ProxyJson<'a>,
    service_connect: ConnectJson,
    /// When it was first registered.
    create_index: Revision,
    /// When it last changed.
    modify_index: Revision,
}

impl<'a> CatalogServiceJson<'a> {
    pub(crate) fn new(instance: &'a Instance, datacenter: &'a str) -> Self {
        let (node, service) = (&instance.node, &instance.service);
        let mesh = service.mesh.as_deref();
        Self {
            id: &node.id,
            node: node.name.as_str(),
            address: AsDisplay(&node.address),
            datacenter,
            tagged_addresses: non_empty_map(&node.tagged_addresses),
            node_meta: non_empty_map(&node.meta),
            service_kind: mesh_kind(mesh),
            service_id: service.id.as_str(),
            service_name: service.name.as_str(),
            service_tags: TagsJson(&service.tags),
            service_address: ServiceAddressJson(service.address.as_ref()),
            service_tagged_addresses: TaggedAddressesJson(&service.tagged_addresses),
            service_weights: WeightsJson::new(service.weights),
            service_meta: &service.meta,
            service_port: service.port,
            service_enable_tag_override: service.enable_tag_override,
            service_proxy: ProxyJson(mesh),
            service_connect: ConnectJson::new(mesh),
            create_index: service.create_revision,
            modify_index: service.modify_revision,
        }
    }
}

/// An instance with its node and checks: `/v1/health/service/:s`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct InstanceJson<'a> {
    node: NodeJson<'a>,
    service: ServiceJson<'a>,
    /// The node's checks, then its own.
    checks: InstanceChecksJson<'a>,
}

impl<'a> InstanceJson<'a> {
    pub(crate) fn new(instance: &'a Instance, datacenter: &'a str) -> Self {
        Self {
            node: NodeJson::new(&instance.node, datacenter),
            service: ServiceJson::new(&instance.service),
            checks: InstanceChecksJson(instance),
        }
    }
}

/// The checks of an instance.
struct InstanceChecksJson<'a>(&'a Instance);

impl Serialize for InstanceChecksJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.checks().map(|check| CheckJson::new(check)))
    }
}

/// A service as its agent states it: `/v1/agent/services`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct AgentServiceJson<'a> {
    /// What it is in the mesh.
    #[serde(skip_serializing_if = "str::is_empty")]
    kind: &'a str,
    /// Unique on the agent.
    #[serde(rename = "ID")]
    pub id: &'a str,
    /// What clients ask for.
    service: &'a str,
    tags: TagsJson<'a>,
    meta: &'a Meta,
    port: u16,
    address: ServiceAddressJson<'a>,
    #[serde(skip_serializing_if = "TaggedAddressesJson::is_empty")]
    tagged_addresses: TaggedAddressesJson<'a>,
    /// Share of the traffic.
    weights: WeightsJson,
    /// Whether the catalog's tags win.
    enable_tag_override: bool,
    /// Where it runs; newer clients look for it.
    datacenter: &'a str,
    /// A number that changes with all of this; only where one service is asked for.
    #[serde(skip_serializing_if = "Option::is_none")]
    content_hash: Option<String>,
    /// The mesh's; only of those that are part of it.
    #[serde(skip_serializing_if = "Option::is_none")]
    proxy: Option<ProxyJson<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    connect: Option<ConnectJson>,
}

impl<'a> AgentServiceJson<'a> {
    pub(crate) fn new(service: &'a ServiceDefinition, datacenter: &'a str) -> Self {
        let mesh = service.mesh.as_deref();
        Self {
            kind: mesh_kind(mesh),
            id: service.id.as_str(),
            service: service.name.as_str(),
            tags: TagsJson(&service.tags),
            meta: &service.meta,
            port: service.port,
            address: ServiceAddressJson(service.address.as_ref()),
            tagged_addresses: TaggedAddressesJson(&service.tagged_addresses),
            weights: WeightsJson::new(service.weights),
            enable_tag_override: service.enable_tag_override,
            datacenter,
            content_hash: None,
            proxy: mesh.filter(|mesh| !mesh.kind.is_empty()).map(|mesh| ProxyJson(Some(mesh))),
            connect: mesh.filter(|mesh| mesh.is_native).map(|mesh| ConnectJson::new(Some(mesh))),
        }
    }

    /// The same with its content's number.
    pub(crate) fn with_hash(self, hash: String) -> Self {
        Self { content_hash: Some(hash), ..self }
    }
}
