//! Persists how recoveries relate this cluster to others, in the file `lineage` of the data dir.
//!
//! A recovery creates a *successor* of the cluster whose data it uses, its *predecessor*. Servers
//! exchange ages instead of times, so their clocks need not agree.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use arc_swap::{ArcSwap, Guard};
use fs_err as fs;
use lictor_base::model::name::NodeName;
use lictor_base::model::time::Now;
use lictor_base::supervise::spawn_blocking;
use lictor_state::cluster::LineageReport;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::raft::data_dir::write_file_atomic;

/// Records that the stopped server in `data_dir` was recovered from the cluster `predecessor`.
///
/// # Errors
/// Returns an error if the file cannot be read or written.
pub fn record_recovery(data_dir: &Path, predecessor: u64, now: Now) -> io::Result<()> {
    let mut predecessors = Lineage::read(data_dir)?.predecessors;
    predecessors.insert(predecessor, now);
    Lineage { predecessors, ..Lineage::default() }.write(data_dir)
}

/// The predecessors and successors of this server's cluster. Each recovery adds at most one entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::raft) struct Lineage {
    /// The time at which each predecessor was replaced, by cluster ID.
    pub(in crate::raft) predecessors: BTreeMap<u64, Now>,
    /// The successors that never supersede this cluster, because it kept its quorum during their
    /// recovery, or because the operator has chosen it.
    pub(in crate::raft) ignored_successors: BTreeSet<u64>,
    pub(in crate::raft) superseded_by: Option<Successor>,
}

/// A cluster that was recovered from this server's cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::raft) struct Successor {
    pub(in crate::raft) cluster: u64,
    /// The server that reported the recovery.
    pub(in crate::raft) server: NodeName,
    pub(in crate::raft) recovered_at: Now,
}

impl Lineage {
    /// Adds the entries that another server of this cluster has reported.
    pub(in crate::raft) fn merge(&mut self, report: &LineageReport, now: Now) {
        for (cluster, age) in &report.predecessors {
            self.predecessors.entry(*cluster).or_insert(now.before(*age));
        }
        report.ignored_successors.iter().for_each(|cluster| self.ignore_successor(*cluster));
    }

    pub(in crate::raft) fn ignore_successor(&mut self, cluster: u64) {
        self.ignored_successors.insert(cluster);
        self.superseded_by.take_if(|successor| successor.cluster == cluster);
    }

    /// A corrupt file is treated as missing, because the other servers restore its contents.
    fn read(data_dir: &Path) -> io::Result<Self> {
        match fs::read(data_dir.join(LINEAGE_FILE)) {
            Ok(bytes) => Ok(serde_json::from_slice(&bytes).unwrap_or_default()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(error),
        }
    }

    fn write(&self, data_dir: &Path) -> io::Result<()> {
        write_file_atomic(data_dir, LINEAGE_FILE, &serde_json::to_string(self)?)
    }
}

/// Holds the current [`Lineage`]. Readers take no lock, because every request checks it.
#[derive(Debug, Default)]
pub(in crate::raft) struct LineageStore {
    current: Arc<ArcSwap<Lineage>>,
    /// The lock serializes writes to the file. `None` if the lineage is kept only in memory.
    data_dir: Option<Arc<Mutex<PathBuf>>>,
}

impl LineageStore {
    pub(in crate::raft) fn open(data_dir: &Path) -> io::Result<Self> {
        let current = Arc::new(ArcSwap::from_pointee(Lineage::read(data_dir)?));
        Ok(Self { current, data_dir: Some(Arc::new(Mutex::new(data_dir.to_owned()))) })
    }

    pub(in crate::raft) fn load(&self) -> Guard<Arc<Lineage>> {
        self.current.load()
    }

    pub(in crate::raft) fn is_superseded(&self) -> bool {
        self.load().superseded_by.is_some()
    }

    /// Applies `change` in memory, and then persists the result if it differs.
    pub(in crate::raft) async fn update(&self, change: impl Fn(&mut Lineage)) -> io::Result<()> {
        let before = self.current.rcu(|before| {
            let mut lineage = Lineage::clone(before);
            change(&mut lineage);
            lineage
        });
        if before == *self.load() {
            return Ok(());
        }
        let Some(data_dir) = self.data_dir.clone() else { return Ok(()) };
        let current = Arc::clone(&self.current);
        let write = move || {
            let data_dir = data_dir.lock();
            current.load().write(&data_dir)
        };
        spawn_blocking(write).await.map_err(io::Error::other)?
    }
}

const LINEAGE_FILE: &str = "lineage";
