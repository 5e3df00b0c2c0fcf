//! Defines the command payloads, which carry every input that `apply` needs to be deterministic.
//!
//! Payloads are stored in the Raft log as MessagePack with field names, so no serialized name may
//! change. A new variant, or a new field with a default, needs a new
//! [`CommandLevel`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use lictor_base::model::address::Address;
use lictor_base::model::check::{CheckSettings, ExternalCheckDefinition};
use lictor_base::model::cluster::coordinate::Coordinate;
use lictor_base::model::cluster::enrolment::Digest;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::locality::Locality;
use lictor_base::model::maintenance::{MaintenanceKind, MaintenanceTarget};
use lictor_base::model::name::{CheckId, KvKey, KvPrefix, NodeName, ServiceId, ServiceName};
use lictor_base::model::node::Meta;
use lictor_base::model::number::Revision;
use lictor_base::model::prepared_query::PreparedQueryId;
use lictor_base::model::report::key_history::KeyScope;
use lictor_base::model::service::Service;
use lictor_base::model::session::SessionId;
use lictor_base::model::time::Now;
use lictor_base::model::uuid_text::UuidText;
use serde::{Deserialize, Serialize};

use crate::acl::stored::{AclToken, SecretHash};
use crate::catalog::CommandLevel;
pub use crate::catalog::apply::Command;
use crate::catalog::operation::TxnOperation;

impl Command {
    /// Returns whether the history of services needs the command's source.
    #[must_use]
    pub fn can_change_services(&self) -> bool {
        matches!(
            self,
            Self::Register(_)
                | Self::Welcome(_)
                | Self::Deregister(_)
                | Self::Transact(_)
                | Self::Restore(_)
                | Self::MachineRemove(_)
                | Self::MaintenanceStart(_)
                | Self::MaintenanceEnd(_)
                | Self::Failover(_)
        )
    }

    /// Returns whether the history of keys shows the command's token.
    #[must_use]
    pub fn is_key_change(&self) -> bool {
        matches!(
            self,
            Self::KvSet(_) | Self::KvDelete(_) | Self::KvDeleteTree(_) | Self::KvForget(_)
        )
    }

    /// Makes the command record whether its critical checks have passed before. A server calls this
    /// on every command that it proposes.
    pub fn track_check_history(&mut self) {
        let checks = self.registrations_mut().flat_map(|registration| &mut registration.checks);
        for check in checks.filter(|check| check.status == HealthStatus::Critical) {
            check.has_passed.get_or_insert(false);
        }
    }

    /// Returns the command's own registration, or those of its transaction.
    pub fn registrations(&self) -> impl Iterator<Item = &Registration> {
        let (own, operations): (_, &[TxnOperation]) = match self {
            Self::Register(it) | Self::Welcome(it) => (Some(&**it), &[]),
            Self::Transact(transaction) => (None, &transaction.operations),
            _ => (None, &[]),
        };
        own.into_iter().chain(operations.iter().filter_map(|operation| match operation {
            TxnOperation::Register { registration, .. } => Some(&**registration),
            _ => None,
        }))
    }

    pub fn registrations_mut(&mut self) -> impl Iterator<Item = &mut Registration> {
        let (own, operations): (_, &mut [TxnOperation]) = match self {
            Self::Register(it) | Self::Welcome(it) => (Some(&mut **it), &mut []),
            Self::Transact(transaction) => (None, &mut transaction.operations),
            _ => (None, &mut []),
        };
        own.into_iter().chain(operations.iter_mut().filter_map(|operation| match operation {
            TxnOperation::Register { registration, .. } => Some(&mut **registration),
            _ => None,
        }))
    }
}

/// A registration, from `/v1/catalog/register` or from an agent syncing its local state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Registration {
    pub node: NodeName,
    /// The node's attributes. If `None`, the node must already exist and is left unchanged.
    #[serde(default)]
    #[serde(rename = "machine")]
    pub node_info: Option<NodeAttributes>,
    /// The service to register. Its revisions are ignored.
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

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeAttributes {
    /// The node's UUID, or empty if it has none.
    #[serde(default)]
    pub id: String,
    pub address: Address,
    #[serde(default)]
    pub tagged_addresses: BTreeMap<String, String>,
    #[serde(default)]
    pub meta: Meta,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub locality: Option<Arc<Locality>>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CheckRegistration {
    /// The check's ID, unique within its node.
    pub id: CheckId,
    #[serde(default)]
    pub name: String,
    pub status: HealthStatus,
    #[serde(default)]
    pub notes: String,
    /// The output of the check's last run.
    #[serde(default)]
    pub output: String,
    /// The service that is checked, or `None` for a node check.
    #[serde(default)]
    pub service_id: Option<ServiceId>,
    /// The probe type, such as `http` or `ttl`.
    #[serde(default)]
    pub kind: String,
    /// The check's definition, such as its URL and interval. It is stored for external monitors
    /// such as consul-esm, which run the check themselves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub definition: Option<Box<ExternalCheckDefinition>>,
    /// Whether the sender knows that this critical check was passing or warning earlier. With
    /// `Some(false)`, the check's previous status in the catalog decides. With `None`, the catalog
    /// records nothing. See [`Command::track_check_history`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub has_passed: Option<bool>,
    /// See [`Check::has_result`](lictor_base::model::check::Check::has_result).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub has_result: Option<bool>,
    /// Sets [`Check::retrying_since`](lictor_base::model::check::Check::retrying_since).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_retrying: bool,
    /// See [`Check::awaits_new_address`](lictor_base::model::check::Check::awaits_new_address).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_new_address: bool,
    /// Sets [`Check::grace_end`](lictor_base::model::check::Check::grace_end). Outside maintenance, an
    /// earlier value stays.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grace: Option<Duration>,
    /// See [`Check::mirrors_maintenance`](lictor_base::model::check::Check::mirrors_maintenance).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub mirrors_maintenance: bool,
    /// See [`Check::is_from_file`](lictor_base::model::check::Check::is_from_file).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_from_file: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settings: Option<Arc<CheckSettings>>,
}

impl CheckRegistration {
    /// Creates a node check whose other fields are empty.
    #[must_use]
    pub fn new(id: CheckId, status: HealthStatus) -> Self {
        Self {
            id,
            name: String::new(),
            status,
            notes: String::new(),
            output: String::new(),
            service_id: None,
            kind: String::new(),
            definition: None,
            has_passed: None,
            has_result: None,
            is_retrying: false,
            awaits_new_address: false,
            grace: None,
            mirrors_maintenance: false,
            is_from_file: false,
            settings: None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Deregistration {
    pub node: NodeName,
    pub target: DeregistrationTarget,
}

impl Deregistration {
    #[must_use]
    pub fn of_node(node: NodeName) -> Self {
        Self { node, target: DeregistrationTarget::Node }
    }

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

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeregistrationTarget {
    /// The node with all its services and checks.
    Node,
    /// One service with its checks.
    Service(ServiceId),
    Check(CheckId),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CoordinateUpdate {
    pub node: NodeName,
    /// The network segment in which the coordinate was measured, or empty for the default segment.
    #[serde(default)]
    pub segment: String,
    pub coordinate: Coordinate,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct KvSet {
    pub key: KvKey,
    pub value: Bytes,
    /// An opaque value chosen by the client.
    #[serde(default)]
    pub flags: u64,
    /// Check-and-set: the key's required revision. 0 means that the key must not exist.
    #[serde(default)]
    pub cas: Option<Revision>,
}

/// Payload of a command that sets a key's value while acquiring or releasing its lock.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct KvLock {
    pub key: KvKey,
    pub value: Bytes,
    /// An opaque value chosen by the client.
    #[serde(default)]
    pub flags: u64,
    /// The session that acquires or releases the lock.
    pub session: SessionId,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct KvDelete {
    pub key: KvKey,
    /// Check-and-set: the key's required revision.
    #[serde(default)]
    pub cas: Option<Revision>,
}

/// Deletes all keys that start with `prefix`. An empty prefix matches every key.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct KvDeleteTree {
    pub prefix: KvPrefix,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct KvForget {
    pub scope: KeyScope,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct KvLossRecord {}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SessionDestroy {
    pub id: SessionId,
    /// `true` if the session's TTL expired, `false` if a client destroyed it.
    #[serde(default)]
    pub is_expired: bool,
}

/// An atomic list of at most [`lictor_base::model::limits::TRANSACTION_OPERATIONS_MAX`] operations.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Transaction {
    pub operations: Vec<TxnOperation>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ReapTombstones {
    /// Tombstones up to and including this revision are removed.
    pub revision: Revision,
}

/// One chunk of a backup that is being restored.
///
/// A backup is too large for one Raft log entry, so it is uploaded in chunks. The catalog buffers
/// them, hidden from queries, until `CommitRestore`. They are part of the replicated state, so a
/// server that replays the log or installs a Raft snapshot during the upload has them too.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StageRestorePart {
    /// A random ID that all commands of one restore share, so that the chunks of concurrent
    /// restores are not mixed.
    pub restore: String,
    /// Zero-based sequence number of the chunk. Chunk 0 discards the chunks of any earlier restore.
    pub number: u32,
    pub bytes: Bytes,
}

/// The fields of [`CommitRestore`] that the caller of `Catalog::plan_restore` chooses.
#[derive(Clone, Copy, Debug, Default)]
pub struct RestoreSettings {
    pub grace: Option<Duration>,
    pub revives_tokens: bool,
    pub source: Option<u64>,
}

/// Completes a restore after all chunks of its backup have been uploaded.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CommitRestore {
    pub restore: String,
    /// The number of backup chunks that must have been uploaded.
    pub parts: u32,
    /// How long a node from the backup stays in the catalog if its agent does not join this
    /// cluster. `None` selects the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grace: Option<Duration>,
    /// The backup's [`Catalog::required_level`](crate::catalog::Catalog::required_level).
    #[serde(default)]
    pub level: CommandLevel,
    /// Whether the restored checks keep `has_passed_before`. Only old log entries lack this.
    #[serde(default)]
    pub keeps_check_history: bool,
    /// Whether the restored checks keep their [`CheckSettings`]. Only old log entries lack this.
    #[serde(default)]
    pub keeps_check_settings: bool,
    /// Whether the backup uses `failback = false`, and an operator must confirm its primaries.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_failovers: bool,
    /// Whether the backup's tokens are restored even if they were deleted in this cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub revives_tokens: bool,
    /// Becomes [`TableRevisions::restored_from`](crate::catalog::state::TableRevisions).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AbortRestore {
    pub restore: String,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PreparedQueryDelete {
    pub id: PreparedQueryId,
}

/// Payload of the command that stores the initial management token.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AclBootstrap {
    pub token: AclToken,
    /// 0 for the first ACL bootstrap. To bootstrap again after the management token was lost, this
    /// must be the revision of the previous bootstrap.
    #[serde(default)]
    pub after: Revision,
}

/// Payload of the command after which the cluster records the removal of tokens.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AclRevocationsRecord {
    /// An initial management secret whose token exists or has existed.
    #[serde(default)]
    pub initial_secret: Option<SecretHash>,
}

/// Payload of the command that stores the token created by a login.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AclLogin {
    pub token: AclToken,
    /// The auth method's revision at login. The command is rejected if the method has changed
    /// since.
    pub method: Revision,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AuthMethodDelete {
    /// The auth method's name, matched case-insensitively.
    pub name: String,
}

/// Identifies a token, policy, role or binding rule to delete.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AclDelete {
    pub id: UuidText,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct JoinTokenRevoke {
    pub secret_hash: Digest,
}

/// Payload of the command that enrols a machine.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Enrolment {
    /// The hash of the join token's secret. `None` if the first server enrols itself.
    pub secret_hash: Option<Digest>,
    pub node: NodeName,
    pub node_id: String,
    /// The hash of the machine's public key.
    pub key: Digest,
    pub is_server: bool,
    /// The machine's new agent token. It is ignored if the enrolment is a retry.
    pub agent_token: AclToken,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MachineRemove {
    pub node: NodeName,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MaintenanceStart {
    pub target: MaintenanceTarget,
    pub reason: String,
    pub accessor: Option<UuidText>,
    /// Counts from the leader's timestamp.
    pub duration: Option<Duration>,
    /// Whether a later end that another token has set stays in effect.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_later_end: bool,
    /// Whether the target may be a primary that is not registered, because its agent has left.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accepts_departed: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MaintenanceEnd {
    pub target: MaintenanceTarget,
    /// Set by the leader, so that it does not end a maintenance that has just been extended.
    pub only_if_expired: bool,
    /// Whether the instances stay excluded until their agents have rerun their checks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_checks: bool,
    /// Whether releasing the last hold of a service without instances deletes its failover record.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deletes_unused_record: bool,
    /// Selects the maintenance or the failover hold. `None` ends the target's maintenance, or else
    /// its hold.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<MaintenanceKind>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailoverUpdate {
    pub action: FailoverAction,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FailoverAction {
    /// Converts the data that the [old rules](crate::catalog::apply::replay) have left. The other
    /// actions do so too.
    Migrate,
    /// Applies the deadlines of a service's record.
    Review(ServiceName),
    /// Gives a primary time to start. Its agent proposes this before it reports the failure.
    AwaitStartup(NodeName, ServiceId),
    /// Records that a recovery may have lost failovers of any service.
    MarkUnconfirmed,
    Confirm(ServiceName),
    /// Deregisters a node whose agent may only be restarting. Its standbys wait for `TakeOver`.
    Leave(NodeName),
    /// Ends the wait that a `Leave` began at the given time.
    TakeOver(ServiceName, Now),
}

impl From<FailoverAction> for Command {
    fn from(action: FailoverAction) -> Self {
        Self::Failover(FailoverUpdate { action })
    }
}
