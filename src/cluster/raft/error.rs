//! Defines the errors of Raft startup and storage, with recovery advice for the operator.

use std::any::Any;
use std::error::Error;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

use lictor_base::util::error_chain::causes;

use crate::raft::health::is_storage_full;
use crate::raft::log::entry::EntryDecodeError;
use crate::raft::watermark::WatermarkError;

/// An error that prevents a Raft node from starting or from stopping cleanly.
#[derive(Debug, thiserror::Error)]
pub enum RaftNodeError {
    #[error(
        "the data dir `{}` is owned by another process (pid {pid}): stop that one, or choose another `-data-dir`",
        path.display()
    )]
    Locked {
        path: PathBuf,
        /// The PID that the lock holder wrote to the lock file.
        pid: String,
    },
    #[error(
        "the data dir `{}` belongs to Consul and was not modified: choose another `-data-dir`, \
         and set `import_dir` to this one so that the agent imports its services and checks. See \
         `lictor help moving` for all steps",
        .0.display()
    )]
    ConsulDataDir(PathBuf),
    #[error(
        "the data dir `{}` has format {found}, but this version supports formats up to \
         {supported}: start the newer version that wrote it, or choose an empty `-data-dir`",
        path.display()
    )]
    NewerFormat { path: PathBuf, found: u64, supported: u64 },
    /// The `format` file is missing or unreadable.
    #[error(
        "`{}` does not say which format the data dir has: it is damaged, or this is not a lictor \
         data dir; choose an empty `-data-dir`, or restore the file from a backup",
        .0.display()
    )]
    InvalidFormat(PathBuf),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("cannot start the log thread")]
    SpawnThread(#[source] io::Error),
    /// The last catalog changes could not be written to disk while Raft was stopping.
    #[error("cannot write the state in `{}`", path.display())]
    MirrorWrite { path: PathBuf, source: io::Error },
    #[error(
        "cannot open `{}`: it is damaged, or another program has it open; if it is damaged: {CORRUPTION_ADVICE}",
        path.display()
    )]
    OpenDatabase { path: PathBuf, source: Box<dyn Error + Send + Sync> },
    /// fjall panicked while opening its files.
    #[error("the database in `{}` is damaged: {CORRUPTION_ADVICE}", path.display())]
    CorruptDatabase { path: PathBuf, source: Box<dyn Error + Send + Sync> },
    /// The log is corrupt or has lost acknowledged data.
    #[error("the log in `{}` is damaged: {CORRUPTION_ADVICE}", path.display())]
    CorruptLog { path: PathBuf, source: Box<CorruptionError> },
    /// The on-disk catalog is corrupt.
    #[error("the state in `{}` is damaged: {CORRUPTION_ADVICE}", path.display())]
    CorruptMirror { path: PathBuf, source: Box<CorruptionError> },
    /// `raft/peers.json` is invalid.
    #[error(
        "`{}` {reason}; correct the file, or remove it to start with the same servers as before",
        path.display()
    )]
    PeersFile { path: PathBuf, reason: String },
    /// openraft failed to start.
    #[error("cannot start Raft")]
    Consensus(#[source] Box<dyn Error + Send + Sync>),
}

impl RaftNodeError {
    pub(in crate::raft) fn is_disk_full(&self) -> bool {
        // `Io` is transparent, so `source()` would skip the wrapped I/O error.
        if let Self::Io(error) = self {
            return is_storage_full(error);
        }
        causes(self).any(|cause| cause.downcast_ref().is_some_and(is_storage_full))
    }

    /// Returns whether the error indicates corrupt data. An I/O error such as "permission denied"
    /// does not.
    pub(in crate::raft) fn is_corruption(&self) -> bool {
        match self {
            Self::OpenDatabase { source, .. } => match source.downcast_ref::<fjall::Error>() {
                Some(fjall::Error::Io(error)) => matches!(
                    error.kind(),
                    io::ErrorKind::NotFound
                        | io::ErrorKind::UnexpectedEof
                        | io::ErrorKind::InvalidData
                ),
                Some(fjall::Error::Locked) => false,
                Some(_) | None => true,
            },
            Self::CorruptDatabase { .. } | Self::CorruptLog { .. } | Self::CorruptMirror { .. } => {
                true
            }
            Self::Locked { .. }
            | Self::ConsulDataDir(_)
            | Self::NewerFormat { .. }
            | Self::InvalidFormat(_)
            | Self::PeersFile { .. }
            | Self::Io(_)
            | Self::SpawnThread(_)
            | Self::MirrorWrite { .. }
            | Self::Consensus(_) => false,
        }
    }
}

/// Calls `open`, converting a panic into an error.
///
/// fjall panics on some kinds of journal corruption. Catching the panic is safe because the
/// partially opened database is never used.
pub(in crate::raft) fn catch_open_panic<T>(
    path: &Path,
    open: impl FnOnce() -> Result<T, RaftNodeError>,
) -> Result<T, RaftNodeError> {
    catch_unwind(AssertUnwindSafe(open)).unwrap_or_else(|panic| {
        Err(RaftNodeError::CorruptDatabase {
            path: path.into(),
            source: describe_panic(&*panic).into(),
        })
    })
}

/// Formats the payload of a fjall panic as an error message.
fn describe_panic(panic: &(dyn Any + Send)) -> String {
    let message = panic.downcast_ref::<String>().map(String::as_str);
    let message = message.or_else(|| panic.downcast_ref::<&str>().copied());
    format!("the database cannot parse its files: {}", message.unwrap_or("no reason given"))
}

/// Runs a disk operation, converting a panic into an I/O error.
///
/// fjall panics on some kinds of corruption. Catching the panic is safe because no further writes
/// are attempted after a failure.
pub(in crate::raft) fn catch_io_panic<T>(
    operation: impl FnOnce() -> io::Result<T>,
) -> io::Result<T> {
    catch_unwind(AssertUnwindSafe(operation))
        .unwrap_or_else(|panic| Err(io::Error::other(describe_panic(&*panic))))
}

/// Describes what is corrupt in the Raft log or the on-disk catalog.
#[derive(Debug, thiserror::Error)]
pub enum CorruptionError {
    #[error("it cannot be read")]
    Read { source: fjall::Error },
    #[error(transparent)]
    Entry(#[from] EntryDecodeError),
    #[error("log entry {expected} is missing before entry {found}")]
    Gap { expected: u64, found: u64 },
    /// A value in the `meta` keyspace is corrupt.
    #[error("`{0}` does not match its checksum")]
    MetaChecksum(&'static str),
    #[error(transparent)]
    Watermark(#[from] WatermarkError),
    /// The log exists, but the watermark file, which records the log's last durable entry, is
    /// missing.
    #[error("`{}` is missing", .0.display())]
    MissingWatermark(PathBuf),
    #[error(
        "it lost acknowledged data: it ends at entry {found}, but entry {expected} was durable"
    )]
    LostEntries { found: String, expected: String },
    #[error("it lost acknowledged data: its vote is {found}, but {expected} was durable")]
    LostVote { found: String, expected: String },
    /// The log and the watermark contain different Raft IDs.
    #[error("it belongs to peer {found}, but the watermark belongs to peer {expected}")]
    NodeIdMismatch {
        /// The Raft ID in the log.
        found: String,
        /// The Raft ID in the watermark file, which records the log's last durable entry.
        expected: u64,
    },
    /// A catalog row is corrupt.
    #[error(transparent)]
    Row(#[from] lictor_state::catalog::row::RowError),
    /// The log has purged entries that the on-disk catalog does not contain.
    #[error("it ends at entry {applied}, but the log begins after entry {purged}")]
    MirrorBehindLog {
        /// The index of the last entry applied to the on-disk catalog.
        applied: String,
        /// The index of the last purged entry.
        purged: u64,
    },
}

const CORRUPTION_ADVICE: &str = "this server cannot use it; move the data dir away and join the cluster as a new server, or \
     restore the whole data dir from a file system backup";
