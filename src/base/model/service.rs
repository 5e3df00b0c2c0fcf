//! A service instance, as the catalog holds it.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::model::address::Address;
use crate::model::limits::{SERVICE_TAGS_BYTES_MAX, SERVICE_TAGS_MAX};
use crate::model::mesh::MeshConfig;
use crate::model::name::{NameError, ServiceId, ServiceName, Tag};
use crate::model::node::Meta;
use crate::model::number::{Revision, Weights};

/// The id of the service that the leader keeps on nodes of servers. Consul's, since clients look for it.
pub const CONSUL_SERVICE: &str = "consul";

/// What the leader states of each server, and nobody else of a service.
const SERVER_META_KEY: &str = "raft_version";

/// An address and port for one network, of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaggedAddress {
    /// Address or host name. As in Consul any text will do: only who knows the network connects to it.
    pub address: String,
    /// Port; 0 where none was given.
    #[serde(default)]
    pub port: u16,
}

/// Why texts are no tags of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TagsError {
    /// There are this many, more than [`SERVICE_TAGS_MAX`].
    TooMany(usize),
    /// Together they have this many bytes, more than [`SERVICE_TAGS_BYTES_MAX`].
    TooLong(usize),
    /// Those at these places are none.
    Invalid(Vec<(usize, NameError)>),
}

impl fmt::Display for TagsError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooMany(count) => {
                write!(out, "there are {count} tags, {SERVICE_TAGS_MAX} are allowed")
            }
            Self::TooLong(bytes) => {
                write!(out, "the tags have {bytes} bytes, {SERVICE_TAGS_BYTES_MAX} are allowed")
            }
            Self::Invalid(errors) => match errors.first() {
                Some((index, error)) => write!(out, "tag {}: {error}", index + 1),
                None => Ok(()),
            },
        }
    }
}

impl std::error::Error for TagsError {}

/// The tags of a service.
///
/// # Errors
/// [`TagsError`], where there are too many, they are too long together, or some are unusable.
pub fn parse_tags(texts: &[&str]) -> Result<Vec<Tag>, TagsError> {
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
    if errors.is_empty() { Ok(tags) } else { Err(TagsError::Invalid(errors)) }
}

/// One instance of a service on one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Service {
    /// Unique on its node.
    pub id: ServiceId,
    /// What clients ask for.
    pub name: ServiceName,
    /// Labels, in the order in which they were given.
    #[serde(default)]
    pub tags: Vec<Tag>,
    /// Its own address; without one it is reached at its node's.
    #[serde(default)]
    pub address: Option<Address>,
    /// Addresses by the network that they are for.
    #[serde(default)]
    pub tagged_addresses: BTreeMap<String, TaggedAddress>,
    #[serde(default)]
    pub meta: Meta,
    /// Port; 0 where none was given.
    #[serde(default)]
    pub port: u16,
    /// Share of the traffic by health.
    #[serde(default)]
    pub weights: Weights,
    /// Whether others may change the tags in the catalog without the owning agent putting them back.
    #[serde(default)]
    pub enable_tag_override: bool,
    /// What it is in a service mesh, if it is part of one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mesh: Option<Box<MeshConfig>>,
    /// When it was first registered.
    #[serde(default)]
    pub create_revision: Revision,
    /// When it last changed.
    #[serde(default)]
    pub modify_revision: Revision,
}

impl Service {
    /// Whether it is the one that the leader keeps on a server's node. An agent may state another one of the same id.
    #[must_use]
    pub fn is_leader_managed(&self) -> bool {
        self.id.folded() == CONSUL_SERVICE && self.meta.contains_key(SERVER_META_KEY)
    }

    /// Whether another one says the same, in the same spelling.
    #[must_use]
    pub fn is_identical(&self, other: &Self) -> bool {
        let has_same_case =
            self.id.is_spelled_like(&other.id) && self.name.is_spelled_like(&other.name);
        has_same_case && self == other
    }
}
