//! Defines the fields of Kubernetes objects that affect the catalog. Decoding drops all others.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer};

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Metadata {
    pub(super) name: String,
    pub(super) namespace: String,
    pub(super) resource_version: String,
    #[serde(deserialize_with = "null_as_default")]
    pub(super) labels: Labels,
    /// The annotations that have `ANNOTATION_PREFIX`, without it.
    #[serde(deserialize_with = "service_annotations")]
    pub(super) annotations: BTreeMap<String, String>,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(super) struct Labels {
    #[serde(rename = "kubernetes.io/service-name")]
    pub(super) service: String,
    #[serde(rename = "topology.kubernetes.io/region")]
    pub(super) region: String,
    #[serde(rename = "topology.kubernetes.io/zone")]
    pub(super) zone: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct KubeService {
    pub(super) metadata: Metadata,
    pub(super) spec: ServiceSpec,
    pub(super) status: ServiceStatus,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ServiceSpec {
    #[serde(rename = "type")]
    pub(super) kind: String,
    #[serde(deserialize_with = "null_as_default")]
    pub(super) ports: Vec<Port>,
    #[serde(rename = "externalIPs", deserialize_with = "null_as_default")]
    pub(super) external_ips: Vec<String>,
    pub(super) external_name: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ServiceStatus {
    pub(super) load_balancer: LoadBalancerStatus,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct LoadBalancerStatus {
    #[serde(deserialize_with = "null_as_default")]
    pub(super) ingress: Vec<Ingress>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Ingress {
    pub(super) ip: Option<String>,
    pub(super) hostname: Option<String>,
}

/// The numbers are not `u16`, so that one invalid port cannot make a whole list undecodable.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Port {
    #[serde(deserialize_with = "null_as_default")]
    pub(super) name: String,
    #[serde(rename = "port")]
    pub(super) number: Option<i64>,
    #[serde(rename = "nodePort")]
    pub(super) on_node: Option<i64>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct EndpointSlice {
    pub(super) metadata: Metadata,
    #[serde(deserialize_with = "null_as_default")]
    pub(super) endpoints: Vec<Endpoint>,
    #[serde(deserialize_with = "null_as_default")]
    pub(super) ports: Vec<Port>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Endpoint {
    /// Kubernetes defines no meaning for any address but the first.
    pub(super) addresses: Vec<String>,
    pub(super) conditions: Conditions,
    pub(super) hostname: Option<String>,
    pub(super) node_name: String,
    pub(super) zone: String,
    pub(super) target_ref: ObjectReference,
}

#[derive(Debug, Default, Deserialize)]
pub(super) struct Conditions {
    pub(super) ready: Option<bool>,
    pub(super) serving: Option<bool>,
    pub(super) terminating: Option<bool>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct ObjectReference {
    pub(super) kind: String,
    pub(super) name: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct KubeNode {
    pub(super) metadata: Metadata,
    pub(super) status: NodeStatus,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(super) struct NodeStatus {
    #[serde(deserialize_with = "null_as_default")]
    pub(super) addresses: Vec<NodeAddress>,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(super) struct NodeAddress {
    #[serde(rename = "type")]
    pub(super) kind: String,
    pub(super) address: String,
}

/// An object in a watch event. The items of a list have no `kind`.
#[derive(Debug, Deserialize)]
#[serde(tag = "kind")]
pub(super) enum KubeObject {
    Service(KubeService),
    EndpointSlice(EndpointSlice),
    Node(KubeNode),
}

/// A collection that is listed and watched on its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Resource {
    Nodes,
    Services,
    Slices,
}

impl Resource {
    pub(super) const ALL: [Self; 3] = [Self::Nodes, Self::Services, Self::Slices];

    pub(super) fn path(self) -> &'static str {
        match self {
            Self::Nodes => "api/v1/nodes",
            Self::Services => "api/v1/services",
            Self::Slices => "apis/discovery.k8s.io/v1/endpointslices",
        }
    }
}

impl KubeObject {
    /// Returns the collection, and `NAME.NAMESPACE` or the name of a Node.
    pub(super) fn key(&self) -> (Resource, String) {
        let Metadata { name, namespace, .. } = self.metadata();
        match self {
            Self::Service(_) => (Resource::Services, format!("{name}.{namespace}")),
            Self::EndpointSlice(_) => (Resource::Slices, format!("{name}.{namespace}")),
            Self::Node(_) => (Resource::Nodes, name.clone()),
        }
    }

    pub(super) fn metadata(&self) -> &Metadata {
        match self {
            Self::Service(KubeService { metadata, .. })
            | Self::EndpointSlice(EndpointSlice { metadata, .. })
            | Self::Node(KubeNode { metadata, .. }) => metadata,
        }
    }
}

pub(super) fn null_as_default<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(
    input: D,
) -> Result<T, D::Error> {
    Option::deserialize(input).map(Option::unwrap_or_default)
}

fn service_annotations<'de, D: Deserializer<'de>>(
    input: D,
) -> Result<BTreeMap<String, String>, D::Error> {
    let all: BTreeMap<String, String> = null_as_default(input)?;
    let strip =
        |(key, value): (String, _)| Some((key.strip_prefix(ANNOTATION_PREFIX)?.to_owned(), value));
    Ok(all.into_iter().filter_map(strip).collect())
}

const ANNOTATION_PREFIX: &str = "consul.hashicorp.com/service-";
