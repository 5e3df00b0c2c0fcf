//! Persists the cluster ID in the file `cluster` of the data dir.
//!
//! The cluster ID is the Raft ID of the server that bootstrapped the cluster. A server learns it
//! from the first message it receives, and then rejects messages from other clusters.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use fs_err as fs;
use lictor_base::supervise::spawn_blocking;
use parking_lot::Mutex;

use crate::raft::data_dir::{random_node_id, write_file_atomic};
use crate::raft::lineage::LineageStore;

/// Stores the ID of the cluster that this server belongs to, once it is known.
#[derive(Debug, Default)]
pub(in crate::raft) struct ClusterIdStore {
    id: Arc<OnceLock<u64>>,
    /// Serializes writes to the cluster ID file.
    write_lock: Arc<Mutex<()>>,
    /// `None` if the cluster ID is kept only in memory.
    data_dir: Option<PathBuf>,
    pub(in crate::raft) lineage: LineageStore,
}

impl ClusterIdStore {
    /// Reads the cluster ID file. A corrupt file is treated as missing, and is rewritten when the
    /// next message from the cluster arrives.
    ///
    /// # Errors
    /// Returns an error if the file cannot be read.
    pub(in crate::raft) fn open(data_dir: PathBuf) -> io::Result<Self> {
        let id: Option<u64> = match fs::read_to_string(data_dir.join(CLUSTER_ID_FILE)) {
            Ok(text) => text.trim().parse().ok(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        let id = Arc::new(id.map_or_else(OnceLock::new, OnceLock::from));
        let lineage = LineageStore::open(&data_dir)?;
        Ok(Self { id, write_lock: Arc::default(), data_dir: Some(data_dir), lineage })
    }

    /// Overwrites the cluster ID file with a random ID, so that this server rejects messages from
    /// the other servers of its old cluster.
    ///
    /// # Errors
    /// Returns an error if the file cannot be written.
    pub(in crate::raft) fn write_random_cluster_id(data_dir: &Path) -> io::Result<()> {
        write_file_atomic(data_dir, CLUSTER_ID_FILE, &random_node_id().to_string())
    }

    pub(in crate::raft) fn id(&self) -> Option<u64> {
        self.id.get().copied()
    }

    /// Returns the stored cluster ID, first persisting `cluster` if there is none.
    ///
    /// The write completes even if the caller is cancelled, because a slow disk can take longer
    /// than a candidate waits for a vote.
    ///
    /// # Errors
    /// Returns an error if the file cannot be written.
    pub(in crate::raft) async fn get_or_persist_cluster_id(&self, cluster: u64) -> io::Result<u64> {
        if let Some(id) = self.id() {
            return Ok(id);
        }
        let Some(data_dir) = self.data_dir.clone() else {
            return Ok(*self.id.get_or_init(|| cluster));
        };
        let id = Arc::clone(&self.id);
        let write_lock = Arc::clone(&self.write_lock);
        let write = move || -> io::Result<u64> {
            let _guard = write_lock.lock();
            if id.get().is_none() {
                write_file_atomic(&data_dir, CLUSTER_ID_FILE, &cluster.to_string())?;
            }
            Ok(*id.get_or_init(|| cluster))
        };
        spawn_blocking(write).await.map_err(io::Error::other)?
    }
}

const CLUSTER_ID_FILE: &str = "cluster";

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn cluster_id_never_changes() {
        let dir = tempfile::tempdir().unwrap();
        let open = || ClusterIdStore::open(dir.path().to_owned()).unwrap();
        let cluster = open();
        assert_eq!(cluster.id(), None);
        assert_eq!(cluster.get_or_persist_cluster_id(7).await.unwrap(), 7);
        assert_eq!(cluster.get_or_persist_cluster_id(8).await.unwrap(), 7);
        assert_eq!(open().id(), Some(7));
        fs::write(dir.path().join(CLUSTER_ID_FILE), "seven").unwrap();
        assert_eq!(open().id(), None);
    }

    /// Writing the cluster ID must continue after the request that started it is cancelled. Vote
    /// requests time out after 300 ms, so on a slow disk the ID would otherwise never be stored.
    #[tokio::test]
    async fn cluster_id_is_persisted_after_caller_cancels() {
        let dir = tempfile::tempdir().unwrap();
        let cluster = ClusterIdStore::open(dir.path().to_owned()).unwrap();
        let slow_disk = cluster.write_lock.lock();
        assert_eq!(cluster.get_or_persist_cluster_id(7).now_or_never().map(Result::unwrap), None);
        drop(slow_disk);
        while cluster.id().is_none() {
            tokio::task::yield_now().await;
        }
        assert_eq!(cluster.get_or_persist_cluster_id(8).await.unwrap(), 7);
    }
}
