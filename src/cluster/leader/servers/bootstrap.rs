//! Members that wait for each other (`bootstrap_expect`) → the first servers of a cluster.

use lictor_base::model::member::{Member, MemberStatus};
use lictor_base::model::name::{Datacenter, NodeName};
use lictor_state::cluster::RaftPeer;

use crate::leader::is_in_datacenter;
use crate::leader::servers::parse_server_tags;

/// Whether the servers that wait for each other are all there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BootstrapReadiness {
    /// So many of them are there.
    Waiting(usize),
    /// They are all there, and can found a cluster of these servers. The first of them is to begin it.
    Ready(Vec<RaftPeer>),
    /// This server waits for another number of servers, so they cannot agree.
    ExpectMismatch {
        node: NodeName,
        /// For how many servers it waits, as its tag says.
        expects: String,
    },
    /// This server belongs to a cluster or bootstraps alone: its leader will add the others.
    ClusterExists(NodeName),
}

/// Looks whether `expect` servers of this datacenter are there. Those that say for how many they wait have to say the
/// same; the others take part in whatever is founded.
#[must_use]
pub fn bootstrap_readiness(
    expect: u32,
    members: &[Member],
    datacenter: &Datacenter,
) -> BootstrapReadiness {
    let is_alive = |member: &&Member| {
        member.status == MemberStatus::Alive && is_in_datacenter(member, datacenter)
    };
    let (mut peers, mut others) = (Vec::new(), Vec::new());
    for member in members.iter().filter(is_alive) {
        let Some(server) = parse_server_tags(member) else { continue };
        if member.tags.contains_key("bootstrap") || server.cluster_id().is_some() {
            return BootstrapReadiness::ClusterExists(member.name.clone());
        }
        match member.tags.get("expect") {
            // It can be added without a vote later.
            None if !server.peer.is_voter => {}
            None => others.push(server.peer),
            Some(expects) if *expects == expect.to_string() => peers.push(server.peer),
            Some(expects) => {
                return BootstrapReadiness::ExpectMismatch {
                    node: member.name.clone(),
                    expects: expects.clone(),
                };
            }
        }
    }
    // Only who knows for how many to wait can begin.
    peers.sort_by_key(|peer| peer.id);
    others.sort_by_key(|peer| peer.id);
    peers.extend(others);
    if peers.len() < usize::try_from(expect).unwrap_or(usize::MAX) {
        return BootstrapReadiness::Waiting(peers.len());
    }
    BootstrapReadiness::Ready(peers)
}
