//! Somebody whom the gossip sees: an agent, alive or not.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use crate::model::name::NodeName;

/// What is known of an agent's life; the numbers are the API's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberStatus {
    Alive = 1,
    /// Said that it is about to go.
    Leaving = 2,
    /// Went, and said so.
    Left = 3,
    Failed = 4,
}

impl MemberStatus {
    /// The word that `members` prints.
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

/// An agent of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub name: NodeName,
    /// Where its gossip is reached.
    pub address: IpAddr,
    pub port: u16,
    /// Whether it is a server, its datacenter, its version: Consul's keys.
    pub tags: Arc<BTreeMap<String, String>>,
    /// What is known of its life.
    pub status: MemberStatus,
}

impl Member {
    /// Whether it is a server.
    #[must_use]
    pub fn is_server(&self) -> bool {
        self.tags.get("role").is_some_and(|role| role == "consul")
    }

    /// A server as the pool of all datacenters has it, where it is called `n1.dc1`; nothing of an agent that is none.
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
