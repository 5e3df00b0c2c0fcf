//! File `cluster` of a data dir ⇄ the cluster that the server belongs to.
//!
//! A cluster is called after the server that founded it, by that server's number in Raft. A server learns it from the
//! first message of its cluster, and refuses messages of any other one from then on.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock};

use fs_err as fs;
use lictor_base::model::lock::lock;
use lictor_base::supervise::spawn_blocking;

use crate::raft::data_dir::{random_node_id, write_file_atomic};

/// The cluster of a server, once it has one.
#[derive(Debug, Default)]
pub(in crate::raft) struct ClusterIdStore {
    id: Arc<OnceLock<u64>>,
    /// Held while the file is written.
    write_lock: Arc<Mutex<()>>,
    /// Where the file is; without a data dir the process remembers the cluster.
    data_dir: Option<PathBuf>,
}

impl ClusterIdStore {
    /// Reads the file. A damaged one counts as missing: the next message of the cluster writes it anew.
    ///
    /// # Errors
    /// The file system's.
    pub(in crate::raft) fn open(data_dir: PathBuf) -> io::Result<Self> {
        let id: Option<u64> = match fs::read_to_string(data_dir.join(CLUSTER_ID_FILE)) {
            Ok(text) => text.trim().parse().ok(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        let id = Arc::new(id.map_or_else(OnceLock::new, OnceLock::from));
        Ok(Self { id, write_lock: Arc::default(), data_dir: Some(data_dir) })
    }

    /// Makes the server of a data dir the founder of a new cluster, which no server of its old one belongs to.
    ///
    /// # Errors
    /// The file system's.
    pub(in crate::raft) fn regenerate(data_dir: &Path) -> io::Result<()> {
        write_file_atomic(data_dir, CLUSTER_ID_FILE, &random_node_id().to_string())
    }

    /// The cluster, if the server belongs to one.
    pub(in crate::raft) fn id(&self) -> Option<u64> {
        self.id.get().copied()
    }

    /// Makes a server that belongs to no cluster a member of this one, durably. Returns the cluster that the server
    /// belongs to. Goes on when its caller leaves: a candidate waits less long than a slow disk takes.
    ///
    /// # Errors
    /// The file system's.
    pub(in crate::raft) async fn get_or_persist(&self, cluster: u64) -> io::Result<u64> {
        if let Some(id) = self.id() {
            return Ok(id);
        }
        let Some(data_dir) = self.data_dir.clone() else {
            return Ok(*self.id.get_or_init(|| cluster));
        };
        let (id, write_lock) = (Arc::clone(&self.id), Arc::clone(&self.write_lock));
        let write = move || -> io::Result<u64> {
            let _guard = lock(&write_lock);
            if id.get().is_none() {
                write_file_atomic(&data_dir, CLUSTER_ID_FILE, &cluster.to_string())?;
            }
            Ok(*id.get_or_init(|| cluster))
        };
        spawn_blocking(write).await.map_err(io::Error::other)?
    }
}

/// The name of the file.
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
        assert_eq!(cluster.get_or_persist(7).await.unwrap(), 7);
        assert_eq!(cluster.get_or_persist(8).await.unwrap(), 7);
        assert_eq!(open().id(), Some(7));
        fs::write(dir.path().join(CLUSTER_ID_FILE), "seven").unwrap();
        assert_eq!(open().id(), None);
    }

    /// Calls of a candidate end after 300 ms, and each would begin anew.
    #[tokio::test]
    async fn cluster_id_is_persisted_after_caller_cancels() {
        let dir = tempfile::tempdir().unwrap();
        let cluster = ClusterIdStore::open(dir.path().to_owned()).unwrap();
        let slow_disk = cluster.write_lock.lock().unwrap();
        assert_eq!(cluster.get_or_persist(7).now_or_never().map(Result::unwrap), None);
        drop(slow_disk);
        while cluster.id().is_none() {
            tokio::task::yield_now().await;
        }
        assert_eq!(cluster.get_or_persist(8).await.unwrap(), 7);
    }
}
