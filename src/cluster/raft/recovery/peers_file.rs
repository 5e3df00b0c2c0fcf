//! Parses `peers.json` and matches its entries to the servers recorded in the data dir.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use serde::Deserialize;

use crate::raft::types::{Membership, PeerNode};

/// A cluster member recorded in the data dir.
#[derive(Clone, Debug)]
pub(super) struct KnownServer {
    /// The server's Raft ID.
    pub(super) id: u64,
    /// The server's node UUID, or an empty string if it is unknown.
    pub(super) uuid: String,
    pub(super) node: PeerNode,
}

#[derive(Deserialize)]
struct PeersFileEntry {
    id: PeersFileId,
    address: SocketAddr,
    #[serde(default)]
    non_voter: bool,
}

/// A server's node UUID or Raft ID.
#[derive(Deserialize)]
#[serde(untagged)]
enum PeersFileId {
    Text(String),
    Number(u64),
}

/// Parses `peers.json` into a membership, which must include the server `local_id`.
///
/// # Errors
/// Returns the problem as a sentence fragment that follows the file's path.
pub(super) fn parse(
    text: &str,
    known: &[KnownServer],
    local_id: u64,
) -> Result<Membership, String> {
    let mut voters = BTreeSet::new();
    let mut nodes = BTreeMap::new();
    for (id, address, is_voter) in parse_entries(text, known)? {
        let found = known.iter().find(|server| server.has_id(&id));
        let Some(KnownServer { id: number, node, .. }) = found else {
            return Err(format!(
                "names the server `{id}`, but this server only knows {}",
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
        return Err("does not name any voter".to_owned());
    }
    Membership::new(vec![voters], nodes).map_err(|error| format!("is invalid: {error}"))
}

/// Returns the ID, address and voter status of each server in `peers.json`. Also accepts Consul's
/// legacy format, a list of addresses.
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
