//! The types that openraft is told about: what is proposed, who the peers are.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use lictor_base::model::limits::COMMAND_BYTES_MAX;
use lictor_base::model::name::NodeName;
use lictor_base::model::time::Now;
use lictor_state::catalog::{Command, CommandLevel, Reply};
use lictor_state::cluster::ProposeError;
use rmp_serde::encode::write_named;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::raft::responder::CommandResponder;

/// What openraft is generic over. Its macro for this knows no responder of one's own.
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
    type Payload = openraft::EntryPayload<EncodedCommand, u64, PeerNode>;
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
/// A position in the log and the leader that wrote it.
pub(in crate::raft) type LogId = openraft::alias::LogIdOf<TypeConfig>;
/// The leader half of a [`LogId`].
pub(in crate::raft) type LeaderId = openraft::alias::CommittedLeaderIdOf<TypeConfig>;
/// A term and who got this peer's vote in it.
pub(in crate::raft) type Vote = openraft::alias::VoteOf<TypeConfig>;
/// One entry of the log.
pub(in crate::raft) type Entry = openraft::alias::EntryOf<TypeConfig>;
/// Who belongs to the cluster.
pub(in crate::raft) type Membership = openraft::Membership<u64, PeerNode>;
/// The same with the log position that says so.
pub(in crate::raft) type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;

/// A Command, encoded once where it is proposed: log and replication carry the bytes on as they are, so a
/// command of a newer peer survives here unread.
#[derive(Clone, PartialEq)]
pub(in crate::raft) struct EncodedCommand {
    command: Arc<Command>,
    /// Its encoding: MessagePack with field names.
    bytes: Bytes,
    /// When it was proposed.
    timestamp: Now,
    /// Whether this version can apply it.
    is_supported: bool,
}

/// A command with the level that it needs. Without that, an older server would not notice an unknown field.
#[derive(Serialize)]
struct LeveledCommand<'a> {
    min_level: CommandLevel,
    #[serde(flatten)]
    command: &'a Command,
}

/// The fields of an encoded command that every version can read.
#[derive(Deserialize)]
struct CommandHeader<'a> {
    op: &'a str,
    #[serde(default)]
    min_level: Option<CommandLevel>,
}

/// A Proposal on its way to another peer.
#[derive(Serialize, Deserialize)]
struct CommandMessage {
    /// When it was proposed.
    #[serde(default)]
    at: Now,
    /// The encoded command.
    command: Bytes,
}

impl EncodedCommand {
    /// Encodes a command that is proposed at `now`.
    ///
    /// # Errors
    /// [`ProposeError::TooLarge`], where it has more than [`COMMAND_BYTES_MAX`] bytes.
    pub(in crate::raft) fn new(command: Command, now: Now) -> Result<Self, ProposeError> {
        let mut bytes = Vec::with_capacity(COMMAND_BYTES_TYPICAL);
        let encoded = match command.level() {
            min_level if CommandLevel::ZONES < min_level => {
                write_named(&mut bytes, &LeveledCommand { min_level, command: &command })
            }
            _ => write_named(&mut bytes, &command),
        };
        if let Err(error) = encoded {
            // Commands hold only text, numbers and lists, and a Vec takes every write.
            unreachable!("a command did not encode: {error}");
        }
        if COMMAND_BYTES_MAX < bytes.len() {
            let bytes = bytes.len();
            return Err(ProposeError::TooLarge { bytes, bytes_max: COMMAND_BYTES_MAX });
        }
        Ok(Self {
            command: Arc::new(command),
            bytes: Bytes::from(bytes),
            timestamp: now,
            is_supported: true,
        })
    }

    /// Reads an encoded command and when it was proposed.
    ///
    /// # Errors
    /// The decoder's, where the bytes are no command.
    pub(in crate::raft) fn decode(bytes: Bytes, at: Now) -> Result<Self, rmp_serde::decode::Error> {
        let CommandHeader { op, min_level } = rmp_serde::from_slice(&bytes)?;
        let is_newer = Some(CommandLevel::CURRENT) < min_level;
        let command = if is_newer { Command::Unknown } else { rmp_serde::from_slice(&bytes)? };
        // Version 0.1.0 logged the unknown commands of client agents under this name, and all servers skipped them.
        let is_supported = command != Command::Unknown || op == "unknown";
        Ok(Self { command: Arc::new(command), bytes, timestamp: at, is_supported })
    }

    pub(in crate::raft) fn is_supported(&self) -> bool {
        self.is_supported
    }

    /// The same command, proposed at `now`.
    pub(in crate::raft) fn with_timestamp(&self, now: Now) -> Self {
        Self { timestamp: now, ..self.clone() }
    }

    pub(in crate::raft) fn command(&self) -> &Command {
        &self.command
    }

    /// The encoded command.
    pub(in crate::raft) fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// When it was proposed, by the clock of the leader of that time: what counts as now while it is applied,
    /// the same on every peer.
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
        // Values may be large and secret: a log line gets the size only.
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

/// What the cluster knows of a peer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::raft) struct PeerNode {
    pub name: NodeName,
    /// Where its RPC is reached.
    pub address: SocketAddr,
}

impl Default for PeerNode {
    /// Nobody: openraft's membership without node data, which we never make, needs a value.
    fn default() -> Self {
        let Ok(name) = NodeName::new("nobody") else { unreachable!("this is a name") };
        Self { name, address: SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)) }
    }
}

/// Room that an encoded command has at first: most keys and values fit.
const COMMAND_BYTES_TYPICAL: usize = 256;
