//! Reads the data dir of a stopped server and compares its log with those of other servers.

use std::collections::BTreeSet;
use std::fs::DirBuilder;
use std::io;
use std::ops::Range;
use std::os::unix::fs::DirBuilderExt as _;
use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::{Path, PathBuf};

use fs_err::{self as fs, File};
use lictor_base::model::name::ServiceName;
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

/// The log and membership of a stopped server. Its data dir is locked and read through a temporary
/// copy, because opening a database modifies it.
pub struct StoppedServer {
    data_dir: PathBuf,
    id: u64,
    cluster_id: Option<u64>,
    servers: Vec<RaftPeer>,
    /// The last entry that was purged from the log.
    purged: Option<LogId>,
    /// The IDs of the log entries, in order.
    entries: Vec<LogId>,
    failover_services: BTreeSet<ServiceName>,
    log: DiskLogBackend,
    _copy: TempDataDir,
    _lock: Flock<std::fs::File>,
}

/// A position in the Raft log. A greater position means a more up-to-date log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPosition {
    pub term: u64,
    pub index: u64,
}

/// The log entries that one server has and another lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LostEntries {
    /// The total number of entries that the other server lacks, including those that `last` omits.
    pub count: u64,
    /// The most recent lost entries, up to `LISTED_ENTRIES_MAX`.
    pub last: Vec<LostEntry>,
}

/// A summary of a lost log entry, for display to the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostEntry {
    pub position: LogPosition,
    /// The time at which the command was proposed, or zero for Raft's internal entries.
    pub proposed_at: Now,
    /// A description of the entry that omits stored values.
    pub description: String,
}

impl StoppedServer {
    /// Locks and reads the data dir of a stopped server.
    ///
    /// # Errors
    /// Returns an error if the server is running, or if the directory is corrupt or not a data dir.
    pub fn open(data_dir: &Path) -> Result<Self, RaftNodeError> {
        let lock = lock_stopped_data_dir(data_dir)?;
        let copy = TempDataDir::copy_from(data_dir)?;
        let home = DataDir::open(&copy.0)?;
        let OpenedLog { journal: log, meta, extent, node_id, .. } = home.open_log()?;
        let (_, state) = CatalogMirror::open(&home.catalog_database_path())?;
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
            failover_services: BTreeSet::new(),
            log,
            _copy: copy,
            _lock: lock,
        };
        let mut entries = Vec::new();
        let end = extent.last.map_or(0, |last| last.index + 1);
        let mut names: BTreeSet<_> = state.view().failover_records().keys().cloned().collect();
        stopped.read_entries(stopped.first_index()..end, |entry| {
            entries.push(entry.log_id);
            // The stored catalog lags behind the log.
            if let EntryPayload::Normal(encoded) = &entry.payload {
                let services =
                    encoded.command().registrations().filter_map(|it| it.service.as_ref());
                names.extend(services.filter(|it| !it.failback.0).map(|it| it.name.clone()));
            }
        })?;
        stopped.entries = entries;
        stopped.failover_services = names;
        Ok(stopped)
    }

    #[must_use]
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// Returns the cluster ID, or `None` if the server never joined a cluster.
    #[must_use]
    pub fn cluster_id(&self) -> Option<u64> {
        self.cluster_id
    }

    /// Returns the members of the server's cluster.
    #[must_use]
    pub fn servers(&self) -> &[RaftPeer] {
        &self.servers
    }

    /// Returns this server's membership entry, or `None` if it was removed or never joined a
    /// cluster.
    #[must_use]
    pub fn local_peer(&self) -> Option<&RaftPeer> {
        self.servers.iter().find(|server| server.id == self.id)
    }

    /// Returns the services that use, or have recently used, `failback = false`.
    #[must_use]
    pub fn failover_services(&self) -> &BTreeSet<ServiceName> {
        &self.failover_services
    }

    /// Returns the position of the last log entry.
    #[must_use]
    pub fn last_position(&self) -> Option<LogPosition> {
        self.entries.last().copied().or(self.purged).map(to_log_position)
    }

    /// Returns the entries that this server has and `other` lacks.
    ///
    /// # Errors
    /// Returns an error if the log cannot be read.
    pub fn entries_missing_from(&self, other: &Self) -> io::Result<LostEntries> {
        // Search backwards for the last entry that both logs contain. Logs that match at one entry
        // match at all earlier ones. Stop at the purged entries, which were committed and so cannot
        // differ.
        let settled = self.first_index().max(other.first_index());
        let mut common = self.end_index().min(other.end_index());
        while settled < common && self.log_id_at(common - 1) != other.log_id_at(common - 1) {
            common -= 1;
        }
        let first_listed =
            common.max(self.first_index()).max(self.end_index().saturating_sub(LISTED_ENTRIES_MAX));
        let mut last = Vec::new();
        self.read_entries(first_listed..self.end_index(), |entry| {
            last.push(LostEntry::new(&entry));
        })?;
        Ok(LostEntries { count: self.end_index() - common, last })
    }

    /// Writes a `raft/peers.json` that makes this server the only cluster member at its next start.
    ///
    /// # Errors
    /// Returns an error if the file cannot be written.
    pub fn write_single_server_peers_file(&self) -> io::Result<()> {
        let address = self.local_peer().map(|peer| peer.address);
        let text = json!([{ "id": self.id.to_string(), "address": address, "non_voter": false }]);
        let dir = self.data_dir.join("raft");
        write_file_atomic(&dir, PEERS_FILE, &text.to_string())?;
        // If root runs the recovery, the server's user must still be able to read the file. Only root
        // may change the owner, so errors are ignored.
        let owner = fs_err::metadata(&dir)?;
        let _ = lchown(dir.join(PEERS_FILE), Some(owner.uid()), Some(owner.gid()));
        Ok(())
    }

    /// Returns the index of the first entry that has not been purged.
    #[must_use]
    pub fn first_index(&self) -> u64 {
        self.purged.map_or(0, |purged| purged.index + 1)
    }

    /// Returns the index after the last entry.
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
        Self { position: to_log_position(entry.log_id), proposed_at, description }
    }
}

fn to_log_position(id: LogId) -> LogPosition {
    LogPosition { term: id.leader_id.term, index: id.index }
}

/// Locks the data dir of a stopped server without modifying it.
fn lock_stopped_data_dir(data_dir: &Path) -> Result<Flock<std::fs::File>, RaftNodeError> {
    let path = data_dir.join("LOCK");
    // On NFS, an exclusive lock needs write access. A shared lock also keeps a server out.
    let writable = fs::OpenOptions::new().write(true).open(&path);
    let mode = if writable.is_ok() {
        FlockArg::LockExclusiveNonblock
    } else {
        FlockArg::LockSharedNonblock
    };
    let file = match writable.or_else(|_| File::open(&path)) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Err(RaftNodeError::InvalidFormat(data_dir.join("format")));
        }
        Err(error) => return Err(error.into()),
    };
    Flock::lock(file.into_file(), mode).map_err(|(_, errno)| match errno {
        Errno::EWOULDBLOCK => {
            let pid = fs::read_to_string(&path).unwrap_or_default();
            RaftNodeError::Locked { path: data_dir.into(), pid: pid.trim().to_owned() }
        }
        errno => io::Error::from(errno).into(),
    })
}

/// A private temporary copy of a data dir, which is deleted on drop.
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
            tracing::warn!(error = %error, "cannot remove the temporary copy of a data dir");
        }
    }
}

pub(super) fn copy_dir(source: &Path, target: &Path) -> io::Result<()> {
    create_private_dir(target)?;
    for entry in fs::read_dir(source)? {
        let entry = entry?;
        let path = entry.path();
        let target = target.join(entry.file_name());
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

/// The maximum number of lost entries that are listed individually.
const LISTED_ENTRIES_MAX: u64 = 10;

const READ_BATCH_BYTES: usize = 4 * 1024 * 1024;
