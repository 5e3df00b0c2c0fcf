//! Bootstraps exactly one cluster from a set of servers that are waiting for each other.
//!
//! The servers discover each other through gossip. One of them, the initiator, initializes the
//! cluster after all others have promised to join. A server promises to one initiator at a time,
//! and to none once it belongs to a cluster.
//!
//! If two initiators ask the same server, the one with the lower Raft ID wins. If the server has
//! already promised to the other one, it asks that one to abandon its attempt (to yield), which it
//! does unless it has collected all its promises.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures_util::future::try_join_all;
use lictor_state::cluster::{ProposeError, RaftPeer, RpcError, RpcMethod};
use openraft::errors::{InitializeError, RaftError};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::raft::network::PeerNetwork;
use crate::raft::node::consensus::Consensus;
use crate::raft::node::rpc_handler::refused_error;
use crate::raft::types::PeerNode;

/// Decides which cluster this server belongs to: it either bootstraps one, or joins the cluster of
/// the first server that contacts it.
pub(super) struct ClusterBootstrapper {
    local_node: PeerNode,
    network: PeerNetwork,
    state: Mutex<BootstrapPhase>,
    /// The IDs of other clusters whose servers have contacted this one. Each is logged once.
    foreign_clusters: Mutex<BTreeSet<u64>>,
}

/// This server's progress in the bootstrap protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum BootstrapPhase {
    #[default]
    Idle,
    /// This server has promised to join the cluster that `initiator` is bootstrapping.
    Promised { initiator: u64, address: SocketAddr },
    /// This server is the initiator, and is asking the others to promise to join.
    CollectingPromises,
    /// This server is the initiator, and all others have promised to join.
    Bootstrapped,
    /// This server has joined the cluster with this ID.
    Joined(u64),
}

/// A message of the bootstrap protocol.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum BootstrapMessage {
    /// Asks the recipient to promise to join the cluster that the sender is bootstrapping.
    Promise {
        /// The initiator's RPC address, to which a later `Yield` is sent.
        founder: SocketAddr,
    },
    /// Asks an initiator to abandon its bootstrap attempt and release the sender from its promise.
    Yield,
}

impl ClusterBootstrapper {
    pub(super) fn new(local: PeerNode, network: PeerNetwork) -> Self {
        Self {
            local_node: local,
            network,
            state: Mutex::default(),
            foreign_clusters: Mutex::default(),
        }
    }

    /// Implements [`RaftNode::bootstrap_cluster`](super::RaftNode::bootstrap_cluster).
    pub(super) async fn bootstrap(
        &self,
        consensus: &ArcSwap<Consensus>,
        servers: Vec<RaftPeer>,
    ) -> Result<(), ProposeError> {
        let bootstrap_error =
            |reason: String| ProposeError::Peers(format!("cannot bootstrap a cluster: {reason}"));
        {
            let mut phase = self.state.lock();
            if let BootstrapPhase::Promised { initiator, .. } = &*phase
                && !servers.iter().any(|server| server.id == *initiator)
            {
                // The server whose new cluster this one promised to join is no longer in `servers`,
                // so drop the promise.
                *phase = BootstrapPhase::Idle;
            }
            let is_initiator =
                servers.first().is_some_and(|server| server.id == self.network.local_id);
            if !is_initiator
                || *phase != BootstrapPhase::Idle
                || self.belongs_to_a_cluster(consensus)
            {
                return Ok(());
            }
            *phase = BootstrapPhase::CollectingPromises;
        }
        // This server comes first, with the address that it now advertises.
        let founder = servers.first().map_or(self.local_node.address, |own| own.address);
        let others = servers.iter().filter(|server| server.id != self.network.local_id);
        let requests = others.map(|server| async move {
            let message = BootstrapMessage::Promise { founder };
            let call = (RpcMethod::Bootstrap, PROMISE_TIMEOUT);
            self.network.call::<_, ()>((server.id, server.address), call, message).await
        });
        let promised = try_join_all(requests).await;
        {
            let mut phase = self.state.lock();
            if *phase != BootstrapPhase::CollectingPromises {
                return Err(bootstrap_error("another server is bootstrapping one".to_owned()));
            }
            *phase =
                if promised.is_ok() { BootstrapPhase::Bootstrapped } else { BootstrapPhase::Idle };
        }
        promised.map_err(|rejected| bootstrap_error(rejected.to_string()))?;
        self.network
            .cluster
            .get_or_persist_cluster_id(self.network.local_id)
            .await
            .map_err(|cause| bootstrap_error(cause.to_string()))?;
        let servers = servers.into_iter().map(|server| {
            let RaftPeer { id, node, address, is_voter: _ } = server;
            (id, PeerNode { name: node, address })
        });
        let members: BTreeMap<_, _> = servers.collect();
        let raft = consensus.load().raft.clone();
        match raft.initialize(members).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(cause) => Err(bootstrap_error(cause.to_string())),
        }
    }

    /// Returns whether this server already belongs to a cluster.
    fn belongs_to_a_cluster(&self, consensus: &ArcSwap<Consensus>) -> bool {
        self.network.cluster.id().is_some() || consensus.load().log.last_log_id().is_some()
    }

    /// Handles a bootstrap message from another server.
    pub(super) async fn handle_message(
        &self,
        consensus: &ArcSwap<Consensus>,
        initiator: u64,
        message: BootstrapMessage,
    ) -> Result<(), RpcError> {
        let name = &self.local_node.name;
        match message {
            BootstrapMessage::Yield => {
                let mut phase = self.state.lock();
                let cluster = self.network.cluster.id();
                if *phase == BootstrapPhase::Bootstrapped || cluster == Some(self.network.local_id)
                {
                    return Err(refused_error(format!(
                        "{name} has already bootstrapped a cluster"
                    )));
                }
                if *phase == BootstrapPhase::CollectingPromises {
                    *phase = BootstrapPhase::Idle;
                }
                Ok(())
            }
            BootstrapMessage::Promise { .. } if self.belongs_to_a_cluster(consensus) => {
                Err(refused_error(format!("{name} already belongs to a cluster")))
            }
            BootstrapMessage::Promise { founder: address } => {
                self.enter_bootstrap_phase(
                    initiator,
                    initiator,
                    BootstrapPhase::Promised { initiator, address },
                )
                .await
            }
        }
    }

    /// Checks that a call from server `from` comes from this server's cluster. A server without a
    /// cluster joins `remote_cluster`.
    pub(super) async fn verify_or_join_cluster(
        &self,
        remote_cluster: u64,
        from: u64,
    ) -> Result<(), RpcError> {
        let local = self.join_cluster_if_none(remote_cluster).await?;
        if local != remote_cluster {
            let name = &self.local_node.name;
            if self.note_foreign_cluster_if_new(remote_cluster) {
                tracing::warn!(
                    own = local,
                    theirs = remote_cluster,
                    server = from,
                    "refused a server of another cluster; it can join this one with an empty data dir"
                );
            }
            return Err(refused_error(format!(
                "{name} belongs to cluster {local}, not to cluster {remote_cluster}"
            )));
        }
        Ok(())
    }

    /// Records a call from another cluster, and returns whether to log it. Each cluster is logged
    /// once, up to `FOREIGN_CLUSTERS_MAX` clusters.
    fn note_foreign_cluster_if_new(&self, cluster: u64) -> bool {
        let mut clusters = self.foreign_clusters.lock();
        clusters.len() < FOREIGN_CLUSTERS_MAX && clusters.insert(cluster)
    }

    /// Durably joins `cluster` unless this server already has one, and returns the ID of the
    /// cluster that it belongs to.
    async fn join_cluster_if_none(&self, cluster: u64) -> Result<u64, RpcError> {
        let local = &self.network.cluster;
        if let Some(local) = local.id() {
            return Ok(local);
        }
        self.enter_bootstrap_phase(cluster, 0, BootstrapPhase::Joined(cluster)).await?;
        local.get_or_persist_cluster_id(cluster).await.map_err(refused_error)
    }

    /// Moves to the bootstrap phase `next`, unless this server has already joined another cluster
    /// or promised to join one.
    ///
    /// `rank` is the Raft ID of the server that is trying to bootstrap `cluster`, or 0 if `cluster`
    /// already exists. If two servers are trying, the lower value wins, and the other server is
    /// asked to abandon its attempt.
    async fn enter_bootstrap_phase(
        &self,
        cluster: u64,
        rank: u64,
        next: BootstrapPhase,
    ) -> Result<(), RpcError> {
        let name = &self.local_node.name;
        loop {
            let (other, address) = {
                let mut phase = self.state.lock();
                let (other, address) = match &*phase {
                    BootstrapPhase::Promised { initiator, address } if *initiator != cluster => {
                        (*initiator, *address)
                    }
                    BootstrapPhase::Joined(joined) if *joined != cluster => {
                        return Err(refused_error(format!("{name} belongs to cluster {joined}")));
                    }
                    BootstrapPhase::Bootstrapped => {
                        return Err(refused_error(format!(
                            "{name} has already bootstrapped a cluster"
                        )));
                    }
                    BootstrapPhase::CollectingPromises if self.network.local_id < rank => {
                        return Err(refused_error(format!(
                            "{name} is bootstrapping its own cluster"
                        )));
                    }
                    BootstrapPhase::Idle
                    | BootstrapPhase::Promised { .. }
                    | BootstrapPhase::Joined(_)
                    | BootstrapPhase::CollectingPromises => {
                        *phase = next;
                        return Ok(());
                    }
                };
                if other < rank {
                    let reason =
                        format!("{name} is waiting for server {other} to bootstrap a cluster");
                    return Err(refused_error(reason));
                }
                (other, address)
            };
            let call = (RpcMethod::Bootstrap, YIELD_TIMEOUT);
            let message = BootstrapMessage::Yield;
            let yielded = self.network.call::<_, ()>((other, address), call, message).await;
            yielded.map_err(|error| {
                let reason = "has promised to bootstrap a cluster with server";
                refused_error(format!("{name} {reason} {other}, which does not yield: {error}"))
            })?;
            let mut phase = self.state.lock();
            if *phase == (BootstrapPhase::Promised { initiator: other, address }) {
                *phase = BootstrapPhase::Idle;
            }
        }
    }
}

/// The timeout for asking a server to promise that it will join the cluster being bootstrapped.
/// That server may be distant, and may first have to be released from an earlier promise.
const PROMISE_TIMEOUT: Duration = Duration::from_secs(8);

/// The timeout for asking another server to abandon its competing attempt to bootstrap a cluster.
const YIELD_TIMEOUT: Duration = Duration::from_secs(4);

/// The maximum number of other clusters whose calls are logged.
const FOREIGN_CLUSTERS_MAX: usize = 16;
