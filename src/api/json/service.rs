//! Serializes services for the catalog, health and agent endpoints.

use std::collections::BTreeMap;

use lictor_base::model::address::Address;
use lictor_base::model::definition::ServiceDefinition;
use lictor_base::model::locality::Locality;
use lictor_base::model::maintenance::Failback;
use lictor_base::model::mesh::MeshConfig;
use lictor_base::model::name::Tag;
use lictor_base::model::named_port::NamedPorts;
use lictor_base::model::node::Meta;
use lictor_base::model::number::{Priority, Revision, Weights};
use lictor_base::model::service::{Service, TaggedAddress};
use lictor_state::acl::Authorizer;
use lictor_state::catalog::Instance;
use serde::{Serialize, Serializer};
use serde_json::Value;

use crate::json::check::CheckJson;
use crate::json::node::{LocalityJson, NodeJson};
use crate::json::{AsDisplay, EmptyObject, non_empty_map};

/// Serializes tags in the order in which they were registered.
pub(crate) struct TagsJson<'a>(pub &'a [Tag]);

impl Serialize for TagsJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter().map(Tag::as_str))
    }
}

/// Serializes a service's own address, or `""` if it has none.
struct ServiceAddressJson<'a>(Option<&'a Address>);

impl Serialize for ServiceAddressJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Some(address) => serializer.collect_str(address),
            None => serializer.serialize_str(""),
        }
    }
}

/// A service's alternative addresses, keyed by a tag such as `lan` or `wan`. The field is omitted
/// if there are none.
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

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct TaggedAddressJson<'a> {
    /// An IP address or host name.
    address: &'a str,
    port: u16,
}

/// A service's named ports. The field is omitted if there are none.
struct PortsJson<'a>(&'a NamedPorts);

impl PortsJson<'_> {
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Serialize for PortsJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let ports = self.0.iter();
        serializer.collect_seq(ports.map(|it| PortJson {
            name: &it.name,
            port: it.port,
            default: it.is_default,
        }))
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct PortJson<'a> {
    name: &'a str,
    port: u16,
    default: bool,
}

/// An instance's relative share of traffic, depending on its health.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct WeightsJson {
    /// Weight while all checks pass.
    passing: u16,
    /// Weight while a check has the warning status.
    warning: u16,
}

impl WeightsJson {
    fn new(weights: Weights) -> Self {
        Self { passing: weights.passing, warning: weights.warning }
    }
}

/// Serializes a service's proxy settings as they were registered.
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

/// The `Proxy` value that Consul returns for a service without proxy settings.
#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct EmptyProxyJson {
    mesh_gateway: EmptyObject,
    expose: EmptyObject,
}

/// A service's `Connect` (service mesh) settings.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ConnectJson {
    /// Whether the service implements the mesh protocol itself.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    native: bool,
}

impl ConnectJson {
    fn new(mesh: Option<&MeshConfig>) -> Self {
        Self { native: mesh.is_some_and(|mesh| mesh.is_native) }
    }
}

/// Returns the service's `Kind`, such as `connect-proxy`, or an empty string for a service that is
/// not part of a service mesh.
fn mesh_kind(mesh: Option<&MeshConfig>) -> &str {
    mesh.map_or("", |mesh| &mesh.kind)
}

/// The fields that the catalog and the agent report alike, and in the same order.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct EndpointJson<'a> {
    port: u16,
    #[serde(skip_serializing_if = "PortsJson::is_empty")]
    ports: PortsJson<'a>,
    #[serde(skip_serializing_if = "str::is_empty")]
    socket_path: &'a str,
    #[serde(skip_serializing_if = "Priority::is_default")]
    priority: Priority,
    #[serde(skip_serializing_if = "Failback::is_default")]
    failback: Failback,
    #[serde(skip_serializing_if = "Option::is_none")]
    locality: Option<LocalityJson<'a>>,
}

/// Builds an [`EndpointJson`] from a [`Service`] or a [`ServiceDefinition`].
macro_rules! endpoint_json {
    ($service:ident, $default_locality:expr) => {
        EndpointJson {
            port: $service.port,
            ports: PortsJson(&$service.ports),
            socket_path: &$service.socket_path,
            priority: $service.priority,
            failback: $service.failback,
            locality: $service.locality.as_deref().or($default_locality).map(LocalityJson::new),
        }
    };
}

/// A service as stored in the catalog, without its node.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ServiceJson<'a> {
    /// The service mesh role, such as `connect-proxy`; empty for an ordinary service.
    #[serde(skip_serializing_if = "str::is_empty")]
    kind: &'a str,
    /// The service ID, unique per node.
    #[serde(rename = "ID")]
    pub id: &'a str,
    /// The service name.
    service: &'a str,
    tags: TagsJson<'a>,
    address: ServiceAddressJson<'a>,
    #[serde(skip_serializing_if = "TaggedAddressesJson::is_empty")]
    tagged_addresses: TaggedAddressesJson<'a>,
    /// The service's metadata. Empty metadata is always serialized as `{}`. Consul returns `null`
    /// or `{}` depending on how the service was registered, so clients accept both.
    meta: &'a Meta,
    #[serde(flatten)]
    endpoint: EndpointJson<'a>,
    weights: WeightsJson,
    /// If true, tags in the catalog take precedence over the agent's.
    enable_tag_override: bool,
    proxy: ProxyJson<'a>,
    connect: ConnectJson,
    create_index: Revision,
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
            endpoint: endpoint_json!(service, None),
            weights: WeightsJson::new(service.weights),
            enable_tag_override: service.enable_tag_override,
            proxy: ProxyJson(mesh),
            connect: ConnectJson::new(mesh),
            create_index: service.create_revision,
            modify_index: service.modify_revision,
        }
    }
}

/// An instance and its node, as returned by `/v1/catalog/service/:s`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct CatalogServiceJson<'a> {
    /// The node's UUID.
    #[serde(rename = "ID")]
    id: &'a str,
    node: &'a str,
    address: AsDisplay<'a, Address>,
    datacenter: &'a str,
    /// The node's alternative addresses, keyed by a tag such as `lan` or `wan`.
    tagged_addresses: Option<&'a BTreeMap<String, String>>,
    node_meta: Option<&'a Meta>,
    /// The service mesh role, such as `connect-proxy`; empty for an ordinary service.
    service_kind: &'a str,
    /// The service ID, unique per node.
    #[serde(rename = "ServiceID")]
    service_id: &'a str,
    service_name: &'a str,
    service_tags: TagsJson<'a>,
    service_address: ServiceAddressJson<'a>,
    #[serde(skip_serializing_if = "TaggedAddressesJson::is_empty")]
    service_tagged_addresses: TaggedAddressesJson<'a>,
    service_weights: WeightsJson,
    service_meta: &'a Meta,
    service_port: u16,
    #[serde(skip_serializing_if = "PortsJson::is_empty")]
    service_ports: PortsJson<'a>,
    #[serde(skip_serializing_if = "str::is_empty")]
    service_socket_path: &'a str,
    #[serde(skip_serializing_if = "Priority::is_default")]
    service_priority: Priority,
    #[serde(skip_serializing_if = "Failback::is_default")]
    service_failback: Failback,
    #[serde(skip_serializing_if = "Option::is_none")]
    service_locality: Option<LocalityJson<'a>>,
    /// If true, tags in the catalog take precedence over the agent's.
    service_enable_tag_override: bool,
    service_proxy: ProxyJson<'a>,
    service_connect: ConnectJson,
    create_index: Revision,
    modify_index: Revision,
}

impl<'a> CatalogServiceJson<'a> {
    pub(crate) fn new(instance: &'a Instance, datacenter: &'a str) -> Self {
        let node = &instance.node;
        let service = &instance.service;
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
            service_ports: PortsJson(&service.ports),
            service_socket_path: &service.socket_path,
            service_priority: service.priority,
            service_failback: service.failback,
            service_locality: service.locality.as_deref().map(LocalityJson::new),
            service_enable_tag_override: service.enable_tag_override,
            service_proxy: ProxyJson(mesh),
            service_connect: ConnectJson::new(mesh),
            create_index: service.create_revision,
            modify_index: service.modify_revision,
        }
    }
}

/// An instance with its node and checks, as returned by `/v1/health/service/:s`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct InstanceJson<'a> {
    node: NodeJson<'a>,
    service: ServiceJson<'a>,
    /// The node's checks, followed by the service's checks.
    checks: InstanceChecksJson<'a>,
}

impl<'a> InstanceJson<'a> {
    pub(crate) fn new(instance: &'a Instance, datacenter: &'a str, acl: &'a Authorizer) -> Self {
        Self {
            node: NodeJson::new(&instance.node, datacenter),
            service: ServiceJson::new(&instance.service),
            checks: InstanceChecksJson { instance, acl },
        }
    }
}

struct InstanceChecksJson<'a> {
    instance: &'a Instance,
    acl: &'a Authorizer,
}

impl Serialize for InstanceChecksJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.instance.checks().map(|check| CheckJson::new(check, self.acl)))
    }
}

/// A service as registered with the local agent, as returned by `/v1/agent/services`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct AgentServiceJson<'a> {
    /// The service mesh role, such as `connect-proxy`; empty for an ordinary service.
    #[serde(skip_serializing_if = "str::is_empty")]
    kind: &'a str,
    /// The service ID, unique per agent.
    #[serde(rename = "ID")]
    pub id: &'a str,
    /// The service name.
    service: &'a str,
    tags: TagsJson<'a>,
    meta: &'a Meta,
    #[serde(flatten)]
    endpoint: EndpointJson<'a>,
    address: ServiceAddressJson<'a>,
    #[serde(skip_serializing_if = "TaggedAddressesJson::is_empty")]
    tagged_addresses: TaggedAddressesJson<'a>,
    weights: WeightsJson,
    /// If true, tags in the catalog take precedence over the agent's.
    enable_tag_override: bool,
    /// The agent's datacenter, which newer clients expect.
    datacenter: &'a str,
    /// A hash of the other fields. Only set when a single service is requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    content_hash: Option<String>,
    /// The proxy settings; only set for service mesh services.
    #[serde(skip_serializing_if = "Option::is_none")]
    proxy: Option<ProxyJson<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    connect: Option<ConnectJson>,
}

impl<'a> AgentServiceJson<'a> {
    pub(crate) fn new(
        service: &'a ServiceDefinition,
        datacenter: &'a str,
        agent_locality: Option<&'a Locality>,
    ) -> Self {
        let mesh = service.mesh.as_deref();
        Self {
            kind: mesh_kind(mesh),
            id: service.id.as_str(),
            service: service.name.as_str(),
            tags: TagsJson(&service.tags),
            meta: &service.meta,
            endpoint: endpoint_json!(service, agent_locality),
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

    pub(crate) fn with_content_hash(self, hash: String) -> Self {
        Self { content_hash: Some(hash), ..self }
    }
}
