//! Name, address and start of an agent → what SWIM tells members apart by.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::SocketAddr;

use lictor_base::model::name::NodeName;
use serde::{Deserialize, Serialize};

/// One run of an agent. SWIM never takes back that an identity is down, so an agent that restarts, moves to another
/// address, or was declared dead by mistake gets a new one, of a higher generation.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(from = "WireIdentity", into = "WireIdentity")]
pub(in crate::gossip) struct MemberIdentity {
    pub(in crate::gossip) name: NodeName,
    /// Where its gossip is reached.
    pub(in crate::gossip) address: SocketAddr,
    /// Of two identities with one name the higher one counts. In milliseconds since 1970 at first.
    pub(in crate::gossip) generation: u64,
    /// Stands for the name where members are compared, which foca does for each of them again and again.
    name_hash: u64,
}

/// The form that travels: short keys, since each datagram carries many.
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

    /// The same agent, after it had to give up the identity that it had.
    pub(in crate::gossip) fn with_generation(&self, generation: u64) -> Self {
        Self { generation, ..self.clone() }
    }
}

impl PartialEq for MemberIdentity {
    fn eq(&self, other: &Self) -> bool {
        self.generation == other.generation
            && self.address == other.address
            && self.name == other.name
    }
}

impl Eq for MemberIdentity {}

impl foca::Identity for MemberIdentity {
    type Addr = u64;

    /// Nothing: an agent that is declared dead first asks why, since its name may have a new owner.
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

/// Addresses as text, which is shorter than what serde makes of them in MessagePack.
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
