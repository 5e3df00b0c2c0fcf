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
struct StatedServer {
    id: Id,
    address: SocketAddr,
    #[serde(default)]
    non_voter: bool,
}

/// A node's UUID, or a server's number in Raft.
#[derive(Deserialize)]
#[serde(untagged)]
enum Id {
    Text(String),
    Number(u64),
}

/// Reads the file of the server `own`.
///
/// # Errors
/// What is wrong with it, as the end of a sentence that begins with its path.
pub(super) fn read(text: &str, known: &[KnownServer], own: u64) -> Result<Membership, String> {
    let (mut voters, mut nodes) = (BTreeSet::new(), BTreeMap::new());
    for (id, address, votes) in stated(text, known)? {
        let found = known.iter().find(|server| server.is(&id));
        let Some(KnownServer { id: number, node, .. }) = found else {
            return Err(format!(
                "names the server `{id}`, but this one knows only {}",
                list(known)
            ));
        };
        let node = PeerNode { name: node.name.clone(), address };
        if nodes.insert(*number, node).is_some() {
            return Err(format!("names the server `{id}` twice"));
        }
        if votes {
            voters.insert(*number);
        }
    }
    if !nodes.contains_key(&own) {
        return Err(format!("does not name this server, whose id is {own}"));
    }
    if voters.is_empty() {
        return Err("names no server that votes".to_owned());
    }
    Membership::new(vec![voters], nodes).map_err(|fault| format!("is wrong: {fault}"))
}

/// Id, address, and whether it votes, of each server. Consul's older form is a list of addresses.
fn stated(text: &str, known: &[KnownServer]) -> Result<Vec<(String, SocketAddr, bool)>, String> {
    let fault = match serde_json::from_str::<Vec<StatedServer>>(text) {
        Ok(stated) => {
            let server = |StatedServer { id, address, non_voter }| (id.text(), address, !non_voter);
            return Ok(stated.into_iter().map(server).collect());
        }
        Err(fault) => fault,
    };
    let Ok(addresses) = serde_json::from_str::<Vec<SocketAddr>>(text) else {
        let form = r#"[{"id": "…", "address": "ip:port", "non_voter": false}, …]"#;
        return Err(format!("is not of the form `{form}`: {fault}"));
    };
    let server = |address: SocketAddr| {
        let id = known.iter().find(|server| server.node.address == address).map(|found| found.id);
        (id.map_or_else(|| address.to_string(), |id| id.to_string()), address, true)
    };
    Ok(addresses.into_iter().map(server).collect())
}

impl Id {
    fn text(self) -> String {
        match self {
            Self::Text(text) => text,
            Self::Number(number) => number.to_string(),
        }
    }
}

impl KnownServer {
    fn is(&self, id: &str) -> bool {
        self.id.to_string() == id || !id.is_empty() && self.uuid.eq_ignore_ascii_case(id)
    }
}

fn list(known: &[KnownServer]) -> String {
    let shown = known.iter().map(|KnownServer { id, uuid, node }| {
        let id = if uuid.is_empty() { id.to_string() } else { uuid.clone() };
        format!("`{id}` ({} at {})", node.name, node.address)
    });
    shown.collect::<Vec<_>>().join(", ")
}
