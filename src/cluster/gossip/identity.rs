//! Defines the identity by which SWIM distinguishes members: name, address and generation.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::SocketAddr;

use lictor_base::model::name::NodeName;
use serde::{Deserialize, Serialize};

/// Identifies an agent in SWIM by name, address and generation number. SWIM never revives an
/// identity that is down, so an agent that restarts, changes its address or is wrongly declared
/// dead takes a new identity with a higher generation.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(from = "WireIdentity", into = "WireIdentity")]
pub(in crate::gossip) struct MemberIdentity {
    pub(in crate::gossip) name: NodeName,
    /// The agent's gossip address.
    pub(in crate::gossip) address: SocketAddr,
    /// Of two identities with the same name, the higher generation wins. Initially the start time,
    /// in milliseconds since the Unix epoch.
    pub(in crate::gossip) generation: u64,
    /// A hash of the member's name. The SWIM library (foca) compares members very frequently, and
    /// comparing hashes is cheaper than comparing strings.
    name_hash: u64,
}

/// The wire format of an identity. Keys are short because each datagram carries many identities.
#[derive(Serialize, Deserialize)]
struct WireIdentity {
    #[serde(rename = "n")]
    name: NodeName,
    #[serde(rename = "a", with = "address_string")]
    address: SocketAddr,
    #[serde(rename = "g")]
    generation: u64,
}

impl MemberIdentity {
    pub(in crate::gossip) fn new(name: NodeName, address: SocketAddr, generation: u64) -> Self {
        let mut hasher = DefaultHasher::new();
        name.hash(&mut hasher);
        Self { name, address, generation, name_hash: hasher.finish() }
    }

    /// Returns a copy with another generation, for an agent that must replace its identity.
    pub(in crate::gossip) fn with_generation(&self, generation: u64) -> Self {
        Self { generation, ..self.clone() }
    }
}

impl PartialEq for MemberIdentity {
    // Each datagram causes several linear searches of the members.
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        self.generation == other.generation
            && self.address == other.address
            && self.name == other.name
    }
}

impl Eq for MemberIdentity {}

impl foca::Identity for MemberIdentity {
    type Addr = u64;

    /// Stops foca from rejoining automatically with a new identity. An agent that is declared dead
    /// must first check whether another agent has taken its name.
    fn renew(&self) -> Option<Self> {
        None
    }

    fn addr(&self) -> u64 {
        self.name_hash
    }

    fn win_addr_conflict(&self, adversary: &Self) -> bool {
        (self.generation, self.address) > (adversary.generation, adversary.address)
    }
}

impl From<WireIdentity> for MemberIdentity {
    fn from(fields: WireIdentity) -> Self {
        Self::new(fields.name, fields.address, fields.generation)
    }
}

impl From<MemberIdentity> for WireIdentity {
    fn from(identity: MemberIdentity) -> Self {
        let MemberIdentity { name, address, generation, .. } = identity;
        Self { name, address, generation }
    }
}

/// Serializes socket addresses as strings, which is shorter than serde's default MessagePack
/// encoding.
mod address_string {
    use std::net::SocketAddr;

    use serde::{Deserialize, Deserializer, Serializer, de};

    pub(super) fn serialize<S: Serializer>(
        address: &SocketAddr,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_str(address)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<SocketAddr, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
    }
}
