//! The data dir of a stopped server → how far its log is, and what it has that another one lacks.

use std::fs::DirBuilder;
use std::io;
use std::ops::Range;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use fs_err::{self as fs, File};
use lictor_base::model::time::Now;
use lictor_state::cluster::RaftPeer;
use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use openraft::EntryPayload;
use serde_json::json;
use uuid::Uuid;

use crate::raft::cluster_id::ClusterIdStore;
use crate::raft::data_dir::{DataDir, OpenedLog, write_file_atomic};
use crate::raft::error::RaftNodeError;
use crate::raft::log::disk::DiskLogBackend;
use crate::raft::recovery::{PEERS_FILE, latest_membership};
use crate::raft::state_machine::mirror::CatalogMirror;
use crate::raft::types::{Entry, LogId};

/// A server that does not run. Its data dir stays locked, and is read in a copy: opening a database changes it.
pub struct StoppedServer {
    data_dir: PathBuf,
    id: u64,
    cluster_id: Option<u64>,
    servers: Vec<RaftPeer>,
    /// The last entry that the log forgot, because it is in the state.
    purged: Option<LogId>,
    /// The entries of the log, in their order.
    entries: Vec<LogId>,
    log: DiskLogBackend,
    _copy: TempDataDir,
    _lock: Flock<std::fs::File>,
}

/// A position in the log. The later one is the more up to date.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPosition {
    /// The term of its leader.
    pub term: u64,
    /// The index of the entry.
    pub index: u64,
}

/// What a server has and another one lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LostEntries {
    /// How many entries that is.
    pub count: u64,
    /// The last of them.
    pub last: Vec<LostEntry>,
}

/// An entry, as people are told of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostEntry {
    pub to_log_position: LogPosition,
    /// When it was proposed; zero for entries of Raft itself.
    pub proposed_at: Now,
    /// What it does, without values.
    pub description: String,
}

impl StoppedServer {
    /// Reads a data dir.
    ///
    /// # Errors
    /// [`RaftNodeError`], where the server runs, or the data dir is damaged or none.
    pub fn open(data_dir: &Path) -> Result<Self, RaftNodeError> {
        let lock = lock_stopped_data_dir(data_dir)?;
        let copy = TempDataDir::copy_from(data_dir)?;
        let home = DataDir::open(&copy.0)?;
        let OpenedLog { journal: log, meta, extent, node_id, .. } = home.open_log()?;
        let (_, state) = CatalogMirror::open(&home.mirror_path())?;
        let logged = log.db.with_db(|db| db.last_membership().map_err(io::Error::other))?;
        let membership = latest_membership(logged, &state);
        let voters: Vec<u64> = membership.voter_ids().collect();
        let servers = membership.nodes().map(|(id, node)| RaftPeer {
            id: *id,
            node: node.name.clone(),
            address: node.address,
            is_voter: voters.contains(id),
        });
        let mut stopped = Self {
            data_dir: data_dir.to_owned(),
            id: node_id,
            cluster_id: ClusterIdStore::open(data_dir.to_owned())?.id(),
            servers: servers.collect(),
            purged: meta.purged,
            entries: Vec::new(),
            log,
            _copy: copy,
            _lock: lock,
        };
        let mut entries = Vec::new();
        let end = extent.last.map_or(0, |last| last.index + 1);
        stopped.read_entries(stopped.first_index()..end, |entry| entries.push(entry.log_id))?;
        stopped.entries = entries;
        Ok(stopped)
    }

    /// Where it was read.
    #[must_use]
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// The cluster that it belongs to, if it does.
    #[must_use]
    pub fn cluster_id(&self) -> Option<u64> {
        self.cluster_id
    }

    /// The servers of its cluster.
    #[must_use]
    pub fn servers(&self) -> &[RaftPeer] {
        &self.servers
    }

    /// The server itself, unless it was removed from its cluster or never had one.
    #[must_use]
    pub fn local_peer(&self) -> Option<&RaftPeer> {
        self.servers.iter().find(|server| server.id == self.id)
    }

    /// The last entry of its log.
    #[must_use]
    pub fn last_position(&self) -> Option<LogPosition> {
        self.entries.last().copied().or(self.purged).map(to_log_position)
    }

    /// The entries that this server has and `other` lacks.
    ///
    /// # Errors
    /// The log cannot be read.
    pub fn entries_missing_from(&self, other: &Self) -> io::Result<LostEntries> {
        // Two logs that agree on an entry agree on all before it, and what a log forgot was agreed on by a majority.
        let settled = self.first_index().max(other.first_index());
        let mut common = self.end_index().min(other.end_index());
        while settled < common && self.log_id_at(common - 1) != other.log_id_at(common - 1) {
            common -= 1;
        }
        let first_listed =
            common.max(self.first_index()).max(self.end_index().saturating_sub(LISTED_ENTRIES_MAX));
        let mut last = Vec::new();
        self.read_entries(first_listed..self.end_index(), |entry| {
            last.push(LostEntry::new(&entry))
        })?;
        Ok(LostEntries { count: self.end_index() - common, last })
    }

    /// Has the next start of this server go on alone: writes its `raft/peers.json`.
    ///
    /// # Errors
    /// The file system's.
    pub fn write_single_peer_file(&self) -> io::Result<()> {
        let address = self.local_peer().map(|peer| peer.address);
        let text = json!([{ "id": self.id.to_string(), "address": address, "non_voter": false }]);
        write_file_atomic(&self.data_dir.join("raft"), PEERS_FILE, &text.to_string())
    }

    /// The index of the first entry that the log has not forgotten.
    #[must_use]
    pub fn first_index(&self) -> u64 {
        self.purged.map_or(0, |purged| purged.index + 1)
    }

    /// The index after the last entry.
    #[must_use]
    pub fn end_index(&self) -> u64 {
        self.last_position().map_or(0, |last| last.index + 1)
    }

    fn log_id_at(&self, index: u64) -> Option<LogId> {
        let offset = usize::try_from(index.checked_sub(self.first_index())?).ok()?;
        self.entries.get(offset).copied()
    }

    fn read_entries(&self, range: Range<u64>, mut visit: impl FnMut(Entry)) -> io::Result<()> {
        let mut start = range.start;
        while start < range.end {
            let read =
                self.log.db.with_db(|db| db.read_entries(start..range.end, READ_BATCH_BYTES))?;
            start += read.len() as u64;
            read.into_iter().for_each(&mut visit);
        }
        Ok(())
    }
}

impl LostEntry {
    fn new(entry: &Entry) -> Self {
        let (proposed_at, description) = match &entry.payload {
            EntryPayload::Blank => (Now::default(), "a new leader".to_owned()),
            EntryPayload::Membership(servers) => (Now::default(), format!("servers {servers}")),
            EntryPayload::Normal(encoded) => (encoded.timestamp(), encoded.command().describe()),
        };
        Self { to_log_position: to_log_position(entry.log_id), proposed_at, description }
    }
}

fn to_log_position(id: LogId) -> LogPosition {
    LogPosition { term: id.leader_id.term, index: id.index }
}

/// Locks the data dir of a server that does not run, without changing it.
fn lock_stopped_data_dir(data_dir: &Path) -> Result<Flock<std::fs::File>, RaftNodeError> {
    let path = data_dir.join("LOCK");
    let file = match File::open(&path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Err(RaftNodeError::InvalidFormat(data_dir.join("format")));
        }
        Err(error) => return Err(error.into()),
    };
    Flock::lock(file.into_file(), FlockArg::LockExclusiveNonblock).map_err(|(_, errno)| match errno
    {
        Errno::EWOULDBLOCK => {
            let pid = fs::read_to_string(&path).unwrap_or_default();
            RaftNodeError::Locked { path: data_dir.into(), pid: pid.trim().to_owned() }
        }
        errno => io::Error::from(errno).into(),
    })
}

/// A private copy of a data dir, which lasts as long as this.
struct TempDataDir(PathBuf);

impl TempDataDir {
    fn copy_from(data_dir: &Path) -> io::Result<Self> {
        let copy = Self(std::env::temp_dir().join(format!("lictor-recover-{}", Uuid::new_v4())));
        create_private_dir(&copy.0)?;
        for name in ["format", "watermark"] {
            fs::copy(data_dir.join(name), copy.0.join(name))?;
        }
        for name in ["raft", "state"] {
            copy_dir(&data_dir.join(name), &copy.0.join(name))?;
        }
        Ok(copy)
    }
}

impl Drop for TempDataDir {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.0) {
            tracing::warn!(error = %error, "a temporary copy of a data dir stays");
        }
    }
}

pub(super) fn copy_dir(source: &Path, target: &Path) -> io::Result<()> {
    create_private_dir(target)?;
    for entry in fs::read_dir(source)? {
        let entry = entry?;
        let (path, target) = (entry.path(), target.join(entry.file_name()));
        if entry.file_type()?.is_dir() {
            copy_dir(&path, &target)?;
        } else {
            fs::copy(path, target)?;
        }
    }
    Ok(())
}

fn create_private_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(path)
}

/// Lost entries that are told one by one.
const LISTED_ENTRIES_MAX: u64 = 10;

/// What is read of a log at one time, in bytes.
const READ_BATCH_BYTES: usize = 4 * 1024 * 1024;
