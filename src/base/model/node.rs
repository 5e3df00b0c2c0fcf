//! Defines a node, the catalog's entry for a host that runs services.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::model::address::Address;
use crate::model::locality::Locality;
use crate::model::name::NodeName;
use crate::model::number::Revision;

/// Free-form key/value metadata. The map is ordered so that replicas and responses are
/// deterministic.
pub type Meta = BTreeMap<String, String>;

/// The node metadata key for the agent's network segment, which is always empty.
pub const SEGMENT_META_KEY: &str = "consul-network-segment";

/// The node metadata key for the Consul version that the agent reports. DNS omits it.
pub const VERSION_META_KEY: &str = "consul-version";

/// A host in the catalog.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    pub name: NodeName,
    /// The node's 36-character UUID; empty if it was registered without one.
    #[serde(default)]
    pub id: String,
    pub address: Address,
    /// Addresses keyed by network, such as `lan`, `wan` or `lan_ipv4`.
    #[serde(default)]
    pub tagged_addresses: BTreeMap<String, String>,
    #[serde(default)]
    pub meta: Meta,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub locality: Option<Arc<Locality>>,
    #[serde(default)]
    pub create_revision: Revision,
    #[serde(default)]
    pub modify_revision: Revision,
}
