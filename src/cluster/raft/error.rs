//! What can be wrong with a data dir, each with what to do about it.

use std::any::Any;
use std::error::Error;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

use crate::raft::health::is_storage_full;
use crate::raft::log::entry::EntryDecodeError;
use crate::raft::watermark::WatermarkError;

/// Why a server cannot take part.
#[derive(Debug, thiserror::Error)]
pub enum RaftNodeError {
    /// Another process writes there.
    #[error(
        "the data dir `{}` is owned by another process (pid {pid}): stop that one, or choose another `-data-dir`",
        path.display()
    )]
    Locked {
        path: PathBuf,
        /// What the owner wrote into the lock file.
        pid: String,
    },
    #[error(
        "the data dir `{}` is one of Consul's, and stays as it is: choose another `-data-dir`, and name this \
         one as `import_dir`, so that the agent takes its services and checks over. `lictor help moving` has all steps",
        .0.display()
    )]
    ConsulDataDir(PathBuf),
    /// Written by a newer version.
    #[error(
        "the data dir `{}` has format {found}, this version knows formats up to {supported}: \
         start the newer version that wrote it, or choose an empty `-data-dir`",
        path.display()
    )]
    NewerFormat { path: PathBuf, found: u64, supported: u64 },
    /// Its format cannot be told.
    #[error(
        "`{}` does not say which format the data dir has: it is damaged, or this is no data dir of lictor; \
         choose an empty `-data-dir`, or put the file back from a backup",
        .0.display()
    )]
    InvalidFormat(PathBuf),
    /// The file system refuses.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The system gives no thread for the log.
    #[error("cannot start the log's thread")]
    SpawnThread(#[source] io::Error),
    /// The mirror does not take the last changes.
    #[error("cannot write the state in `{}`", path.display())]
    MirrorWrite { path: PathBuf, source: io::Error },
    /// A database cannot be opened.
    #[error(
        "cannot open `{}`: it is damaged, or another program has it open; if it is damaged: {CORRUPTION_ADVICE}",
        path.display()
    )]
    OpenDatabase { path: PathBuf, source: Box<dyn Error + Send + Sync> },
    /// A database does not understand its own files.
    #[error("the database in `{}` is damaged: {CORRUPTION_ADVICE}", path.display())]
    CorruptDatabase { path: PathBuf, source: Box<dyn Error + Send + Sync> },
    /// The log is not what was acknowledged.
    #[error("the log in `{}` is damaged: {CORRUPTION_ADVICE}", path.display())]
    CorruptLog {
        path: PathBuf,
        /// How it is damaged.
        source: Box<CorruptionError>,
    },
    /// The mirror is not what was written.
    #[error("the state in `{}` is damaged: {CORRUPTION_ADVICE}", path.display())]
    CorruptMirror {
        path: PathBuf,
        /// How it is damaged.
        source: Box<CorruptionError>,
    },
    /// `raft/peers.json` cannot be obeyed.
    #[error(
        "`{}` {reason}; correct the file, or remove it to start with the same servers as before",
        path.display()
    )]
    PeersFile {
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// openraft does not start.
    #[error("the consensus does not start")]
    Consensus(#[source] Box<dyn Error + Send + Sync>),
}

impl RaftNodeError {
    /// Whether the disk is full.
    pub(in crate::raft) fn is_disk_full(&self) -> bool {
        // This one stands for an error of the file system, and does not name it as its cause.
        if let Self::Io(error) = self {
            return is_storage_full(error);
        }
        let mut cause = self.source();
        while let Some(fault) = cause {
            if fault.downcast_ref().is_some_and(is_storage_full) {
                return true;
            }
            cause = fault.source();
        }
        false
    }

    /// Whether what is stored is not what was written, as far as can be told: a file system that refuses says
    /// nothing of that.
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

/// Opens a database with `open`. fjall panics on some damage in a journal; that is a fault like any other, and
/// nothing that the panic left half-done is used afterwards.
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

/// A panic of the database, as a reason.
fn describe_panic(panic: &(dyn Any + Send)) -> String {
    let message = panic.downcast_ref::<String>().map(String::as_str);
    let message = message.or_else(|| panic.downcast_ref::<&str>().copied());
    format!(
        "the database does not understand its own file: {}",
        message.unwrap_or("no reason given")
    )
}

/// Works with the disk. fjall panics on some damage: for those who wait that is a failure like any other, and
/// what the panic left half-done is not used again, because nothing is written after a failure.
pub(in crate::raft) fn catch_io_panic<T>(
    operation: impl FnOnce() -> io::Result<T>,
) -> io::Result<T> {
    catch_unwind(AssertUnwindSafe(operation))
        .unwrap_or_else(|panic| Err(io::Error::other(describe_panic(&*panic))))
}

/// How stored data is damaged.
#[derive(Debug, thiserror::Error)]
pub enum CorruptionError {
    /// The database does not give it out.
    #[error("it cannot be read")]
    Read { source: fjall::Error },
    #[error(transparent)]
    Entry(#[from] EntryDecodeError),
    /// Entries are missing between two that are there.
    #[error("log entry {expected} is missing before entry {found}")]
    Gap {
        /// What should be there.
        expected: u64,
        found: u64,
    },
    /// A mark beside the rows is.
    #[error("`{0}` does not match its checksum")]
    MetaChecksum(&'static str),
    #[error(transparent)]
    Watermark(#[from] WatermarkError),
    /// There is a log without the file that says how long it was.
    #[error("`{}` is missing", .0.display())]
    MissingWatermark(PathBuf),
    /// Acknowledged entries are gone.
    #[error(
        "it lost acknowledged data: it ends at entry {found}, but entry {expected} was durable"
    )]
    LostEntries { found: String, expected: String },
    /// An acknowledged vote is gone.
    #[error("it lost acknowledged data: it holds the vote {found}, but {expected} was durable")]
    LostVote { found: String, expected: String },
    /// The number of this peer is not what it was.
    #[error("it belongs to peer {found}, but the watermark to peer {expected}")]
    NodeIdMismatch {
        /// What the log says.
        found: String,
        /// What the watermark says.
        expected: u64,
    },
    /// A row of the state is.
    #[error(transparent)]
    Row(#[from] lictor_state::catalog::row::RowError),
    /// The state is older than what the log still has.
    #[error("it ends at entry {applied}, but the log begins after entry {purged}")]
    MirrorBehindLog {
        /// Where the state ends.
        applied: String,
        /// What the log forgot.
        purged: u64,
    },
}

/// What to do with a damaged data dir.
const CORRUPTION_ADVICE: &str = "this server must not go on with it; move the data dir away and join the cluster as a new \
     server, or put the whole data dir back from a backup of the file system";
