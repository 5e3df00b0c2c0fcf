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

use crate::raft::data_dir::{new_node_id, write_file};

/// The cluster of a server, once it has one.
#[derive(Debug, Default)]
pub(in crate::raft) struct ClusterId {
    known: Arc<OnceLock<u64>>,
    /// Held while the file is written.
    writing: Arc<Mutex<()>>,
    /// Where the file is; without a data dir the process remembers the cluster.
    data_dir: Option<PathBuf>,
}

impl ClusterId {
    /// Reads the file. A damaged one counts as missing: the next message of the cluster writes it anew.
    ///
    /// # Errors
    /// The file system's.
    pub(in crate::raft) fn open(data_dir: PathBuf) -> io::Result<Self> {
        let known: Option<u64> = match fs::read_to_string(data_dir.join(FILE)) {
            Ok(text) => text.trim().parse().ok(),
            Err(fault) if fault.kind() == io::ErrorKind::NotFound => None,
            Err(fault) => return Err(fault),
        };
        let known = Arc::new(known.map_or_else(OnceLock::new, OnceLock::from));
        Ok(Self { known, writing: Arc::default(), data_dir: Some(data_dir) })
    }

    /// Makes the server of a data dir the founder of a new cluster, which no server of its old one belongs to.
    ///
    /// # Errors
    /// The file system's.
    pub(in crate::raft) fn renew(data_dir: &Path) -> io::Result<()> {
        write_file(data_dir, FILE, &new_node_id().to_string())
    }

    /// The cluster, if the server belongs to one.
    pub(in crate::raft) fn known(&self) -> Option<u64> {
        self.known.get().copied()
    }

    /// Makes a server that belongs to no cluster a member of this one, durably. Returns the cluster that the server
    /// belongs to. Goes on when its caller leaves: a candidate waits less long than a slow disk takes.
    ///
    /// # Errors
    /// The file system's.
    pub(in crate::raft) async fn adopt(&self, cluster: u64) -> io::Result<u64> {
        if let Some(known) = self.known() {
            return Ok(known);
        }
        let Some(data_dir) = self.data_dir.clone() else {
            return Ok(*self.known.get_or_init(|| cluster));
        };
        let (known, writing) = (Arc::clone(&self.known), Arc::clone(&self.writing));
        let write = move || -> io::Result<u64> {
            let _turn = lock(&writing);
            if known.get().is_none() {
                write_file(&data_dir, FILE, &cluster.to_string())?;
            }
            Ok(*known.get_or_init(|| cluster))
        };
        spawn_blocking(write).await.map_err(io::Error::other)?
    }
}

/// The name of the file.
const FILE: &str = "cluster";

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_server_belongs_to_one_cluster_for_ever() {
        let dir = tempfile::tempdir().unwrap();
        let open = || ClusterId::open(dir.path().to_owned()).unwrap();
        let cluster = open();
        assert_eq!(cluster.known(), None);
        assert_eq!(cluster.adopt(7).await.unwrap(), 7);
        assert_eq!(cluster.adopt(8).await.unwrap(), 7);
        assert_eq!(open().known(), Some(7));
        fs::write(dir.path().join(FILE), "seven").unwrap();
        assert_eq!(open().known(), None);
    }

    /// Calls of a candidate end after 300 ms, and each would begin anew.
    #[tokio::test]
    async fn a_server_joins_although_its_disk_is_slower_than_the_call() {
        let dir = tempfile::tempdir().unwrap();
        let cluster = ClusterId::open(dir.path().to_owned()).unwrap();
        let slow_disk = cluster.writing.lock().unwrap();
        assert_eq!(cluster.adopt(7).now_or_never().map(Result::unwrap), None);
        drop(slow_disk);
        while cluster.known().is_none() {
            tokio::task::yield_now().await;
        }
        assert_eq!(cluster.adopt(8).await.unwrap(), 7);
    }
}
