//! Computes each server's autopilot health, and the server ID that the HTTP API shows, from the
//! Raft cluster's status.

use lictor_base::model::cluster::autopilot::AutopilotConfig;
use lictor_base::model::cluster::member::{Member, MemberStatus};
use lictor_base::model::name::NodeName;

use crate::catalog::View;
use crate::cluster::{ClusterStatus, RaftPeer};

/// The autopilot health of all servers, as seen by one of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterHealth {
    /// Whether each of [`ClusterStatus::peers`] is healthy, in the same order.
    pub peers: Vec<bool>,
    /// Whether all servers are healthy and at least one is a voter.
    pub is_healthy: bool,
    /// Number of voters that can fail without losing quorum.
    pub failure_tolerance: usize,
}

impl View {
    /// Returns a member's status by the leader's verdict: a failure in gossip counts only once the
    /// node's `serfHealth` confirms it.
    #[must_use]
    pub fn confirmed_status(&self, member: &Member) -> MemberStatus {
        let is_unconfirmed = member.status == MemberStatus::Failed
            && self.node(member.name.folded()).is_some_and(|entry| !entry.is_marked_failed());
        if is_unconfirmed { MemberStatus::Alive } else { member.status }
    }
}

impl ClusterStatus {
    /// Returns the servers among `members`. While there is a leader, the Raft peers have the status
    /// that it has confirmed.
    #[must_use]
    pub fn confirmed_servers(&self, view: &View, members: &[Member]) -> Vec<Member> {
        let mut servers: Vec<_> = members.iter().filter(|it| it.is_server()).cloned().collect();
        if self.leader.is_none() {
            return servers;
        }
        for server in &mut servers {
            if self.peers.iter().any(|peer| Some(peer.id) == server.tags.raft_id()) {
                server.status = view.confirmed_status(server);
            }
        }
        servers
    }

    /// Computes the health of all servers, as seen from the node `local`.
    ///
    /// A server is healthy if its disk and Raft node work, it is alive in `members`, and both its last
    /// contact with the leader and its lag behind the local log are within the autopilot limits.
    #[must_use]
    pub fn compute_server_health(
        &self,
        local: &NodeName,
        members: &[Member],
        settings: &AutopilotConfig,
    ) -> ClusterHealth {
        // A follower may hear from the leader only once per heartbeat interval, which on a slow
        // network can exceed `last_contact_threshold`. Allow at least two intervals, so that it
        // does not appear unhealthy.
        let contact_max = settings.last_contact_threshold.max(2 * self.heartbeat_interval);
        let is_alive = |node: &NodeName| {
            let member = members.iter().find(|member| member.name == *node);
            member.is_some_and(|member| member.status == MemberStatus::Alive)
        };
        let has_contact = self.is_leader || self.last_contact <= contact_max;
        let is_local_working = self.is_sound && self.leader.is_some() && has_contact;
        let is_working = |peer: &RaftPeer| {
            if peer.node == *local {
                return is_local_working;
            }
            let report = self.reports.iter().find(|report| report.id == peer.id);
            report.is_some_and(|report| {
                // During an import, the local log grows by more than the limit between two reports.
                let local_log = report.requested_at_log.unwrap_or(self.last_log);
                let behind = local_log.saturating_sub(report.last_log);
                report.is_sound
                    && report.last_contact <= contact_max
                    && behind <= settings.max_trailing_logs
            })
        };
        let healthy = |peer: &RaftPeer| is_working(peer) && is_alive(&peer.node);
        let healthy: Vec<bool> = self.peers.iter().map(healthy).collect();
        let voters = self.peers.iter().filter(|peer| peer.is_voter).count();
        let healthy_voters = self
            .peers
            .iter()
            .zip(&healthy)
            .filter(|(peer, healthy_voters)| peer.is_voter && **healthy_voters);
        let majority = voters / 2 + 1;
        ClusterHealth {
            failure_tolerance: healthy_voters.count().saturating_sub(majority),
            is_healthy: 0 < voters && healthy.iter().all(|healthy| *healthy),
            peers: healthy,
        }
    }
}

impl RaftPeer {
    /// Returns the ID that clients see for this server: its node's UUID, or its Raft ID if the
    /// catalog does not have the node. `local` is the local node's name and UUID.
    #[must_use]
    pub fn server_id_for_api(&self, view: &View, local: (&NodeName, &str)) -> String {
        let (local_node, local_id) = local;
        let catalog_id = view.node(self.node.folded()).map(|entry| entry.node.id.as_str());
        match catalog_id.filter(|id| !id.is_empty()) {
            Some(id) => id.to_owned(),
            None if self.node == *local_node => local_id.to_owned(),
            None => self.id.to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::sync::Arc;
    use std::time::Duration;

    use super::*;
    use crate::cluster::PeerReport;

    /// Returns a healthy cluster of voters `n1`, `n2`, … in which the local server is the leader.
    fn healthy_cluster(voters: u64) -> ClusterStatus {
        let peer = |id| RaftPeer {
            id,
            node: NodeName::new(&format!("n{id}")).unwrap(),
            address: SocketAddr::from(([127, 0, 0, 1], 8300)),
            is_voter: true,
        };
        let peers = (1..=voters).map(peer).collect();
        ClusterStatus {
            peers,
            leader: Some(1),
            is_leader: true,
            is_sound: true,
            ..ClusterStatus::default()
        }
    }

    /// Asserts the health that `n1` reports when its own gossip status is `status`.
    fn check(
        cluster: &ClusterStatus,
        status: MemberStatus,
        healthy: &[bool],
        failure_tolerance: usize,
    ) {
        let local = NodeName::new("n1").unwrap();
        let address = [127, 0, 0, 1].into();
        let port = 8301;
        let tags = Arc::default();
        let members = [Member { name: local.clone(), address, port, tags, status }];
        let health = cluster.compute_server_health(&local, &members, &AutopilotConfig::default());
        let is_healthy = !healthy.is_empty() && !healthy.contains(&false);
        let expected = ClusterHealth { peers: healthy.to_vec(), is_healthy, failure_tolerance };
        assert_eq!(health, expected, "{cluster:?}");
    }

    #[test]
    fn healthy_server_is_working_alive_and_in_contact() {
        check(&healthy_cluster(0), MemberStatus::Alive, &[], 0);
        check(&healthy_cluster(1), MemberStatus::Alive, &[true], 0);
        check(&healthy_cluster(1), MemberStatus::Failed, &[false], 0);
        check(&healthy_cluster(2), MemberStatus::Alive, &[true, false], 0);
        let unsound = ClusterStatus { is_sound: false, ..healthy_cluster(1) };
        check(&unsound, MemberStatus::Alive, &[false], 0);
        let leaderless = ClusterStatus { leader: None, is_leader: false, ..healthy_cluster(1) };
        check(&leaderless, MemberStatus::Alive, &[false], 0);
        let last_contact = Duration::from_millis(200);
        let has_contact =
            ClusterStatus { leader: Some(2), is_leader: false, last_contact, ..healthy_cluster(1) };
        check(&has_contact, MemberStatus::Alive, &[true], 0);
        let last_contact = Duration::from_millis(201);
        check(&ClusterStatus { last_contact, ..has_contact }, MemberStatus::Alive, &[false], 0);
    }

    #[test]
    fn leader_derives_peer_health_from_reports() {
        let local = NodeName::new("n1").unwrap();
        let member = |name: &str| Member {
            name: NodeName::new(name).unwrap(),
            address: [127, 0, 0, 1].into(),
            port: 8301,
            tags: Arc::default(),
            status: MemberStatus::Alive,
        };
        let members = [member("n1"), member("n2")];
        let report = PeerReport {
            id: 2,
            last_contact: Duration::from_millis(200),
            last_log: 750,
            last_log_term: 1,
            is_sound: true,
            unchanged_for: Duration::ZERO,
            pace: 1,
            ..PeerReport::default()
        };
        let late = Duration::from_millis(201);
        for (report, is_healthy) in [
            (report.clone(), true),
            (PeerReport { id: 3, ..report.clone() }, false),
            (PeerReport { last_contact: late, ..report.clone() }, false),
            (PeerReport { last_log: 749, ..report.clone() }, false),
            (PeerReport { last_log: 100, requested_at_log: Some(350), ..report.clone() }, true),
            (PeerReport { last_log: 100, requested_at_log: Some(351), ..report.clone() }, false),
            (PeerReport { is_sound: false, ..report }, false),
        ] {
            let cluster =
                ClusterStatus { last_log: 1_000, reports: vec![report], ..healthy_cluster(2) };
            let health =
                cluster.compute_server_health(&local, &members, &AutopilotConfig::default());
            assert_eq!(health.peers, [true, is_healthy], "{cluster:?}");
        }
    }

    #[test]
    fn failure_tolerance_is_voters_beyond_quorum() {
        let mut cluster = healthy_cluster(3);
        // Give all three peers the local node's name. They then share its health, and need no
        // status reports of their own.
        cluster.peers.iter_mut().for_each(|peer| peer.node = NodeName::new("n1").unwrap());
        check(&cluster, MemberStatus::Alive, &[true, true, true], 1);
        cluster.peers[2].is_voter = false;
        check(&cluster, MemberStatus::Alive, &[true, true, true], 0);
    }

    #[test]
    fn public_id_is_node_uuid_or_raft_id() {
        let view = View::default();
        let local = NodeName::new("n1").unwrap();
        let ids = healthy_cluster(2)
            .peers
            .iter()
            .map(|peer| peer.server_id_for_api(&view, (&local, "uuid")))
            .collect::<Vec<_>>();
        assert_eq!(ids, ["uuid", "2"]);
    }
}
