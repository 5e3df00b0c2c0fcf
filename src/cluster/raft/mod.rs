//! Raft: Commands → agreed and durable log entries → applied, published, answered.
//!
//! ```text
//!   propose ──► openraft ──► log/ (thread, one sync a group) ──► machine/ ──► View, then Reply
//!                                  │ watermark/                      │ keeper
//!                                  ▼                                 ▼
//!                              raft/ on disk                     state/ on disk (mirror)
//! ```
//! The catalog's state has several forms:
//!
//! | form | where it is |
//! |---|---|
//! | `Replica` | in memory, with its position in the log |
//! | mirror | in the database `state/`, which a start reads before it applies the rest of the log |
//! | [`CatalogSnapshot`] | on its way to another server; openraft calls it a snapshot |
//! | Backup, Archive | in the file that people save and restore (see [`lictor_state::catalog`]) |
//!
//! Invariants
//! - Nothing is acknowledged before it is durable, applied and published.
//! - What was acknowledged is there after any crash, or the server refuses to start and says why.
//! - A failed disk stops writes, never reads: the last View stays. Only a restart tries the disk again, and rewrites the
//!   journals first. A full disk is refused beforehand and forgiven when there is room.
//! - A disk that does not respond has not failed: the server leaves its client agents and the leadership to other servers,
//!   and continues when the disk does.
//! - A panic that ends the consensus costs less than a second: it starts again from the disk. Without a data dir, and after
//!   several panics in a row, [`RaftNode::ended`] tells whoever runs it to end the process.
//! - Heartbeats and elections take as long as the network and the disks of the voters need. The lease under which a leader
//!   answers reads has one length, so that no server can vote for another one before it ends.
//! - A write that was not taken goes to the next leader; one whose fate is unknown is never repeated, and says so.
//! - A server follows one cluster for ever, and promises its part in a new one to one founder at a time.
//! - A command is proposed only when every server supports it. A server that finds a newer one stops applying.
//! - A damaged mirror is made anew while the log holds everything since the beginning; later it is refused.
//! - A restored backup takes the place of everything in memory and on disk in one step, and revisions go on from the
//!   higher of the two sides.
//! - A peer's number is drawn once for a data dir and never used again.
//!
//! Words: an `Entry` is a Command in the log, with its term and index. A `CommitGroup` is the entries that one sync
//! makes durable. A `Replica` is the catalog after a certain entry; the `StateMachine` turns entries into it. The `RaftTiming` says how
//! long heartbeats and elections take, as a multiple of what a fast network needs.
//!
//! Deliberately absent: sockets (a [`lictor_state::cluster::Transport`] carries messages), and changes of the servers of its own
//! accord, except that a leader finishes those that an earlier one began.
//!
//! Limits: [`lictor_base::model::limits::COMMAND_BYTES_MAX`] a command,
//! [`lictor_base::model::limits::PROPOSED_BYTES_MAX`] in flight.

mod node;

mod types;

mod runtime;

mod config;

mod responder;

mod state_machine;

mod log;

mod store;

mod meta;

mod watermark;

mod data_dir;

mod cluster_id;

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
pub use self::log::entry::EntryDecodeError;
pub use self::node::{RaftNode, RaftOptions, start};
pub use self::recovery::{LogPosition, LostEntries, LostEntry, StoppedServer};
pub use self::state_machine::CatalogSnapshot;
pub use self::watermark::WatermarkError;
