//! The text of a `peers.json` × the servers that a data dir knows → the servers that remain.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use serde::Deserialize;

use crate::raft::types::{Membership, PeerNode};

/// A server that the data dir knows.
#[derive(Clone, Debug)]
pub(super) struct KnownServer {
    /// Its number in Raft.
    pub(super) id: u64,
    /// Its node's UUID; empty if it is unknown.
    pub(super) uuid: String,
    pub(super) node: PeerNode,
}

/// A server as the file states it.
#[derive(Deserialize)]
struct PeersFileEntry {
    id: PeersFileId,
    address: SocketAddr,
    #[serde(default)]
    non_voter: bool,
}

/// A node's UUID, or a server's number in Raft.
#[derive(Deserialize)]
#[serde(untagged)]
enum PeersFileId {
    Text(String),
    Number(u64),
}

/// Reads the file of the server `own`.
///
/// # Errors
/// What is wrong with it, as the end of a sentence that begins with its path.
pub(super) fn parse(
    text: &str,
    known: &[KnownServer],
    local_id: u64,
) -> Result<Membership, String> {
    let (mut voters, mut nodes) = (BTreeSet::new(), BTreeMap::new());
    for (id, address, is_voter) in parse_entries(text, known)? {
        let found = known.iter().find(|server| server.has_id(&id));
        let Some(KnownServer { id: number, node, .. }) = found else {
            return Err(format!(
                "names the server `{id}`, but this one knows only {}",
                format_servers(known)
            ));
        };
        let node = PeerNode { name: node.name.clone(), address };
        if nodes.insert(*number, node).is_some() {
            return Err(format!("names the server `{id}` twice"));
        }
        if is_voter {
            voters.insert(*number);
        }
    }
    if !nodes.contains_key(&local_id) {
        return Err(format!("does not name this server, whose id is {local_id}"));
    }
    if voters.is_empty() {
        return Err("names no server that votes".to_owned());
    }
    Membership::new(vec![voters], nodes).map_err(|error| format!("is wrong: {error}"))
}

/// Id, address, and whether it votes, of each server. Consul's older form is a list of addresses.
fn parse_entries(
    text: &str,
    known: &[KnownServer],
) -> Result<Vec<(String, SocketAddr, bool)>, String> {
    let error = match serde_json::from_str::<Vec<PeersFileEntry>>(text) {
        Ok(entries) => {
            let server =
                |PeersFileEntry { id, address, non_voter }| (id.into_string(), address, !non_voter);
            return Ok(entries.into_iter().map(server).collect());
        }
        Err(error) => error,
    };
    let Ok(addresses) = serde_json::from_str::<Vec<SocketAddr>>(text) else {
        let form = r#"[{"id": "…", "address": "ip:port", "non_voter": false}, …]"#;
        return Err(format!("is not of the form `{form}`: {error}"));
    };
    let server = |address: SocketAddr| {
        let id = known.iter().find(|server| server.node.address == address).map(|found| found.id);
        (id.map_or_else(|| address.to_string(), |id| id.to_string()), address, true)
    };
    Ok(addresses.into_iter().map(server).collect())
}

impl PeersFileId {
    fn into_string(self) -> String {
        match self {
            Self::Text(text) => text,
            Self::Number(number) => number.to_string(),
        }
    }
}

impl KnownServer {
    fn has_id(&self, id: &str) -> bool {
        self.id.to_string() == id || !id.is_empty() && self.uuid.eq_ignore_ascii_case(id)
    }
}

fn format_servers(known: &[KnownServer]) -> String {
    let formatted = known.iter().map(|KnownServer { id, uuid, node }| {
        let id = if uuid.is_empty() { id.to_string() } else { uuid.clone() };
        format!("`{id}` ({} at {})", node.name, node.address)
    });
    formatted.collect::<Vec<_>>().join(", ")
}
