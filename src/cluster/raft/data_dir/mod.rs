//! Locks the data dir, checks its format, and verifies that the log contains everything that was
//! acknowledged.
//!
//! | path | contents |
//! |---|---|
//! | `LOCK` | the lock and the owner's PID |
//! | `format` | the format version of the data dir |
//! | `cluster` | the cluster ID |
//! | `peer-levels` | the command set version that each other server last reported |
//! | `quorum-periods` | the periods in which the cluster had a leader |
//! | `discard-replica` | exists while the log and the mirror are being deleted |
//! | `watermark` | the last log position known to be durable |
//! | `raft/` | the log |
//! | `state/` | the mirror (the on-disk copy of the catalog) |
//! | `key-history/` | the old values of keys |
//! | `state.damaged/` | an unreadable mirror, set aside when it was rebuilt from the log |
//!
//! The watermark is created before the log, so a log without a watermark indicates data loss.
//!
//! Only the owner can access these files, because stored values are often secrets.

pub(in crate::raft) mod discard;

use std::fs::DirBuilder;
use std::io::{self, Read, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use fs_err::os::unix::fs::OpenOptionsExt;
use fs_err::{File, OpenOptions};
use lictor_base::durable::{AtomicFile, Durability};
use nix::fcntl::{Flock, FlockArg};
use uuid::Uuid;

use crate::raft::dir_swap;
use crate::raft::error::{CorruptionError, RaftNodeError, catch_open_panic};
use crate::raft::log::disk::{DiskLogBackend, LogDatabase, LogExtent, LogMeta, SharedLogDatabase};
use crate::raft::types::LogId;
use crate::raft::watermark::{DurableMarks, WatermarkError, WatermarkFile};

/// A data dir that stays locked by this process until all clones are dropped.
#[must_use = "the data dir is unlocked as soon as this is dropped"]
#[derive(Clone, Debug)]
pub struct DataDir {
    path: PathBuf,
    _lock: Arc<Flock<std::fs::File>>,
}

/// A Raft log that has been opened and verified.
pub(in crate::raft) struct OpenedLog {
    /// The handle for reading entries.
    pub(in crate::raft) db: SharedLogDatabase,
    /// The handle for writing entries.
    pub(in crate::raft) journal: DiskLogBackend,
    pub(in crate::raft) meta: LogMeta,
    pub(in crate::raft) extent: LogExtent,
    pub(in crate::raft) node_id: u64,
}

impl DataDir {
    /// Locks the data dir, creating it if necessary.
    ///
    /// # Errors
    /// Returns an error if another process holds the lock, if Consul or a newer version wrote the
    /// directory, or on I/O failure.
    pub fn open(path: &Path) -> Result<Self, RaftNodeError> {
        if is_consul_data_dir(path) {
            return Err(RaftNodeError::ConsulDataDir(path.into()));
        }
        create_private_dir(path)?;
        let lock = lock_data_dir(path)?;
        check_or_write_format_version(path)?;
        Ok(Self { path: path.into(), _lock: Arc::new(lock) })
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    pub(in crate::raft) fn catalog_database_path(&self) -> PathBuf {
        self.path.join("state")
    }

    /// Moves a corrupt on-disk catalog to `state.damaged`, replacing any earlier directory of that
    /// name. Returns its location, for the log.
    ///
    /// # Errors
    /// Returns [`RaftNodeError::Io`] on I/O failure.
    pub(in crate::raft) fn quarantine_corrupt_catalog(
        &self,
    ) -> Result<&'static str, RaftNodeError> {
        let path = self.catalog_database_path();
        let quarantine = self.path.join("state.damaged");
        dir_swap::move_dir_aside(&path, &quarantine)?;
        Ok(if quarantine.exists() { "`state.damaged`" } else { "the overlay's lower layer" })
    }

    /// Opens or creates the Raft log, and verifies that it reaches the last durable position that
    /// the watermark file records.
    ///
    /// # Errors
    /// Returns an error if the log is corrupt or has lost acknowledged data.
    pub(in crate::raft) fn open_log(&self) -> Result<OpenedLog, RaftNodeError> {
        let path = self.path.join("raft");
        catch_open_panic(&path, || self.open_log_at(&path))
    }

    fn open_log_at(&self, path: &Path) -> Result<OpenedLog, RaftNodeError> {
        let corruption_error =
            |source| RaftNodeError::CorruptLog { path: path.into(), source: Box::new(source) };
        let mut watermark = self.open_watermark(path).map_err(corruption_error)?;
        let open_error = |source: fjall::Error| RaftNodeError::OpenDatabase {
            path: path.into(),
            source: source.into(),
        };
        let db = LogDatabase::open(path).map_err(open_error)?;
        let mut meta = db.read_meta().map_err(corruption_error)?;
        let marks = watermark.marks().clone();
        let extent =
            db.scan_and_verify_entries(meta.purged, marks.last).map_err(corruption_error)?;
        let is_new = meta == LogMeta::default() && extent == LogExtent::default();
        if is_new && marks.last.is_none() && marks.vote.is_none() {
            db.write_node_id(marks.node_id).map_err(open_error)?;
            meta.node_id = Some(marks.node_id);
        }
        verify_log_against_watermark(&marks, &meta, &extent).map_err(corruption_error)?;
        let node_id = marks.node_id;
        let committed = marks.committed;
        meta.committed = meta.committed.max(committed);
        // After a crash between a log write and the update of the watermark file, the log is ahead
        // of that file. openraft treats the whole log as acknowledged, so record its end in the
        // watermark file, which lets a later startup detect lost entries.
        let last = extent.last;
        let vote = meta.vote;
        let purged = meta.purged;
        let found = DurableMarks { node_id, last, vote, purged, committed };
        if found != marks {
            watermark.write(found)?;
            watermark.sync()?;
        }
        let db = SharedLogDatabase::new(db);
        let journal = DiskLogBackend { db: db.clone(), watermark, row_bytes: extent.bytes };
        Ok(OpenedLog { db, journal, meta, extent, node_id })
    }

    fn open_watermark(&self, log_dir: &Path) -> Result<WatermarkFile, CorruptionError> {
        let path = self.path.join("watermark");
        if let Some(watermark) = WatermarkFile::open(&path)? {
            return Ok(watermark);
        }
        if log_dir.exists() {
            return Err(CorruptionError::MissingWatermark(path));
        }
        let marks = DurableMarks { node_id: random_node_id(), ..DurableMarks::default() };
        let watermark = WatermarkFile::create(&path, marks)?;
        sync_dir(&self.path).map_err(WatermarkError::Io)?;
        Ok(watermark)
    }
}

/// Returns whether the directory belongs to a Consul server or client agent rather than to lictor.
fn is_consul_data_dir(data_dir: &Path) -> bool {
    let files = ["raft/raft.db", "raft/peers.info", "serf/local.snapshot", "serf/remote.snapshot"];
    let has = |file: &str| data_dir.join(file).exists();
    files.into_iter().any(has) && !has("watermark")
}

/// Creates a directory that only its owner can access. An existing directory is left unchanged.
pub(in crate::raft) fn create_private_dir(path: &Path) -> Result<(), RaftNodeError> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
    created.map_err(|source| {
        // If a regular file has this path, the OS reports "already exists", which is misleading.
        let is_file = source.kind() == io::ErrorKind::AlreadyExists;
        let source = if is_file { io::ErrorKind::NotADirectory.into() } else { source };
        let text = format!("cannot create `{}`: {source}", path.display());
        io::Error::new(source.kind(), text).into()
    })
}

/// Generates a new random Raft ID.
///
/// The ID is not derived from anything that survives a wiped data dir, because a server that lost
/// its log must not vote under its old ID. It has 53 bits so that every JSON parser represents it
/// exactly.
pub(in crate::raft) fn random_node_id() -> u64 {
    let (high, low) = Uuid::new_v4().as_u64_pair();
    ((high ^ low.rotate_left(32)) >> 11).max(1)
}

/// Returns an error if the log lacks entries or a vote that were synced to it, according to the
/// separate watermark file.
pub(in crate::raft) fn verify_log_against_watermark(
    marks: &DurableMarks,
    meta: &LogMeta,
    extent: &LogExtent,
) -> Result<(), CorruptionError> {
    let truncated_error = |found: Option<LogId>, expected: Option<LogId>| {
        Err(CorruptionError::LostEntries {
            found: format_log_id(found),
            expected: format_log_id(expected),
        })
    };
    if meta.node_id != Some(marks.node_id) {
        let is_empty = meta.node_id.is_none() && extent.last.is_none();
        if is_empty {
            return truncated_error(None, marks.last);
        }
        let found = meta.node_id.map_or_else(|| "(none)".to_owned(), |id| id.to_string());
        return Err(CorruptionError::NodeIdMismatch { found, expected: marks.node_id });
    }
    if meta.purged.map(|id| id.index) < marks.purged.map(|id| id.index) {
        return truncated_error(meta.purged, marks.purged);
    }
    if extent.last.map(|id| id.index) < marks.last.map(|id| id.index) {
        return truncated_error(extent.last, marks.last);
    }
    let is_purged = marks.last.map(|id| id.index) <= meta.purged.map(|id| id.index);
    if !is_purged && extent.at_watermark != marks.last {
        return truncated_error(extent.at_watermark, marks.last);
    }
    let is_vote_current = marks.vote.as_ref().is_none_or(|expected| {
        // Raft votes are only partially ordered. The log has lost a vote unless its vote is equal
        // to or greater than the one in the watermark file.
        meta.vote.as_ref().is_some_and(|vote| expected <= vote)
    });
    if !is_vote_current {
        let text = |vote: &Option<crate::raft::types::Vote>| {
            vote.as_ref().map_or_else(|| "(none)".to_owned(), ToString::to_string)
        };
        return Err(CorruptionError::LostVote {
            found: text(&meta.vote),
            expected: text(&marks.vote),
        });
    }
    Ok(())
}

fn format_log_id(id: Option<LogId>) -> String {
    id.map_or_else(
        || "(none)".to_owned(),
        |id| format!("{} of term {}", id.index, id.leader_id.term),
    )
}

fn lock_data_dir(data_dir: &Path) -> Result<Flock<std::fs::File>, RaftNodeError> {
    let path = data_dir.join("LOCK");
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false).mode(0o600);
    let file = options.open(&path)?.into_file();
    match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
        Ok(mut lock) => {
            // The PID only improves an error message, so a full disk must not prevent the start.
            let _ = lock.set_len(0).and_then(|()| writeln!(lock, "{}", std::process::id()));
            Ok(lock)
        }
        Err((mut file, nix::errno::Errno::EWOULDBLOCK)) => {
            let mut pid = String::new();
            // The PID only improves the error message, so a failure to read it is ignored.
            let is_read = Read::by_ref(&mut file).take(20).read_to_string(&mut pid).is_ok();
            let pid = pid.trim();
            let pid = if is_read && !pid.is_empty() { pid } else { "unknown" };
            Err(RaftNodeError::Locked { path: data_dir.into(), pid: pid.to_owned() })
        }
        Err((_, errno)) => {
            let source = io::Error::from(errno);
            let text = format!("cannot lock `{}`: {source}", path.display());
            Err(RaftNodeError::Io(io::Error::new(source.kind(), text)))
        }
    }
}

fn check_or_write_format_version(data_dir: &Path) -> Result<(), RaftNodeError> {
    let path = data_dir.join("format");
    let mut text = String::new();
    match File::open(&path).and_then(|file| file.take(64).read_to_string(&mut text)) {
        Ok(_) => {}
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return if data_dir.join("raft").exists() {
                Err(RaftNodeError::InvalidFormat(path))
            } else {
                Ok(write_file_atomic(data_dir, "format", &format!("lictor {FORMAT_VERSION}"))?)
            };
        }
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            return Err(RaftNodeError::InvalidFormat(path));
        }
        Err(error) => return Err(error.into()),
    }
    let found = text.trim().strip_prefix("lictor ").and_then(|number| number.parse().ok());
    match found {
        Some(found) if FORMAT_VERSION < found => Err(RaftNodeError::NewerFormat {
            path: data_dir.into(),
            found,
            supported: FORMAT_VERSION,
        }),
        Some(1..=FORMAT_VERSION) => Ok(()),
        _ => Err(RaftNodeError::InvalidFormat(path)),
    }
}

/// Writes a small file in the data dir atomically and durably.
pub(in crate::raft) fn write_file_atomic(
    data_dir: &Path,
    name: &str,
    text: &str,
) -> io::Result<()> {
    let path = data_dir.join(name);
    let mut new = AtomicFile::create(&path, &path.with_extension("new"))?;
    writeln!(new.file, "{text}")?;
    new.commit(Durability::New)
}

pub(in crate::raft) fn sync_dir(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// The data dir format that this version writes.
const FORMAT_VERSION: u64 = 1;

#[cfg(test)]
mod tests;
