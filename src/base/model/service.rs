//! Defines a service instance as an agent defines it and as the catalog stores it.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::model::address::Address;
use crate::model::definition::CheckDefinition;
use crate::model::limits::{SERVICE_TAGS_BYTES_MAX, SERVICE_TAGS_MAX};
use crate::model::locality::Locality;
use crate::model::maintenance::Failback;
use crate::model::mesh::MeshConfig;
use crate::model::name::{NameError, ServiceId, ServiceName, Tag};
use crate::model::named_port::NamedPorts;
use crate::model::node::Meta;
use crate::model::number::{Priority, Revision, Weights};

/// ID of the service that the leader registers on server nodes. It matches Consul's because clients
/// look for it.
pub const CONSUL_SERVICE: &str = "consul";

/// Returns whether `id` is the service ID that lictor uses itself, which belongs to the node.
#[must_use]
pub fn is_reserved_service_id(id: &ServiceId) -> bool {
    id.folded() == CONSUL_SERVICE
}

/// A service metadata key that the leader sets on each server's `consul` service. It distinguishes
/// that service from one that an agent registers with the same ID.
const SERVER_META_KEY: &str = "raft_version";

/// The service metadata key for the namespace of an instance from Kubernetes.
pub const KUBERNETES_NAMESPACE_META_KEY: &str = "external-k8s-ns";

/// A service's address and port on one network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaggedAddress {
    /// An IP address or host name. As in Consul, it is not validated, because only API clients on
    /// that network interpret it.
    pub address: String,
    /// 0 if no port was given.
    #[serde(default)]
    pub port: u16,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TagsError {
    /// The number of tags exceeds [`SERVICE_TAGS_MAX`].
    TooMany(usize),
    /// The total size of the tags exceeds [`SERVICE_TAGS_BYTES_MAX`].
    TooLong(usize),
    /// The index and error of each invalid tag.
    Invalid(Vec<(usize, NameError)>),
}

impl fmt::Display for TagsError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooMany(count) => {
                write!(out, "there are {count} tags, the limit is {SERVICE_TAGS_MAX}")
            }
            Self::TooLong(bytes) => {
                write!(out, "the tags have {bytes} bytes, the limit is {SERVICE_TAGS_BYTES_MAX}")
            }
            Self::Invalid(errors) => match errors.first() {
                Some((index, error)) => write!(out, "tag {}: {error}", index + 1),
                None => Ok(()),
            },
        }
    }
}

impl std::error::Error for TagsError {}

/// Parses the tags of a service.
///
/// # Errors
/// Returns an error if there are too many tags, their total size is too large, or a tag is invalid.
pub fn parse_tags(texts: &[&str]) -> Result<Arc<[Tag]>, TagsError> {
    if SERVICE_TAGS_MAX < texts.len() {
        return Err(TagsError::TooMany(texts.len()));
    }
    let bytes = texts.iter().map(|text| text.len()).sum();
    if SERVICE_TAGS_BYTES_MAX < bytes {
        return Err(TagsError::TooLong(bytes));
    }
    let mut tags = Vec::with_capacity(texts.len());
    let mut errors = Vec::new();
    for (index, text) in texts.iter().enumerate() {
        match Tag::new(text) {
            Ok(tag) => tags.push(tag),
            Err(error) => errors.push((index, error)),
        }
    }
    if errors.is_empty() { Ok(tags.into()) } else { Err(TagsError::Invalid(errors)) }
}

/// Splits the list of tags in a label or an annotation at commas. `\,` is a literal comma.
pub fn split_tags(text: &str) -> impl Iterator<Item = String> {
    let mut previous = ' ';
    let parts = text.split(move |it| std::mem::replace(&mut previous, it) != '\\' && it == ',');
    parts.map(|tag| tag.trim().replace("\\,", ",")).filter(|tag| !tag.is_empty())
}

/// Defines the two forms of a service from the fields that they share. A nested struct would need
/// `#[serde(flatten)]` to keep the stored bytes, which buffers every field that it decodes.
macro_rules! define_service_types {
    ($($(#[$attribute:meta])* $field:ident: $type:ty,)*) => {
        /// One instance of a service on one node.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub struct Service {
            /// Unique within the node.
            pub id: ServiceId,
            pub name: ServiceName,
            $($(#[$attribute])* #[serde(default)] pub $field: $type,)*
            /// Whether the node's agent has this instance from a configuration file. `None` if no agent has
            /// said so, or a server has ignored the field. Only plans read it.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            pub is_from_file: Option<bool>,
            #[serde(default)]
            pub create_revision: Revision,
            #[serde(default)]
            pub modify_revision: Revision,
        }

        /// A service as defined in a configuration file or through the agent API.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub struct ServiceDefinition {
            /// Unique within the agent. Defaults to the service name.
            pub id: ServiceId,
            pub name: ServiceName,
            $($(#[$attribute])* #[serde(default)] pub $field: $type,)*
            /// The service's checks, each with [`CheckDefinition::service_id`] set to this service. A
            /// check's ID defaults to `service:<id>` if it is the only one, and otherwise to
            /// `service:<id>:<n>`, counting from 1.
            #[serde(default)]
            pub checks: Vec<CheckDefinition>,
            /// The ACL token to register with; empty to use the agent's token.
            #[serde(default)]
            pub token: String,
        }

        impl Service {
            /// Creates an instance whose other fields have their defaults.
            #[must_use]
            pub fn new(id: ServiceId, name: ServiceName) -> Self {
                ServiceDefinition::new(id, name).to_service()
            }
        }

        impl ServiceDefinition {
            /// Creates a definition whose other fields have their defaults.
            #[must_use]
            pub fn new(id: ServiceId, name: ServiceName) -> Self {
                Self { id, name, $($field: Default::default(),)* checks: Vec::new(), token: String::new() }
            }

            /// Returns the instance to register in the catalog.
            #[must_use]
            pub fn to_service(&self) -> Service {
                let id = self.id.clone();
                let name = self.name.clone();
                let (create_revision, modify_revision) = Default::default();
                Service { id, name, $($field: self.$field.clone(),)* is_from_file: None, create_revision, modify_revision }
            }
        }
    };
}

define_service_types! {
    /// Tags in registration order. Instances and their checks share equal lists.
    tags: Arc<[Tag]>,
    /// `None` if the instance uses its node's address.
    address: Option<Address>,
    /// Addresses keyed by network.
    tagged_addresses: BTreeMap<String, TaggedAddress>,
    /// Shared between instances, because even one entry takes more memory than all other fields.
    meta: Arc<Meta>,
    /// 0 if no port was given.
    port: u16,
    /// The instance's SRV weights: one for while it is passing, and one for while it is warning.
    weights: Weights,
    /// If set, the agent that registered the instance does not revert changes that API clients make
    /// to its tags in the catalog.
    enable_tag_override: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    mesh: Option<Box<MeshConfig>>,
    #[serde(skip_serializing_if = "Priority::is_default")]
    priority: Priority,
    #[serde(skip_serializing_if = "Failback::is_default")]
    failback: Failback,
    /// `None` if the instance has its node's locality.
    #[serde(skip_serializing_if = "Option::is_none")]
    locality: Option<Arc<Locality>>,
    /// If there are named ports, `port` holds the default one.
    #[serde(skip_serializing_if = "NamedPorts::is_empty")]
    ports: NamedPorts,
    /// The Unix socket on which the instance listens; empty if it has none. DNS ignores it.
    #[serde(skip_serializing_if = "String::is_empty")]
    socket_path: String,
}

impl Service {
    /// Returns whether this is the `consul` service that the leader maintains on a server's node.
    /// An agent may register another service with the same ID.
    #[must_use]
    pub fn is_leader_managed(&self) -> bool {
        self.id.folded() == CONSUL_SERVICE && self.meta.contains_key(SERVER_META_KEY)
    }

    /// Returns whether two instances are equal, including the case of the ID and name.
    #[must_use]
    pub fn eq_case_sensitive(&self, other: &Self) -> bool {
        let has_same_case = self.id.is_equal_including_case(&other.id)
            && self.name.is_equal_including_case(&other.name);
        has_same_case && self == other
    }
}
