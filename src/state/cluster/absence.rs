//! Defines the messages with which a client agent watches names that do not exist.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use lictor_base::model::name::{NodeName, ServiceName};
use serde::{Deserialize, Serialize};

use crate::catalog::{ExcerptKey, View};

/// The body of an [`RpcMethod::WatchAbsence`](crate::cluster::RpcMethod::WatchAbsence) call. The
/// response is the set of names that the leader watches and that are still absent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbsenceWatch {
    /// Replaces the names of the agent's previous call. The agent no longer denies any other name.
    pub names: BTreeSet<AbsentName>,
    /// How long the leader waits for one of the names to appear.
    pub wait: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AbsentName {
    Service(ServiceName),
    Node(NodeName),
    /// The reverse name of an address.
    Address(IpAddr),
}

impl AbsentName {
    #[must_use]
    pub fn from_key(key: &ExcerptKey) -> Option<Self> {
        match key {
            ExcerptKey::Service(name) => Some(Self::Service(name.clone())),
            ExcerptKey::Node(name) => Some(Self::Node(name.clone())),
            ExcerptKey::Token(_) => None,
        }
    }

    #[must_use]
    pub fn exists_in(&self, view: &View) -> bool {
        match self {
            Self::Service(name) => view.service(name.folded()).is_some(),
            Self::Node(name) => view.node(name.folded()).is_some(),
            Self::Address(ip) => {
                view.nodes_by_ip(*ip).next().is_some() || view.services_by_ip(*ip).next().is_some()
            }
        }
    }
}
