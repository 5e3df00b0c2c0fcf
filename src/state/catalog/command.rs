//! What Commands carry, complete with everything that `apply` may not find out for itself.
//!
//! The encoding is MessagePack with field names, part of the log's format: nothing may be renamed. A new
//! variant, or a new field with a default, needs a new [`CommandLevel`](crate::catalog::CommandLevel).

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use lictor_base::model::address::Address;
use lictor_base::model::check::ExternalCheckDefinition;
use lictor_base::model::coordinate::Coordinate;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::{CheckId, KvKey, KvPrefix, NodeName, ServiceId};
use lictor_base::model::node::Meta;
use lictor_base::model::number::Revision;
use lictor_base::model::prepared_query::PreparedQueryId;
use lictor_base::model::service::Service;
use lictor_base::model::session::SessionId;
use lictor_base::model::uuid_text::UuidText;
use serde::{Deserialize, Serialize};

use crate::acl::stored::AclToken;
pub use crate::catalog::apply::Command;
use crate::catalog::operation::TxnOperation;

/// What `/v1/catalog/register` and an agent's synchronisation state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Registration {
    pub node: NodeName,
    /// What is known of the machine; without it the node must exist and is left as it is.
    #[serde(default)]
    #[serde(rename = "machine")]
    pub node_info: Option<NodeAttributes>,
    /// One service. Its revisions are ignored.
    #[serde(default)]
    pub service: Option<Service>,
    #[serde(default)]
    pub checks: Vec<CheckRegistration>,
}

impl Registration {
    pub(in crate::catalog) fn describe(&self) -> String {
        match &self.service {
            Some(service) => format!("register service `{}` on node `{}`", service.id, self.node),
            None => format!("register node `{}`", self.node),
        }
    }
}

/// What a registration says of the machine.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NodeAttributes {
    /// Its UUID; empty if it has none.
    #[serde(default)]
    pub id: String,
    /// Where it is reached.
    pub address: Address,
    #[serde(default)]
    pub tagged_addresses: BTreeMap<String, String>,
    #[serde(default)]
    pub meta: Meta,
}

/// What a registration says of a check.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CheckRegistration {
    /// Unique on its node.
    pub id: CheckId,
    #[serde(default)]
    pub name: String,
    pub status: HealthStatus,
    #[serde(default)]
    pub notes: String,
    /// What the last run printed.
    #[serde(default)]
    pub output: String,
    /// The service that it is about; without one, the node.
    #[serde(default)]
    pub service_id: Option<ServiceId>,
    /// The kind of probe.
    #[serde(default)]
    pub kind: String,
    /// How it is done, for programs that do it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub definition: Option<Box<ExternalCheckDefinition>>,
}

/// What is taken away.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Deregistration {
    pub node: NodeName,
    pub target: DeregistrationTarget,
}

impl Deregistration {
    pub(in crate::catalog) fn describe(&self) -> String {
        let node = &self.node;
        match &self.target {
            DeregistrationTarget::Node => format!("deregister node `{node}`"),
            DeregistrationTarget::Service(id) => {
                format!("deregister service `{id}` on node `{node}`")
            }
            DeregistrationTarget::Check(id) => format!("deregister check `{id}` on node `{node}`"),
        }
    }
}

/// How much of a node is taken away.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeregistrationTarget {
    /// The node with all that is on it.
    Node,
    /// One service with its checks.
    Service(ServiceId),
    Check(CheckId),
}

/// Where a node is.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CoordinateUpdate {
    pub node: NodeName,
    /// The network segment in which it measured; empty for the one that all are in.
    #[serde(default)]
    pub segment: String,
    pub coordinate: Coordinate,
}

/// A value and what must be true for it to be stored.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct KvSet {
    pub key: KvKey,
    pub value: Bytes,
    /// A number that the client chose.
    #[serde(default)]
    pub flags: u64,
    /// Check-and-set: the revision that the key must have, 0 for "must not exist".
    #[serde(default)]
    pub cas: Option<Revision>,
}

/// A value that is stored by who holds the lock of its key: from now on, or until now.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct KvLock {
    pub key: KvKey,
    pub value: Bytes,
    /// A number that the client chose.
    #[serde(default)]
    pub flags: u64,
    /// Whose lock it is.
    pub session: SessionId,
}

/// A key, and what must be true for it to be deleted.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct KvDelete {
    pub key: KvKey,
    /// Check-and-set: the revision that the key must have.
    #[serde(default)]
    pub cas: Option<Revision>,
}

/// The beginning of all keys to delete; empty for all.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct KvDeleteTree {
    pub prefix: KvPrefix,
}

/// A session to end.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SessionDestroy {
    pub id: SessionId,
    /// Whether nobody renewed it in time, rather than that a client ends it.
    #[serde(default)]
    pub is_expired: bool,
}

/// What is done together, at most [`lictor_base::model::limits::TRANSACTION_OPERATIONS_MAX`] steps.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Transaction {
    /// The steps, in their order.
    pub operations: Vec<TxnOperation>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ReapTombstones {
    /// Up to this one, itself included.
    pub revision: Revision,
}

/// A part of a backup. One command cannot carry a whole one, so it is set aside in the catalog part by part
/// until [`CommitRestore`] says that it is whole: nobody sees it before, and whoever replays the log, or is sent the
/// state in between, gets the same parts.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StageRestorePart {
    /// Which restore; drawn by who restores.
    pub restore: String,
    /// Its place, from 0; part 0 takes the place of whatever was set aside before.
    pub number: u32,
    /// A piece of the backup's bytes.
    pub bytes: Bytes,
}

/// A restore whose parts are all set aside.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CommitRestore {
    pub restore: String,
    /// How many parts there must be.
    pub parts: u32,
    /// How long restored nodes wait for their agents, if not for the usual time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grace: Option<Duration>,
}

/// A restore that is given up.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AbortRestore {
    pub restore: String,
}

/// A prepared query to delete.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PreparedQueryDelete {
    pub id: PreparedQueryId,
}

/// The first token that may do everything.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AclBootstrap {
    pub token: AclToken,
    /// The revision of the last such token, which is lost; zero where there was none.
    #[serde(default)]
    pub after: Revision,
}

/// The token of who logged in, and what must be true for it to be stored.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AclLogin {
    pub token: AclToken,
    /// The revision of the auth method that said who he is: it must still have it.
    pub method: Revision,
}

/// An auth method to delete.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AuthMethodDelete {
    /// Its name, in any case of letters.
    pub name: String,
}

/// A token, policy, role or binding rule to delete.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AclDelete {
    pub id: UuidText,
}
