//! Runs autopilot on the leader: adds, promotes and removes Raft peers as the gossip pool's members
//! change.

use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::name::{Datacenter, NodeName};
use lictor_base::model::principal::Principal;
use lictor_cluster::leader::{AutopilotPlanner, admitted_members};
use lictor_cluster::raft::RaftNode;
use lictor_config::Config;
use lictor_state::cluster::{PeerChange, Proposer};
use lictor_state::publish::ViewReader;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::clock;
use crate::cluster::pool::PoolHandle;
use crate::start::settings::AgentIdentity;

pub(crate) struct AutopilotRunner {
    node: NodeName,
    datacenter: Datacenter,
    pool: PoolHandle,
    raft: RaftNode,
    reader: ViewReader,
}

impl AutopilotRunner {
    pub(crate) fn new(
        config: &Config,
        identity: &AgentIdentity,
        members: &PoolHandle,
        raft: &RaftNode,
        reader: &ViewReader,
    ) -> Self {
        Self {
            node: identity.node.clone(),
            datacenter: config.datacenter.clone(),
            pool: members.clone(),
            raft: raft.clone(),
            reader: reader.clone(),
        }
    }

    /// Runs autopilot until `stop` is cancelled.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        let mut members = self.pool.clone();
        let mut clock = AutopilotPlanner::default();
        let mut last_step_down = None;
        loop {
            self.step_down_if_disk_full(&mut last_step_down).await;
            self.reconcile_raft_peers(&mut clock).await;
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = members.changed() => {}
                () = tokio::time::sleep(RECONCILE_INTERVAL) => {}
            }
        }
    }

    /// Transfers leadership if this server's disk is full, because a leader without disk space
    /// rejects all writes. `last_step_down` is the time of the previous transfer. It limits the
    /// rate, since transfers do not help if every server's disk is full.
    async fn step_down_if_disk_full(&self, last_step_down: &mut Option<Instant>) {
        let cluster = self.raft.cluster_status();
        let has_others = 1 < cluster.peers.iter().filter(|peer| peer.is_voter).count();
        let is_due = last_step_down.is_none_or(|at| STEP_DOWN_INTERVAL <= at.elapsed());
        if !cluster.is_leader || !has_others || !is_due || self.raft.has_free_space() {
            return;
        }
        *last_step_down = Some(Instant::now());
        tracing::warn!("this server's disk is full; transferring leadership to another server");
        let transferred =
            self.raft.change_raft_peers(&Principal::Agent, PeerChange::Lead(None)).await;
        if let Err(error) = transferred {
            tracing::warn!(error = %error, "cannot transfer leadership to another server");
        }
    }

    /// Adds, promotes and removes servers one at a time, while this server is the leader.
    async fn reconcile_raft_peers(&self, servers: &mut AutopilotPlanner) {
        loop {
            let cluster = self.raft.cluster_status();
            if !cluster.is_leader {
                *servers = AutopilotPlanner::default();
                return;
            }
            let settings = self.reader.load().autopilot_settings();
            let local = (&self.node, &self.datacenter);
            let members = cluster.confirmed_servers(&self.reader.load(), &self.pool.members());
            let members = admitted_members(&self.reader.load(), &members);
            let Some(change) = servers.plan_next_membership_change(
                clock::now(),
                &cluster,
                local,
                &members,
                &settings,
            ) else {
                return;
            };
            if let PeerChange::Add(peer) = &change
                && let Err(reason) = self.raft.check_can_join(peer).await
            {
                if servers.record_join_refusal(clock::now(), peer.id) {
                    tracing::error!(%reason, "server `{}` is not added: {SEPARATE_CLUSTERS_HINT}", peer.node);
                }
                continue;
            }
            let description = describe_peer_change(&change, &cluster);
            if let Err(error) = self.raft.change_raft_peers(&Principal::Agent, change).await {
                tracing::warn!(error = %error, "cannot change the Raft peers: {description}");
                return;
            }
            tracing::info!("{description}");
        }
    }
}

/// Formats a peer change for the log.
fn describe_peer_change(
    change: &PeerChange,
    cluster: &lictor_state::cluster::ClusterStatus,
) -> String {
    let name = |id: &u64| {
        let peer = cluster.peers.iter().find(|peer| peer.id == *id);
        peer.map_or_else(|| id.to_string(), |peer| peer.node.to_string())
    };
    match change {
        PeerChange::Add(peer) => format!("adding server `{}` at {}", peer.node, peer.address),
        PeerChange::Promote(id) => format!("server `{}` is now a voter", name(id)),
        PeerChange::Demote(id) => format!("server `{}` is no longer a voter", name(id)),
        PeerChange::Remove(id) => format!("removing server `{}`", name(id)),
        PeerChange::Lead(_) => "transferring leadership".to_owned(),
    }
}

/// The advice that is logged if a server cannot be added to Raft because it belongs to a different
/// cluster.
const SEPARATE_CLUSTERS_HINT: &str = "each cluster has its own catalog. If that is a mistake, set the same `bootstrap_expect` on \
     all servers (a flag overrides a file), and restart the servers of the unwanted cluster with \
     empty data directories";

/// Minimum interval between leadership transfers that are caused by a full disk.
const STEP_DOWN_INTERVAL: Duration = Duration::from_secs(60);

/// Interval at which autopilot compares the Raft peers with the gossip pool's members. A membership
/// change also triggers a comparison.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(1);
