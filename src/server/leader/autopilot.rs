//! Runs autopilot on the leader: adds, promotes and removes Raft peers as the gossip pool's members
//! change.

use std::time::Duration;

use lictor_base::model::name::{Datacenter, NodeName};
use lictor_base::model::principal::Principal;
use lictor_cluster::leader::{AutopilotPlanner, admitted_members};
use lictor_state::cluster::{PeerChange, Proposer};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::clock;
use crate::cluster::ClusterContext;
use crate::cluster::pool::PoolHandle;
use crate::leader::{LeaderTask, LeaderTerm};

pub(super) struct AutopilotRunner {
    node: NodeName,
    datacenter: Datacenter,
    pool: PoolHandle,
    /// Limits the rate of transfers, each of which interrupts writes.
    last_step_down: Mutex<Option<Instant>>,
}

impl LeaderTask for AutopilotRunner {
    const NAME: &'static str = "servers";

    async fn run(&self, term: &LeaderTerm) {
        let mut members = self.pool.clone();
        let mut planner = AutopilotPlanner::default();
        while term.is_current() {
            self.step_down_if_disk_full(term).await;
            self.reconcile_raft_peers(term, &mut planner).await;
            _ = tokio::time::timeout(RECONCILE_INTERVAL, members.changed()).await;
        }
    }
}

impl AutopilotRunner {
    pub(super) fn new(context: ClusterContext<'_>, pool: &PoolHandle) -> Self {
        Self {
            node: context.identity.node.clone(),
            datacenter: context.config.datacenter.clone(),
            pool: pool.clone(),
            last_step_down: Mutex::default(),
        }
    }

    /// Transfers leadership to a voter with disk space if this server's disk is full, because such a
    /// leader rejects all writes.
    async fn step_down_if_disk_full(&self, term: &LeaderTerm) {
        let cluster = term.raft.cluster_status();
        let able = cluster.sound_voters().filter(|it| !it.is_disk_full);
        let successor = able.max_by_key(|it| it.last_log);
        let is_due = self.last_step_down.lock().is_none_or(|at| STEP_DOWN_INTERVAL <= at.elapsed());
        if successor.is_none() || !is_due || term.raft.has_free_space() {
            return;
        }
        *self.last_step_down.lock() = Some(Instant::now());
        tracing::warn!("this server's disk is full; transferring leadership to another server");
        let transfer = PeerChange::Lead(successor.map(|it| it.id));
        let transferred = term.raft.change_raft_peers(&Principal::Agent, transfer).await;
        if let Err(error) = transferred {
            tracing::warn!(error = %error, "cannot transfer leadership to another server");
        }
    }

    /// Adds, promotes and removes servers one at a time, while this server is the leader.
    async fn reconcile_raft_peers(&self, term: &LeaderTerm, servers: &mut AutopilotPlanner) {
        while term.is_current() {
            let cluster = term.raft.cluster_status();
            let settings = term.reader.load().autopilot_settings();
            let local = (&self.node, &self.datacenter);
            let members = self.pool.members_including_pruned();
            let members = cluster.confirmed_servers(&term.reader.load(), &members);
            let members = admitted_members(&term.reader.load(), &members);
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
                && let Err(reason) = term.raft.check_can_join(peer).await
            {
                if servers.record_join_refusal(clock::now(), peer.id) {
                    tracing::error!(%reason, "server `{}` is not added: {SEPARATE_CLUSTERS_HINT}", peer.node);
                }
                continue;
            }
            let description = describe_peer_change(&change, &cluster);
            if let Err(error) = term.raft.change_raft_peers(&Principal::Agent, change).await {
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
