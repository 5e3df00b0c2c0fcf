//! Replicates commands with Raft, persists them, and applies them to the catalog.
//!
//! ```text
//!   propose ──► openraft ──► log/ (thread, group commit) ──► state_machine/ ──► View, then Reply
//!                                  │ watermark/                   │ MirrorWriter
//!                                  ▼                              ▼
//!                              raft/ on disk                  state/ on disk (mirror)
//! ```
//!
//! The catalog exists in several forms:
//!
//! | form | location |
//! |---|---|
//! | `Replica` | in memory, with its log position |
//! | mirror | in the database `state/`, which is loaded at startup before the rest of the log is applied |
//! | [`CatalogSnapshot`] | in transit to another server, as openraft's snapshot |
//! | backup, archive | in the file that operators save and restore (see [`lictor_state::catalog`]) |
//!
//! # Invariants
//!
//! - A write is acknowledged only after it is durable, applied and published.
//! - Acknowledged writes survive any crash, or the server refuses to start and reports why.
//! - A disk failure stops writes, but reads continue from the last `View`. Only a restart retries
//!   the disk, and it rewrites the journals first. If the disk is nearly full, writes are rejected
//!   until space is available again. A server that cannot write after a start serves the catalog
//!   that it has stored, as stale.
//! - An unresponsive disk does not count as failed. The server hands its client agents and the
//!   leadership to other servers, and resumes when the disk responds.
//! - After a panic, openraft restarts from disk in less than a second. Without a data dir, or after
//!   several panics in a row, [`RaftNode::wait_for_fatal_error`] returns and the caller must exit
//!   the process.
//! - Heartbeat and election timeouts adapt to the network and disk latency of the voters. The
//!   leader's read lease has a fixed length, so that no server can vote for another leader before
//!   it expires.
//! - A write that was not accepted is retried on the next leader. A write with an unknown outcome
//!   is never retried, and its error reports the uncertainty.
//! - A server never changes its cluster. During bootstrap, it promises to join only one initiator
//!   at a time.
//! - A command is proposed only if every server supports it. A server that finds a newer command in
//!   the log stops applying entries.
//! - A corrupt mirror is rebuilt if the log has never been purged. Otherwise the server refuses to
//!   start.
//! - Restoring a backup atomically replaces the state in memory and on disk. Revisions continue
//!   from the higher of the cluster's and the backup's.
//! - A server's Raft ID is chosen at random once per data dir, and is never reused.
//!
//! # Terms
//!
//! - An `Entry` is a command in the log, with its term and index.
//! - A `CommitGroup` is the set of entries that one sync makes durable.
//! - A `Replica` is the catalog as of a given entry. The `StateMachine` applies entries to it.
//! - `RaftTiming` scales the heartbeat and election timeouts of a fast network.
//!
//! # Scope and limits
//!
//! This module opens no sockets: an `RpcTransport` carries its messages. It initiates no membership
//! changes, although a leader completes a change that an earlier leader started.
//!
//! A command is limited to [`lictor_base::model::limits::COMMAND_BYTES_MAX`], and all commands in
//! flight to [`lictor_base::model::limits::PROPOSED_BYTES_MAX`].

mod node;

mod types;

mod runtime;

mod config;

mod responder;

mod state_machine;

mod log;

mod key_history;

mod store;

mod meta;

mod watermark;

mod data_dir;

mod cluster_id;

mod lineage;

mod dir_swap;

mod recovery;

mod health;

mod stall;

mod telemetry;

mod network;

mod error;

pub mod fixture;

pub use self::data_dir::DataDir;
pub use self::error::{CorruptionError, RaftNodeError};
pub use self::lineage::record_recovery;
pub use self::log::entry::EntryDecodeError;
pub use self::node::divergence::SaveState;
pub use self::node::{RaftNode, RaftOptions, start};
pub use self::recovery::{
    LogPosition, LostEntries, LostEntry, RECOVERY_MARKER_FILE, StoppedServer,
};
pub use self::state_machine::CatalogSnapshot;
pub use self::watermark::WatermarkError;
