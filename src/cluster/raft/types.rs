//! Defines the command and peer types with which openraft is instantiated.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use lictor_base::model::limits::COMMAND_BYTES_MAX;
use lictor_base::model::name::NodeName;
use lictor_base::model::report::recent_changes::Attribution;
use lictor_base::model::time::Now;
use lictor_state::catalog::apply::replay;
use lictor_state::catalog::{Command, CommandLevel, Reply};
use lictor_state::cluster::ProposeError;
use rmp_serde::encode::write_named;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::raft::responder::CommandResponder;

/// openraft's type parameters. They are declared by hand because openraft's macro does not support
/// a custom responder.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::raft) struct TypeConfig;

impl openraft::RaftTypeConfig for TypeConfig {
    type D = EncodedCommand;
    type R = Reply;
    type NodeId = u64;
    type Node = PeerNode;
    type Term = u64;
    type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, u64>;
    type Vote = openraft::impls::Vote<Self::LeaderId>;
    type Membership = Membership;
    type MembershipEdit = openraft::ChangeMembers<u64, PeerNode>;
    type Payload = openraft::EntryPayload<EncodedCommand, Membership>;
    type Entry = openraft::Entry<LeaderId, Self::Payload>;
    type AsyncRuntime = crate::raft::runtime::RaftRuntime;
    type Responder<T>
        = CommandResponder<T>
    where
        T: Send + 'static;
    type Batch<T>
        = openraft::impls::InlineBatch<T>
    where
        T: Send + 'static;
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

pub(in crate::raft) type Raft =
    openraft::Raft<TypeConfig, crate::raft::state_machine::StateMachine>;
pub(in crate::raft) type MetricsReceiver =
    openraft::alias::WatchReceiverOf<TypeConfig, openraft::RaftMetrics<TypeConfig>>;
/// A log index and the leader that wrote the entry.
pub(in crate::raft) type LogId = openraft::alias::LogIdOf<TypeConfig>;
/// The term and leader part of a [`LogId`].
pub(in crate::raft) type LeaderId = openraft::alias::CommittedLeaderIdOf<TypeConfig>;
/// A term and the candidate that this server voted for in it.
pub(in crate::raft) type Vote = openraft::alias::VoteOf<TypeConfig>;
pub(in crate::raft) type Entry = openraft::alias::EntryOf<TypeConfig>;
pub(in crate::raft) type Membership = openraft::Membership<u64, PeerNode>;
/// A cluster membership and the ID of the log entry that defines it.
pub(in crate::raft) type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;

/// A command that is encoded once, when it is proposed. The log and replication pass the bytes on
/// unchanged, which preserves commands from newer versions.
#[derive(Clone, PartialEq)]
pub(in crate::raft) struct EncodedCommand {
    command: Arc<Command>,
    /// The command as MessagePack with field names.
    bytes: Bytes,
    /// The time at which the command was proposed.
    timestamp: Now,
    /// The level that a server needs to apply the command. It is zero in some old entries.
    level: CommandLevel,
    /// Whether this version of lictor can apply the command.
    is_supported: bool,
    changed_by: Option<Arc<Attribution>>,
}

/// A command tagged with the minimum version of the command set that a server needs to apply it.
/// Without the tag, an older server would silently ignore unknown fields.
#[derive(Serialize)]
struct LeveledCommand<'a> {
    min_level: CommandLevel,
    /// Only the history reads this, so a server may ignore it.
    #[serde(skip_serializing_if = "Option::is_none")]
    changed_by: Option<&'a Attribution>,
    #[serde(flatten)]
    command: &'a Command,
}

/// The fields of an encoded command that every version can decode.
#[derive(Deserialize)]
struct CommandHeader<'a> {
    op: &'a str,
    #[serde(default)]
    min_level: CommandLevel,
    #[serde(default)]
    changed_by: Option<Arc<Attribution>>,
}

/// The wire format of an `EncodedCommand` that is forwarded to another server.
#[derive(Serialize, Deserialize)]
struct CommandMessage {
    /// The time at which the command was proposed.
    #[serde(default)]
    at: Now,
    command: Bytes,
}

impl EncodedCommand {
    /// Encodes a command with `now` as its timestamp.
    ///
    /// # Errors
    /// Returns [`ProposeError::TooLarge`] if the encoding exceeds [`COMMAND_BYTES_MAX`].
    pub(in crate::raft) fn new(
        command: Command,
        level: CommandLevel,
        by: Option<Attribution>,
        now: Now,
    ) -> Result<Self, ProposeError> {
        let mut bytes = Vec::with_capacity(COMMAND_BYTES_TYPICAL);
        let leveled =
            LeveledCommand { min_level: level, changed_by: by.as_ref(), command: &command };
        if let Err(error) = write_named(&mut bytes, &leveled) {
            // Encoding cannot fail: commands contain only strings, numbers and lists, and writing
            // to a `Vec` always succeeds.
            unreachable!("failed to encode a command: {error}");
        }
        if COMMAND_BYTES_MAX < bytes.len() {
            let bytes = bytes.len();
            return Err(ProposeError::TooLarge { bytes, bytes_max: COMMAND_BYTES_MAX });
        }
        Ok(Self {
            command: Arc::new(command),
            bytes: Bytes::from(bytes),
            timestamp: now,
            level,
            is_supported: true,
            changed_by: by.map(Arc::new),
        })
    }

    /// Decodes a command that was proposed at time `at`.
    ///
    /// # Errors
    /// Returns an error if the bytes are not a valid command.
    pub(in crate::raft) fn decode(bytes: Bytes, at: Now) -> Result<Self, rmp_serde::decode::Error> {
        let CommandHeader { op, min_level: level, changed_by } = rmp_serde::from_slice(&bytes)?;
        let is_newer = level > CommandLevel::CURRENT;
        let command = if is_newer { Command::Unknown } else { rmp_serde::from_slice(&bytes)? };
        let is_supported = command != Command::Unknown || op == replay::SKIPPED_OP;
        Ok(Self {
            command: Arc::new(command),
            bytes,
            timestamp: at,
            level,
            is_supported,
            changed_by,
        })
    }

    pub(in crate::raft) fn level(&self) -> CommandLevel {
        self.level
    }

    pub(in crate::raft) fn is_supported(&self) -> bool {
        self.is_supported
    }

    pub(in crate::raft) fn with_timestamp(&self, now: Now) -> Self {
        Self { timestamp: now, ..self.clone() }
    }

    pub(in crate::raft) fn command(&self) -> &Command {
        &self.command
    }

    pub(in crate::raft) fn changed_by(&self) -> Option<&Attribution> {
        self.changed_by.as_deref()
    }

    pub(in crate::raft) fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Returns the time at which the command was proposed, according to the leader's clock. Every
    /// server uses it as the current time when applying the command.
    pub(in crate::raft) fn timestamp(&self) -> Now {
        self.timestamp
    }
}

impl fmt::Debug for EncodedCommand {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.command.fmt(out)
    }
}

impl fmt::Display for EncodedCommand {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Print only the size, because values may be large or secret.
        write!(out, "a command of {} bytes", self.bytes.len())
    }
}

impl Serialize for EncodedCommand {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        CommandMessage { at: self.timestamp, command: self.bytes.clone() }.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for EncodedCommand {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let row = CommandMessage::deserialize(deserializer)?;
        Self::decode(row.command, row.at).map_err(D::Error::custom)
    }
}

/// The name and address of a server in the Raft membership.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::raft) struct PeerNode {
    pub name: NodeName,
    /// The server's RPC address.
    pub address: SocketAddr,
}

impl Default for PeerNode {
    /// Returns a placeholder. openraft requires a default for memberships without node data, which
    /// lictor never creates.
    fn default() -> Self {
        let Ok(name) = NodeName::new("nobody") else {
            unreachable!("the placeholder is a valid node name")
        };
        Self { name, address: SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)) }
    }
}

/// The initial buffer capacity for encoding a command, which is enough for most keys and values.
const COMMAND_BYTES_TYPICAL: usize = 256;
