//! Recovers a cluster that has permanently lost its quorum.
//!
//! As in Consul, startup reads `raft/peers.json` once and uses its servers as the new membership.
//! Every membership entry in the log and in the on-disk catalog is overwritten. Indexes and terms
//! are unchanged, so the remaining servers elect the one with the most complete log as usual, and
//! no entry is treated as committed before they have a leader.
//!
//! A server that recovers alone gets a new cluster ID, so that it rejects messages from abandoned
//! servers that come back. It also records the old ID, so that those servers can learn that they
//! were superseded.
//!
//! [`StoppedServer`] reads data dirs for `lictor operator recover`.

mod peers_file;

mod stopped;

use std::io::{self, Read as _};
use std::path::Path;

use fs_err::{self as fs, File};
use lictor_base::supervise::process::wall_time;

use self::peers_file::KnownServer;
pub use self::stopped::{LogPosition, LostEntries, LostEntry, StoppedServer};
use crate::raft::cluster_id::ClusterIdStore;
use crate::raft::data_dir::{DataDir, OpenedLog, sync_dir, write_file_atomic};
use crate::raft::error::RaftNodeError;
use crate::raft::health::{DiskHealth, FREE_BYTES_MIN};
use crate::raft::key_history::remove_key_history;
use crate::raft::lineage::record_recovery;
use crate::raft::state_machine::mirror::{CatalogMirror, DirtyRows};
use crate::raft::state_machine::state::Replica;
use crate::raft::types::{Membership, PeerNode, StoredMembership};

/// Replaces the Raft membership with the servers in `raft/peers.json`, if that file exists, and
/// then deletes the file. After a crash the file is still there, so the next startup repeats the
/// procedure.
///
/// # Errors
/// Returns an error if the file is invalid or the data dir is corrupt.
pub(in crate::raft) async fn apply_peers_file(data_dir: DataDir) -> Result<DataDir, RaftNodeError> {
    let apply = move || apply_peers_file_blocking(&data_dir).map(|()| data_dir);
    tokio::task::spawn_blocking(apply).await.map_err(io::Error::other)?
}

pub(in crate::raft) fn apply_peers_file_blocking(data_dir: &DataDir) -> Result<(), RaftNodeError> {
    let path = data_dir.path().join("raft").join(PEERS_FILE);
    let mut text = String::new();
    match File::open(&path)
        .and_then(|file| file.take(PEERS_FILE_BYTES_MAX).read_to_string(&mut text))
    {
        Ok(_) => {}
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error.into()),
    }
    let remaining = replace_membership(data_dir, |known, local_id| {
        let peers_file_error = |reason| RaftNodeError::PeersFile { path: path.clone(), reason };
        peers_file::parse(&text, known, local_id).map_err(peers_file_error)
    })?;
    if remaining.nodes().count() == 1 {
        if let Some(predecessor) = ClusterIdStore::open(data_dir.path().to_owned())?.id() {
            record_recovery(data_dir.path(), predecessor, wall_time())?;
        }
        ClusterIdStore::write_random_cluster_id(data_dir.path())?;
    }
    // The lost servers may have acknowledged changes that this history lacks.
    remove_key_history(data_dir.path())?;
    write_file_atomic(data_dir.path(), RECOVERY_MARKER_FILE, "")?;
    fs::remove_file(&path)?;
    sync_dir(&data_dir.path().join("raft"))?;
    let format_node = |(_, node): (_, &PeerNode)| format!("{} ({})", node.name, node.address);
    let servers = remaining.nodes().map(format_node).collect::<Vec<_>>().join(", ");
    tracing::warn!(servers, "the cluster now consists of the servers in `peers.json`");
    Ok(())
}

/// Overwrites the membership in the log and the on-disk catalog with the result of `choose`, which
/// receives the known servers and this server's Raft ID.
fn replace_membership(
    data_dir: &DataDir,
    choose: impl FnOnce(&[KnownServer], u64) -> Result<Membership, RaftNodeError>,
) -> Result<Membership, RaftNodeError> {
    let OpenedLog { journal: log, node_id, .. } = data_dir.open_log()?;
    let (mirror, mut state) = CatalogMirror::open(&data_dir.catalog_database_path())?;
    let logged = log.db.with_db(|disk| disk.last_membership().map_err(io::Error::other))?;
    let known = known_servers(&latest_membership(logged, &state), &state, data_dir.path(), node_id);
    let chosen = choose(&known, node_id)?;
    log.db.with_db(|disk| disk.overwrite_membership_entries(&chosen))?;
    let log_id = *state.position.membership.log_id();
    state.position.membership = StoredMembership::new(log_id, chosen.clone());
    let health = DiskHealth::new(Some(data_dir.path().to_owned()), FREE_BYTES_MIN);
    mirror.write(&state, &DirtyRows::default(), &health)?.sync()?;
    Ok(chosen)
}

/// Returns the more recent of the membership in the log and the one applied to `state`.
fn latest_membership(logged: Option<StoredMembership>, state: &Replica) -> Membership {
    let applied = &state.position.membership;
    let logged = logged.filter(|logged| applied.log_id() < logged.log_id());
    logged.as_ref().unwrap_or(applied).membership().clone()
}

fn known_servers(
    servers: &Membership,
    state: &Replica,
    data_dir: &Path,
    local_id: u64,
) -> Vec<KnownServer> {
    let view = state.view();
    // Read the local node ID from its file, because this server may not be in the catalog yet.
    let local_uuid = fs::read_to_string(data_dir.join("node-id")).unwrap_or_default();
    let server = |(id, node): (&u64, &PeerNode)| {
        let registered = view.node(node.name.folded()).map(|entry| entry.node.id.clone());
        let uuid = if *id == local_id {
            local_uuid.trim().to_owned()
        } else {
            registered.unwrap_or_default()
        };
        KnownServer { id: *id, uuid, node: node.clone() }
    };
    servers.nodes().map(server).collect()
}

/// Exists in the data dir until the server has recorded in the catalog that writes may be lost.
pub const RECOVERY_MARKER_FILE: &str = "recovery-unreported";

/// The name of the recovery file in the `raft/` directory.
const PEERS_FILE: &str = "peers.json";

/// The read limit for `peers.json`, which is enough for thousands of servers.
const PEERS_FILE_BYTES_MAX: u64 = 1024 * 1024;

#[cfg(test)]
mod tests;
