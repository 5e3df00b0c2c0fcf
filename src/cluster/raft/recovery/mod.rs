//! What to do when a majority of the servers is gone for good.
//!
//! A start reads `raft/peers.json` once, as Consul does, and takes the servers in it for the whole cluster. Every entry
//! about servers, in the log and in the state, then names these. Positions and terms stay what they are, so the servers
//! that remain elect the one with the most entries, as always, and nothing is taken for agreed on before they have a
//! leader.
//!
//! A server that goes on alone gets a new cluster: it refuses the messages of servers that were given up and come back.
//!
//! [`StoppedServer`] reads data dirs for `lictor operator recover`.

mod peers_file;

mod stopped;

use std::io::{self, Read as _};
use std::path::Path;

use fs_err::{self as fs, File};

use self::peers_file::KnownServer;
pub use self::stopped::{LogPosition, LostEntries, LostEntry, StoppedServer};
use crate::raft::cluster_id::ClusterId;
use crate::raft::data_dir::{DataDir, OpenLog, sync_dir};
use crate::raft::fault::RaftFault;
use crate::raft::health::{FREE_BYTES_MIN, Health};
use crate::raft::machine::mirror::{Mirror, Stale};
use crate::raft::machine::state::Replica;
use crate::raft::types::{Membership, PeerNode, StoredMembership};

/// Obeys and removes `raft/peers.json`, if it is there. A crash on the way leaves the file, and the next start does all of
/// it again.
///
/// # Errors
/// The file makes no sense, or the data dir is damaged.
pub(in crate::raft) async fn obey_peers_file(home: DataDir) -> Result<DataDir, RaftFault> {
    let obey = move || obey(&home).map(|()| home);
    tokio::task::spawn_blocking(obey).await.map_err(io::Error::other)?
}

fn obey(home: &DataDir) -> Result<(), RaftFault> {
    let path = home.path().join("raft").join(PEERS_FILE);
    let mut text = String::new();
    match File::open(&path).and_then(|file| file.take(PEERS_BYTES_MAX).read_to_string(&mut text)) {
        Ok(_) => {}
        Err(fault) if fault.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(fault) => return Err(fault.into()),
    }
    let remaining = replace_servers(home, |known, own| {
        let refused = |reason| RaftFault::PeersFile { path: path.clone(), reason };
        peers_file::read(&text, known, own).map_err(refused)
    })?;
    if remaining.nodes().count() == 1 {
        ClusterId::renew(home.path())?;
    }
    fs::remove_file(&path)?;
    sync_dir(&home.path().join("raft"))?;
    let shown = |(_, node): (_, &PeerNode)| format!("{} ({})", node.name, node.address);
    let servers = remaining.nodes().map(shown).collect::<Vec<_>>().join(", ");
    tracing::warn!(servers, "the cluster consists of the servers in `peers.json` from now on");
    Ok(())
}

/// Has log and state name other servers wherever they name some. `choose` gets those that the data dir knows, and the
/// number of its own.
fn replace_servers(
    home: &DataDir,
    choose: impl FnOnce(&[KnownServer], u64) -> Result<Membership, RaftFault>,
) -> Result<Membership, RaftFault> {
    let OpenLog { journal: log, node_id, .. } = home.open_log()?;
    let (mirror, mut state) = Mirror::open(&home.mirror_path())?;
    let logged = log.disk.with(|disk| disk.servers().map_err(io::Error::other))?;
    let known = known_servers(&newest(logged, &state), &state, home.path(), node_id);
    let chosen = choose(&known, node_id)?;
    log.disk.with(|disk| disk.replace_servers(&chosen))?;
    let said_at = *state.position.membership.log_id();
    state.position.membership = StoredMembership::new(said_at, chosen.clone());
    let health = Health::new(Some(home.path().to_owned()), FREE_BYTES_MIN);
    mirror.write(&state, &Stale::default(), &health)?.sync()?;
    Ok(chosen)
}

/// The servers that the last entry about them names, in the log or in the state.
fn newest(logged: Option<StoredMembership>, state: &Replica) -> Membership {
    let applied = &state.position.membership;
    let logged = logged.filter(|logged| applied.log_id() < logged.log_id());
    logged.as_ref().unwrap_or(applied).membership().clone()
}

fn known_servers(
    servers: &Membership,
    state: &Replica,
    data_dir: &Path,
    own: u64,
) -> Vec<KnownServer> {
    let view = state.view();
    // The catalog may not have the server itself yet.
    let own_uuid = fs::read_to_string(data_dir.join("node-id")).unwrap_or_default();
    let server = |(id, node): (&u64, &PeerNode)| {
        let registered = view.node(node.name.folded()).map(|entry| entry.node.id.clone());
        let uuid =
            if *id == own { own_uuid.trim().to_owned() } else { registered.unwrap_or_default() };
        KnownServer { id: *id, uuid, node: node.clone() }
    };
    servers.nodes().map(server).collect()
}

/// The file, in the folder of the log.
const PEERS_FILE: &str = "peers.json";

/// What is read of it, in bytes: room for thousands of servers.
const PEERS_BYTES_MAX: u64 = 1024 * 1024;

#[cfg(test)]
mod tests;
