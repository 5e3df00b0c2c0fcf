//! Refuses to work with the agents of a release before [`Release::OLDEST_SUPPORTED`].
//!
//! Only the gossip tag `build` distinguishes those releases. Refusing their gossip would not help,
//! because the members of the previous release admit them. The servers of that release are only tracked.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use lictor_base::model::cluster::member::{Member, MemberStatus};
use lictor_base::model::version::{BUILD_REVISION, Release};
use lictor_state::cluster::RaftPeer;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

use crate::api_backend::MainLoopRequest;
use crate::cluster::pool::PoolHandle;

/// Finds the callers of a server's RPC port among the gossip members.
#[derive(Clone)]
pub(super) struct OldCallers {
    pub(super) lan_pool: PoolHandle,
    /// The WAN pool starts after the RPC listener.
    pub(super) wan_pool: Arc<OnceLock<PoolHandle>>,
}

impl OldCallers {
    /// Returns the reason for refusing the agent that has sent `caller` as its address.
    pub(super) fn refusal(&self, caller: SocketAddr) -> Option<String> {
        let mut pools = [&self.lan_pool].into_iter().chain(self.wan_pool.get());
        pools.find_map(|pool| describe_old_caller(&pool.members(), caller))
    }
}

/// Stops a starting agent if the servers of its datacenter are not ready for this release. `own_peers`
/// is the Raft configuration with which a server has started.
pub(super) async fn refuse_old_cluster(
    mut pool: PoolHandle,
    own_peers: Vec<RaftPeer>,
    requests: mpsc::Sender<MainLoopRequest>,
) {
    let confirm = async {
        while !pool.members().iter().skip(1).any(is_live_server) {
            pool.changed().await;
        }
        loop {
            let suspect = find_old_server(&pool.members(), &own_peers)?.clone();
            let has_responded = pool.join_member(&suspect).await;
            sleep(GOSSIP_DELAY).await;
            let members = pool.members();
            let server = find_old_server(&members, &own_peers)?;
            if has_responded && server.name == suspect.name {
                return describe_old_server(server);
            }
        }
    };
    if let Ok(Some(reason)) = timeout(STARTUP_PERIOD, confirm).await {
        // This fails only if the agent is stopping anyway.
        drop(requests.send(MainLoopRequest::Fail(reason)).await);
    }
    std::future::pending::<()>().await;
}

/// Publishes whether a server ignores the marks of the services and checks from files.
pub(super) async fn track_old_servers(mut pool: PoolHandle, has_old_server: watch::Sender<bool>) {
    loop {
        let is_old = |it: &Member| {
            it.is_server() && it.status != MemberStatus::Left && !it.tags.has_file_marks()
        };
        let found = pool.members().iter().any(is_old);
        has_old_server.send_if_modified(|it| std::mem::replace(it, found) != found);
        pool.changed().await;
    }
}

/// An old agent logs this text. It must contain none of `TLS_REFUSALS`.
fn describe_old_caller(members: &[Member], caller: SocketAddr) -> Option<String> {
    let is_caller = |member: &&Member| {
        member.address == caller.ip()
            && member.tags.rpc_port().unwrap_or(member.port) == caller.port()
    };
    let release = members.iter().filter(is_caller).find_map(Member::unsupported_release)?;
    Some(format!(
        "the calling agent runs lictor {release}, but this server runs {BUILD_REVISION} and needs \
         {} or later: upgrade that agent",
        Release::OLDEST_SUPPORTED
    ))
}

/// `members` begins with this agent. An old server is a stray that must stop no agent if another server
/// has this release, or if it is not among this server's peers.
fn find_old_server<'a>(members: &'a [Member], own_peers: &[RaftPeer]) -> Option<&'a Member> {
    let (own, others) = members.split_first()?;
    let mut servers = others.iter().filter(|member| is_live_server(member));
    if servers.clone().any(|server| server.tags.release() >= own.tags.release()) {
        return None;
    }
    let is_peer =
        |server: &Member| own_peers.is_empty() || own_peers.iter().any(|it| it.node == server.name);
    servers.find(|server| server.unsupported_release().is_some() && is_peer(server))
}

fn describe_old_server(server: &Member) -> Option<String> {
    let name = &server.name;
    let release = server.unsupported_release()?;
    let oldest = Release::OLDEST_SUPPORTED;
    Some(format!(
        "server `{name}` runs lictor {release}, but {BUILD_REVISION} works only beside {oldest} or \
         later. Either upgrade all agents to {oldest} first, or stop them all and start them with \
         this version (`lictor help upgrades`)"
    ))
}

fn is_live_server(member: &Member) -> bool {
    member.is_server() && member.status == MemberStatus::Alive
}

/// An agent that has served for longer keeps running, and `lictor status` names the old server.
const STARTUP_PERIOD: Duration = Duration::from_secs(60);

/// The time for the tags from a join to reach the member list.
const GOSSIP_DELAY: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use lictor_base::model::marker::TLS_REFUSALS;
    use lictor_base::model::name::NodeName;

    use super::*;

    /// Parses members such as `s0.18`, a live server, or `c0.19-`, a failed client agent. The first
    /// has the address 10.0.0.0.
    fn parse_members(text: &str) -> Vec<Member> {
        let parse = |(number, word): (u8, &str)| {
            let build = format!("1.8.7:lictor-{}.0", word[1..].trim_end_matches('-'));
            let mut tags = vec![("build", build.as_str())];
            if word.starts_with('s') {
                tags.extend([("role", "consul"), ("port", "8300")]);
            }
            Member {
                name: NodeName::new(&format!("n{number}")).unwrap(),
                address: [10, 0, 0, number].into(),
                port: 8301,
                tags: Arc::new(tags.into_iter().collect()),
                status: if word.ends_with('-') {
                    MemberStatus::Failed
                } else {
                    MemberStatus::Alive
                },
            }
        };
        (0..).zip(text.split(' ')).map(parse).collect()
    }

    #[test]
    fn only_a_live_old_server_stops_the_first_upgraded_agents() {
        for (members, must_stop) in [
            ("s0.20 s0.18 s0.18", true),
            ("s0.20 s0.19 s0.9", true),
            ("c0.20 s0.18", true),
            ("s0.20 s0.19 c0.18", false),
            ("s0.20 s0.19 s0.18-", false),
            ("s0.20 s0.20 s0.18", false),
            ("c0.20 s1.0 s0.18", false),
        ] {
            assert_eq!(
                find_old_server(&parse_members(members), &[]).is_some(),
                must_stop,
                "{members}"
            );
        }
    }

    #[test]
    fn old_server_stops_only_the_servers_whose_peer_it_is() {
        let members = parse_members("s0.20 s0.18");
        let peers = members.iter().map(|it| RaftPeer {
            id: 1,
            node: it.name.clone(),
            address: it.gossip_address(),
            is_voter: true,
        });
        let peers: Vec<_> = peers.collect();
        assert!(find_old_server(&members, &peers).is_some());
        assert!(find_old_server(&members, &peers[..1]).is_none());
    }

    #[test]
    fn only_the_calls_of_live_old_agents_are_refused() {
        let members = parse_members("s0.20 s0.18 c0.18 c0.19 c0.18-");
        let refusal = |host, port| describe_old_caller(&members, ([10, 0, 0, host], port).into());
        let callers = [(1, 8300), (2, 8301), (2, 9301), (3, 8301), (4, 8301)];
        let is_refused = callers.map(|(host, port)| refusal(host, port).is_some());
        assert_eq!(is_refused, [true, true, false, false, false]);
        let text = refusal(1, 8300).unwrap();
        assert!(TLS_REFUSALS.iter().all(|word| !text.contains(word)), "{text}");
    }
}
