//! Saves the state that a restore replaces, in the leader's data directory.
//!
//! Each file is an ordinary snapshot of this cluster, so restoring it undoes the restore. Its name
//! begins with the revision of the preceding restore. A restore that fails leaves that revision
//! unchanged, so its retries replace one file and do not displace the older ones.
//!
//! Limits: [`UNDO_FILES_MAX`]. A file lacks the writes that are applied while it is being written.

use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fs_err as fs;
use lictor_api::UndoFile;
use lictor_base::durable::{AtomicFile, Durability};
use lictor_base::model::limits::{STAGED_RESTORE_IDLE_MAX, UNDO_FILES_MAX};
use lictor_base::model::marker::UNKNOWN_RPC_METHOD;
use lictor_base::model::name::{Datacenter, NodeName};
use lictor_base::supervise::spawn_blocking;
use lictor_cluster::raft::RaftNode;
use lictor_cluster::remote::{decode_message, encode_message};
use lictor_config::Config;
use lictor_state::catalog::View;
use lictor_state::catalog::archive::{self, ArchiveMeta};
use lictor_state::cluster::{
    ProposeError, Proposer as _, ReadConsistency, RpcCall, RpcError, RpcMethod, RpcTransport,
};
use lictor_state::publish::ViewReader;
use parking_lot::Mutex;

use crate::clock;

pub(crate) struct UndoFiles {
    node: NodeName,
    datacenter: Datacenter,
    /// The lock serializes the saves. `None` on a server without a data directory.
    directory: Option<Mutex<PathBuf>>,
    raft: RaftNode,
    reader: ViewReader,
    transport: Arc<dyn RpcTransport>,
}

impl UndoFiles {
    pub(crate) fn new(
        config: &Config,
        node: &NodeName,
        (raft, reader): (&RaftNode, &ViewReader),
        transport: &Arc<dyn RpcTransport>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            datacenter: config.datacenter.clone(),
            directory: config.data_dir.as_ref().map(|it| Mutex::new(it.join(DIRECTORY_NAME))),
            raft: raft.clone(),
            reader: reader.clone(),
            transport: Arc::clone(transport),
        })
    }

    /// Makes the leader save its state. Returns `None` if it has no data directory.
    pub(crate) async fn save_at_leader(
        self: &Arc<Self>,
        meta: ArchiveMeta,
    ) -> Result<Option<UndoFile>, String> {
        let status = self.raft.cluster_status();
        let leader = status.peers.iter().find(|it| Some(it.id) == status.leader);
        if let Some(leader) = leader.filter(|it| it.node != self.node) {
            let call = RpcCall {
                method: RpcMethod::SaveUndoFile,
                body: encode_message(&meta),
                // The leader aborts the restore after this time.
                timeout: STAGED_RESTORE_IDLE_MAX,
                connect_timeout: CONNECT_TIMEOUT,
            };
            match self.transport.call(leader.address, call).await {
                // During a rolling upgrade, this server saves the file in place of an older leader.
                Err(RpcError::Refused(reason)) if reason.contains(UNKNOWN_RPC_METHOD) => {}
                response => {
                    let file = response.and_then(|body| decode_message(&body));
                    return file.map_err(|error| error.to_string());
                }
            }
        }
        self.save(meta).await
    }

    /// Handles an [`RpcMethod::SaveUndoFile`] call from another server.
    pub(crate) async fn handle_request(self: &Arc<Self>, body: &[u8]) -> Result<Bytes, RpcError> {
        let file = self.save(decode_message(body)?).await.map_err(RpcError::Refused)?;
        Ok(encode_message(&file))
    }

    async fn save(self: &Arc<Self>, meta: ArchiveMeta) -> Result<Option<UndoFile>, String> {
        self.raft.read_barrier(ReadConsistency::Lease).await.map_err(|error| error.to_string())?;
        let this = Arc::clone(self);
        let write = move || {
            let Some(directory) = &this.directory else { return Ok(None) };
            let directory = directory.lock();
            this.write_and_prune(&directory, meta).map(Some)
        };
        let written = spawn_blocking(write).await.map_err(io::Error::other).and_then(|it| it);
        let Some(path) = written.map_err(|error| error.to_string())? else { return Ok(None) };
        let path = path.display().to_string();
        tracing::info!(path, "saved the state before a restore");
        Ok(Some(UndoFile { server: self.node.clone(), path }))
    }

    /// Returns the absolute path of the new file.
    fn write_and_prune(&self, directory: &Path, meta: ArchiveMeta) -> io::Result<PathBuf> {
        // The files contain the secrets of all tokens.
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        let view = self.reader.load_full();
        let generation = format!("{:012}-", view.table_revisions().restored.0);
        let time = clock::now().to_iso8601_basic();
        let path = std::path::absolute(directory.join(format!("{generation}{time}.snap")))?;
        let mut new = AtomicFile::create(&path, &directory.join(PARTIAL_NAME))?;
        self.write_snapshot(&view, meta, &mut new.file)?;
        new.commit(Durability::New)?;
        for old in list_displaced_files(directory, &path, &generation)? {
            fs::remove_file(old)?;
        }
        Ok(path)
    }

    fn write_snapshot(
        &self,
        view: &View,
        meta: ArchiveMeta,
        file: &mut fs::File,
    ) -> io::Result<()> {
        let now = clock::now();
        let meta = ArchiveMeta {
            cluster: meta.cluster,
            denies_by_default: meta.denies_by_default,
            ..ArchiveMeta::new(view.revision().0, meta.term, now.0, meta.configuration.servers)
        };
        // The restore itself needs room for another copy of the uploaded snapshot.
        let reserved_bytes = view.restore_in_progress().map_or(0, |it| it.size_bytes());
        let writer = SpaceCheckingWriter { file, raft: &self.raft, reserved_bytes };
        archive::write(view, &self.datacenter, meta, now, writer)
    }
}

/// Returns the files from earlier attempts at the same restore, and the oldest ones beyond the limit.
fn list_displaced_files(
    directory: &Path,
    new: &Path,
    generation: &str,
) -> io::Result<Vec<PathBuf>> {
    let mut older = Vec::new();
    let mut displaced = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        // An operator may have copied a file to another name in order to keep it.
        let is_ours = name.starts_with(|it: char| it.is_ascii_digit()) && name.ends_with("Z.snap");
        if !is_ours || path.file_name() == new.file_name() {
            continue;
        }
        if name.starts_with(generation) { displaced.push(path) } else { older.push(path) }
    }
    older.sort();
    older.truncate(older.len().saturating_sub(UNDO_FILES_MAX - 1));
    displaced.extend(older);
    Ok(displaced)
}

/// Fails before the disk is so full that the server would stop accepting writes.
struct SpaceCheckingWriter<'a> {
    file: &'a mut fs::File,
    raft: &'a RaftNode,
    reserved_bytes: u64,
}

impl Write for SpaceCheckingWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let needed_bytes = self.reserved_bytes.saturating_add(bytes.len() as u64);
        if let Err(ProposeError::Storage(_)) = self.raft.ensure_free_space(needed_bytes) {
            return Err(io::Error::new(io::ErrorKind::StorageFull, "its disk is too full"));
        }
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

const DIRECTORY_NAME: &str = "before-restore";

const PARTIAL_NAME: &str = "partial";

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
