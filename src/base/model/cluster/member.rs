//! Defines a member of the gossip pool.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use serde::{Deserialize, Serialize, Serializer};

use crate::model::name::NodeName;
use crate::model::version::Release;

/// The liveness of a member. The discriminants are the values used in the API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberStatus {
    Alive = 1,
    /// The member has announced that it is about to leave.
    Leaving = 2,
    /// The member has left gracefully.
    Left = 3,
    Failed = 4,
}

impl MemberStatus {
    /// Returns the name that `lictor members` prints.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Alive => "alive",
            Self::Leaving => "leaving",
            Self::Left => "left",
            Self::Failed => "failed",
        }
    }
}

/// The result of contacting an agent's gossip port directly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PingOutcome {
    Answered,
    /// The machine or a firewall refused the connection.
    PortClosed,
    /// No reply arrived in time, or another agent has the address.
    Unanswered,
}

/// An agent in the gossip pool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub name: NodeName,
    /// The member's gossip address.
    pub address: IpAddr,
    pub port: u16,
    pub tags: Arc<MemberTags>,
    pub status: MemberStatus,
}

impl Member {
    /// Returns whether both members are live servers with one Raft ID, and not just two names of a
    /// renamed server.
    #[must_use]
    pub fn shares_raft_id_with(&self, other: &Self) -> bool {
        self.tags.raft_id().is_some_and(|id| other.tags.raft_id() == Some(id))
            && self.gossip_address() != other.gossip_address()
            && self.status == MemberStatus::Alive
            && other.status == MemberStatus::Alive
    }

    #[must_use]
    pub fn is_server(&self) -> bool {
        self.tags.is_server()
    }

    #[must_use]
    pub fn gossip_address(&self) -> SocketAddr {
        SocketAddr::new(self.address, self.port)
    }

    /// Returns the member's release if it is too old to work with this one. A member that is not alive
    /// has none, because it keeps the tags from before its upgrade.
    #[must_use]
    pub fn unsupported_release(&self) -> Option<Release> {
        let release = self.tags.release().filter(|_| self.status == MemberStatus::Alive)?;
        (release < Release::OLDEST_SUPPORTED).then_some(release)
    }

    /// Returns this server as it appears in the WAN pool, with a name like `n1.dc1`. Returns `None`
    /// for a client agent.
    #[must_use]
    pub fn to_wan_member(&self) -> Option<Self> {
        if !self.is_server() {
            return None;
        }
        let name = NodeName::new(&format!("{}.{}", self.name, self.tags.datacenter()?)).ok()?;
        let port = self.tags.wan_port?;
        let mut tags = (*self.tags).clone();
        tags.set("wan_join_port", None);
        Some(Self { name, port, tags: Arc::new(tags), ..self.clone() })
    }
}

/// A member's gossip tags, under the same keys as in Consul.
///
/// Flags and numbers are parsed when the tags are received or changed; an invalid number is treated
/// as absent. Serialization writes the original strings, including unknown tags.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "BTreeMap<String, String>")]
pub struct MemberTags {
    entries: BTreeMap<String, String>,
    is_server: bool,
    is_non_voter: bool,
    is_bootstrap: bool,
    is_starting_over: bool,
    rpc_port: Option<u16>,
    wan_port: Option<u16>,
    raft_id: Option<u64>,
    cluster: ClusterTag,
}

impl From<BTreeMap<String, String>> for MemberTags {
    fn from(entries: BTreeMap<String, String>) -> Self {
        Self {
            is_server: entries.get("role").is_some_and(|role| role == "consul"),
            is_non_voter: entries.contains_key("nonvoter"),
            is_bootstrap: entries.contains_key("bootstrap"),
            is_starting_over: entries.contains_key(Self::START_OVER),
            rpc_port: entries.get("port").and_then(|port| port.parse().ok()),
            wan_port: entries.get("wan_join_port").and_then(|port| port.parse().ok()),
            raft_id: entries.get(Self::RAFT_ID).and_then(|id| id.parse().ok()),
            cluster: match entries.get(ClusterTag::KEY) {
                None => ClusterTag::Absent,
                Some(value) if value == ClusterTag::SUPERSEDED => ClusterTag::Superseded,
                Some(id) => id.parse().map_or(ClusterTag::Empty, ClusterTag::Id),
            },
            entries,
        }
    }
}

impl MemberTags {
    pub const RAFT_ID: &str = "raft_id";

    /// The tag with which a server without Raft data asks the others to bootstrap without waiting
    /// for an earlier cluster. It is removed once the server has a cluster ID.
    pub const START_OVER: &str = "start_over";

    /// The tag that identifies the member's current report of problems.
    pub const PROBLEMS: &str = "problems";

    /// The tag that identifies the notices in that report, if it has any.
    pub const NOTICES: &str = "notices";

    /// The tag of a member whose ACLs are enabled and allow by default. Version 0.19.0 lacks it.
    pub const ACLS_ALLOW: &str = "acls_allow";

    /// The tag of a server that denies by default and has `acl.enable_key_list_policy`.
    pub const ACLS_KEY_LIST: &str = "acls_key_list";

    /// The tag of a server that denies by default and lacks `acl.dns_reads_all`.
    pub const ACLS_DNS_TOKEN: &str = "acls_dns_token";

    /// The tag of a member that marks the services and checks from files, and stores such marks.
    pub const FILE_MARKS: &str = "marks";

    /// The tags that the API omits.
    pub const INTERNAL: [&str; 6] = [
        Self::FILE_MARKS,
        Self::PROBLEMS,
        Self::NOTICES,
        Self::ACLS_ALLOW,
        Self::ACLS_KEY_LIST,
        Self::ACLS_DNS_TOKEN,
    ];

    /// The tag that a member has only while its host lacks its advertised address.
    pub const ADDRESS_LOST: &str = "address_lost";

    /// Sets a tag, or removes it if `value` is `None`.
    pub fn set(&mut self, key: &str, value: Option<String>) {
        let mut entries = std::mem::take(&mut self.entries);
        entries.remove(key);
        entries.extend(value.map(|value| (key.to_owned(), value)));
        *self = entries.into();
    }

    #[must_use]
    pub fn as_map(&self) -> &BTreeMap<String, String> {
        &self.entries
    }

    #[must_use]
    pub fn is_server(&self) -> bool {
        self.is_server
    }

    #[must_use]
    pub fn is_non_voter(&self) -> bool {
        self.is_non_voter
    }

    /// Returns whether the server bootstraps a cluster alone.
    #[must_use]
    pub fn is_bootstrap(&self) -> bool {
        self.is_bootstrap
    }

    #[must_use]
    pub fn is_starting_over(&self) -> bool {
        self.is_starting_over
    }

    #[must_use]
    pub fn has_lost_address(&self) -> bool {
        self.entries.contains_key(Self::ADDRESS_LOST)
    }

    #[must_use]
    pub fn has_file_marks(&self) -> bool {
        self.entries.contains_key(Self::FILE_MARKS)
    }

    #[must_use]
    pub fn has_acls(&self) -> bool {
        self.get("acls") != Some("0")
    }

    /// Returns whether the member is known to allow requests without a token.
    #[must_use]
    pub fn allows_by_default(&self) -> bool {
        !self.has_acls() || self.entries.contains_key(Self::ACLS_ALLOW)
    }

    /// Returns the value of [`Self::NOTICES`].
    #[must_use]
    pub fn notices(&self) -> Option<&str> {
        self.get(Self::NOTICES)
    }

    #[must_use]
    pub fn rpc_port(&self) -> Option<u16> {
        self.rpc_port
    }

    #[must_use]
    pub fn raft_id(&self) -> Option<u64> {
        self.raft_id
    }

    #[must_use]
    pub fn cluster(&self) -> ClusterTag {
        self.cluster
    }

    #[must_use]
    pub fn datacenter(&self) -> Option<&str> {
        self.get("dc")
    }

    #[must_use]
    pub fn node_id(&self) -> Option<&str> {
        self.get("id")
    }

    /// Returns `VERSION:BUILD_REVISION`.
    #[must_use]
    pub fn build(&self) -> Option<&str> {
        self.get("build")
    }

    #[must_use]
    pub fn release(&self) -> Option<Release> {
        Release::from_build_tag(self.build()?)
    }

    /// Returns the value unparsed, so that an invalid one is reported as a mismatch.
    #[must_use]
    pub fn bootstrap_expect(&self) -> Option<&str> {
        self.get("expect")
    }

    /// Returns the value of [`Self::PROBLEMS`].
    #[must_use]
    pub fn problems(&self) -> Option<&str> {
        self.get(Self::PROBLEMS)
    }

    fn get(&self, key: &str) -> Option<&str> {
        self.entries.get(key).map(String::as_str)
    }
}

impl<K: Into<String>, V: Into<String>> FromIterator<(K, V)> for MemberTags {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(tags: I) -> Self {
        let entries = tags.into_iter().map(|(key, value)| (key.into(), value.into()));
        entries.collect::<BTreeMap<_, _>>().into()
    }
}

impl Serialize for MemberTags {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.entries.serialize(serializer)
    }
}

/// The value of a member's `cluster` gossip tag, which identifies the Raft cluster that the member
/// belongs to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClusterTag {
    /// The member has no `cluster` tag: it is a client agent that currently belongs
    /// to no Raft cluster.
    #[default]
    Absent,
    /// The member is a server with an empty data dir, which belongs to no Raft cluster yet.
    Empty,
    /// The member is a server whose cluster a recovery has superseded.
    Superseded,
    Id(u64),
}

impl ClusterTag {
    pub const KEY: &str = "cluster";

    const SUPERSEDED: &str = "superseded";

    #[must_use]
    pub fn to_tag_value(self) -> Option<String> {
        match self {
            Self::Absent => None,
            Self::Empty => Some("none".to_owned()),
            Self::Superseded => Some(Self::SUPERSEDED.to_owned()),
            Self::Id(id) => Some(id.to_string()),
        }
    }
}

/// The file in the data directory that lists the other members of the LAN pool.
pub const LAN_MEMBER_FILE: &str = "members.json";

/// The file in the data directory that lists the other members of the WAN pool.
pub const WAN_MEMBER_FILE: &str = "members-wan.json";
