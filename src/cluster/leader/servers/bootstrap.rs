//! Selects the initial servers of a cluster from the members that use `bootstrap_expect`.

use lictor_base::model::cluster::member::{Member, MemberStatus};
use lictor_base::model::name::{Datacenter, NodeName};
use lictor_state::cluster::RaftPeer;

use crate::leader::is_in_datacenter;
use crate::leader::servers::parse_server_tags;

/// Whether enough servers have joined to bootstrap a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BootstrapReadiness {
    /// Too few servers have joined. Contains the number that have joined so far.
    Waiting(usize),
    /// These servers can form a cluster. The first one in the list bootstraps it.
    Ready(Vec<RaftPeer>),
    /// Another server has a different `bootstrap_expect` value.
    ExpectMismatch {
        node: NodeName,
        /// The value of that server's `expect` tag.
        expects: String,
    },
    /// The named server already belongs to a cluster, or bootstraps one alone. The leader of that
    /// cluster will add the other servers.
    ClusterExists(NodeName),
}

/// Checks whether `expect` servers of this datacenter are alive. All servers that set
/// `bootstrap_expect` must agree on its value; the other voters are included in the new cluster
/// too.
#[must_use]
pub fn check_bootstrap_readiness(
    expect: u32,
    members: &[Member],
    datacenter: &Datacenter,
) -> BootstrapReadiness {
    let is_alive = |member: &&Member| {
        member.status == MemberStatus::Alive && is_in_datacenter(member, datacenter)
    };
    let mut peers = Vec::new();
    let mut others = Vec::new();
    for member in members.iter().filter(is_alive) {
        let Some(server) = parse_server_tags(member) else { continue };
        if member.tags.is_bootstrap() || server.cluster_id().is_some() {
            return BootstrapReadiness::ClusterExists(member.name.clone());
        }
        match member.tags.bootstrap_expect() {
            // A non-voter without `bootstrap_expect` is left out of the initial cluster. The leader
            // adds it later.
            None if !server.peer.is_voter => {}
            None => others.push(server.peer),
            Some(expects) if expects == expect.to_string() => peers.push(server.peer),
            Some(expects) => {
                return BootstrapReadiness::ExpectMismatch {
                    node: member.name.clone(),
                    expects: expects.to_owned(),
                };
            }
        }
    }
    // Servers with `bootstrap_expect` come first, since only they can start the bootstrap.
    peers.sort_by_key(|peer| peer.id);
    others.sort_by_key(|peer| peer.id);
    peers.extend(others);
    if peers.len() < usize::try_from(expect).unwrap_or(usize::MAX) {
        return BootstrapReadiness::Waiting(peers.len());
    }
    BootstrapReadiness::Ready(peers)
}
