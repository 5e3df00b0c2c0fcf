//! Defines a member of the gossip pool.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use crate::model::name::NodeName;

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

/// An agent in the gossip pool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub name: NodeName,
    /// The member's gossip address.
    pub address: IpAddr,
    pub port: u16,
    /// The member's role, datacenter and version, under the same keys as in Consul.
    pub tags: Arc<BTreeMap<String, String>>,
    pub status: MemberStatus,
}

impl Member {
    /// The tag that an agent has while the renewal of its certificate is overdue. Its value is the
    /// certificate's expiry, in RFC 3339 format. Gossip needs no certificate, so the tag reaches
    /// the other agents even if RPC fails.
    pub const RENEWAL_OVERDUE_TAG: &str = "renewal_overdue";

    #[must_use]
    pub fn is_server(&self) -> bool {
        self.tags.get("role").is_some_and(|role| role == "consul")
    }

    /// Returns this server as it appears in the WAN pool, with a name like `n1.dc1`. Returns `None`
    /// for a client agent.
    #[must_use]
    pub fn to_wan_member(&self) -> Option<Self> {
        let tag = |key: &str| self.tags.get(key).map(String::as_str);
        if !self.is_server() {
            return None;
        }
        let name = NodeName::new(&format!("{}.{}", self.name, tag("dc")?)).ok()?;
        let port = tag("wan_join_port")?.parse().ok()?;
        let mut tags = (*self.tags).clone();
        tags.remove("wan_join_port");
        Some(Self { name, port, tags: Arc::new(tags), ..self.clone() })
    }
}
