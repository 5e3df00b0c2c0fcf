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

use crate::raft::cluster_id::ClusterId;
use crate::raft::data_dir::{DataDir, OpenLog, write_file};
use crate::raft::fault::RaftFault;
use crate::raft::log::disk::DiskJournal;
use crate::raft::machine::mirror::Mirror;
use crate::raft::recovery::{PEERS_FILE, newest};
use crate::raft::types::{Entry, LogId};

/// A server that does not run. Its data dir stays locked, and is read in a copy: opening a database changes it.
pub struct StoppedServer {
    data_dir: PathBuf,
    id: u64,
    cluster: Option<u64>,
    servers: Vec<RaftPeer>,
    /// The last entry that the log forgot, because it is in the state.
    purged: Option<LogId>,
    /// The entries of the log, in their order.
    entries: Vec<LogId>,
    log: DiskJournal,
    _copy: Copy,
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
    pub position: LogPosition,
    /// When it was proposed; zero for entries of Raft itself.
    pub at: Now,
    /// What it does, without values.
    pub what: String,
}

impl StoppedServer {
    /// Reads a data dir.
    ///
    /// # Errors
    /// [`RaftFault`], where the server runs, or the data dir is damaged or none.
    pub fn read(data_dir: &Path) -> Result<Self, RaftFault> {
        let lock = lock_stopped(data_dir)?;
        let copy = Copy::of(data_dir)?;
        let home = DataDir::open(&copy.0)?;
        let OpenLog { journal: log, meta, extent, node_id, .. } = home.open_log()?;
        let (_, state) = Mirror::open(&home.mirror_path())?;
        let logged = log.disk.with(|disk| disk.servers().map_err(io::Error::other))?;
        let membership = newest(logged, &state);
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
            cluster: ClusterId::open(data_dir.to_owned())?.known(),
            servers: servers.collect(),
            purged: meta.purged,
            entries: Vec::new(),
            log,
            _copy: copy,
            _lock: lock,
        };
        let mut entries = Vec::new();
        let end = extent.last.map_or(0, |last| last.index + 1);
        stopped.read_entries(stopped.first()..end, |entry| entries.push(entry.log_id))?;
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
    pub fn cluster(&self) -> Option<u64> {
        self.cluster
    }

    /// The servers of its cluster.
    #[must_use]
    pub fn servers(&self) -> &[RaftPeer] {
        &self.servers
    }

    /// The server itself, unless it was removed from its cluster or never had one.
    #[must_use]
    pub fn own(&self) -> Option<&RaftPeer> {
        self.servers.iter().find(|server| server.id == self.id)
    }

    /// The last entry of its log.
    #[must_use]
    pub fn last(&self) -> Option<LogPosition> {
        self.entries.last().copied().or(self.purged).map(position)
    }

    /// The entries that this server has and `other` lacks.
    ///
    /// # Errors
    /// The log cannot be read.
    pub fn beyond(&self, other: &Self) -> io::Result<LostEntries> {
        // Two logs that agree on an entry agree on all before it, and what a log forgot was agreed on by a majority.
        let settled = self.first().max(other.first());
        let mut common = self.end().min(other.end());
        while settled < common && self.at(common - 1) != other.at(common - 1) {
            common -= 1;
        }
        let shown = common.max(self.first()).max(self.end().saturating_sub(ENTRIES_SHOWN_MAX));
        let mut last = Vec::new();
        self.read_entries(shown..self.end(), |entry| last.push(LostEntry::new(&entry)))?;
        Ok(LostEntries { count: self.end() - common, last })
    }

    /// Has the next start of this server go on alone: writes its `raft/peers.json`.
    ///
    /// # Errors
    /// The file system's.
    pub fn go_on_alone(&self) -> io::Result<()> {
        let address = self.own().map(|own| own.address);
        let text = json!([{ "id": self.id.to_string(), "address": address, "non_voter": false }]);
        write_file(&self.data_dir.join("raft"), PEERS_FILE, &text.to_string())
    }

    /// The index of the first entry that the log has not forgotten.
    #[must_use]
    pub fn first(&self) -> u64 {
        self.purged.map_or(0, |purged| purged.index + 1)
    }

    /// The index after the last entry.
    #[must_use]
    pub fn end(&self) -> u64 {
        self.last().map_or(0, |last| last.index + 1)
    }

    fn at(&self, index: u64) -> Option<LogId> {
        let place = usize::try_from(index.checked_sub(self.first())?).ok()?;
        self.entries.get(place).copied()
    }

    fn read_entries(&self, range: Range<u64>, mut take: impl FnMut(Entry)) -> io::Result<()> {
        let mut start = range.start;
        while start < range.end {
            let read = self.log.disk.with(|disk| disk.read(start..range.end, READ_BYTES))?;
            start += read.len() as u64;
            read.into_iter().for_each(&mut take);
        }
        Ok(())
    }
}

impl LostEntry {
    fn new(entry: &Entry) -> Self {
        let (at, what) = match &entry.payload {
            EntryPayload::Blank => (Now::default(), "a new leader".to_owned()),
            EntryPayload::Membership(servers) => (Now::default(), format!("servers {servers}")),
            EntryPayload::Normal(proposal) => (proposal.at(), proposal.command().describe()),
        };
        Self { position: position(entry.log_id), at, what }
    }
}

fn position(id: LogId) -> LogPosition {
    LogPosition { term: id.leader_id.term, index: id.index }
}

/// Locks the data dir of a server that does not run, without changing it.
fn lock_stopped(data_dir: &Path) -> Result<Flock<std::fs::File>, RaftFault> {
    let path = data_dir.join("LOCK");
    let file = match File::open(&path) {
        Ok(file) => file,
        Err(fault) if fault.kind() == io::ErrorKind::NotFound => {
            return Err(RaftFault::Format(data_dir.join("format")));
        }
        Err(fault) => return Err(fault.into()),
    };
    Flock::lock(file.into_file(), FlockArg::LockExclusiveNonblock).map_err(|(_, errno)| match errno
    {
        Errno::EWOULDBLOCK => {
            let pid = fs::read_to_string(&path).unwrap_or_default();
            RaftFault::Owned { path: data_dir.into(), pid: pid.trim().to_owned() }
        }
        errno => io::Error::from(errno).into(),
    })
}

/// A private copy of a data dir, which lasts as long as this.
struct Copy(PathBuf);

impl Copy {
    fn of(data_dir: &Path) -> io::Result<Self> {
        let copy = Self(std::env::temp_dir().join(format!("lictor-recover-{}", Uuid::new_v4())));
        make_private_dir(&copy.0)?;
        for name in ["format", "watermark"] {
            fs::copy(data_dir.join(name), copy.0.join(name))?;
        }
        for name in ["raft", "state"] {
            copy_folder(&data_dir.join(name), &copy.0.join(name))?;
        }
        Ok(copy)
    }
}

impl Drop for Copy {
    fn drop(&mut self) {
        if let Err(fault) = fs::remove_dir_all(&self.0) {
            tracing::warn!(error = %fault, "a temporary copy of a data dir stays");
        }
    }
}

pub(super) fn copy_folder(source: &Path, target: &Path) -> io::Result<()> {
    make_private_dir(target)?;
    for entry in fs::read_dir(source)? {
        let entry = entry?;
        let (path, target) = (entry.path(), target.join(entry.file_name()));
        if entry.file_type()?.is_dir() {
            copy_folder(&path, &target)?;
        } else {
            fs::copy(path, target)?;
        }
    }
    Ok(())
}

fn make_private_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(path)
}

/// Lost entries that are told one by one.
const ENTRIES_SHOWN_MAX: u64 = 10;

/// What is read of a log at one time, in bytes.
const READ_BYTES: usize = 4 * 1024 * 1024;
