//! Servers that wait for each other → one cluster, and never two.
//!
//! All servers that are to begin a cluster know each other by gossip. One of them founds it, after each of the others
//! promised to take part. A server promises to one founder at a time, and to none once it belongs to
//! a cluster. Where two sets of servers overlap, the founder with the lower number wins: a server that promised to the
//! other one asks it to yield, and a founder yields until it has all promises.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures_util::future::try_join_all;
use lictor_base::model::lock::lock;
use lictor_state::cluster::{ProposeError, RaftPeer, RpcError, RpcMethod};
use openraft::errors::{InitializeError, RaftError};
use serde::{Deserialize, Serialize};

use crate::raft::network::Network;
use crate::raft::node::answer::refuse;
use crate::raft::node::consensus::Consensus;
use crate::raft::types::PeerNode;

/// Decides which cluster this server belongs to: it founds one, or joins that of the first server that calls.
pub(super) struct ClusterFormation {
    own: PeerNode,
    network: Network,
    state: Mutex<Founding>,
    /// Other clusters whose servers have called this one. Each is logged once.
    foreign_clusters: Mutex<BTreeSet<u64>>,
}

/// What this server does towards a first cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum Founding {
    #[default]
    Free,
    /// It waits for another server to found the cluster.
    Promised { founder: u64, address: SocketAddr },
    /// It asks the others for their promises.
    Asking,
    /// It has them all.
    Founded,
    /// It belongs to this cluster.
    Joined(u64),
}

/// What servers say to each other before there is a cluster.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum FoundingMessage {
    /// Take part in a cluster that the sender founds.
    Promise {
        /// Where the founder is asked whether it yields.
        founder: SocketAddr,
    },
    /// Do not found a cluster with the sender.
    Yield,
}

impl ClusterFormation {
    pub(super) fn new(own: PeerNode, network: Network) -> Self {
        Self { own, network, state: Mutex::default(), foreign_clusters: Mutex::default() }
    }

    /// Implements [`RaftNode::found`](super::RaftNode::found).
    pub(super) async fn found(
        &self,
        consensus: &ArcSwap<Consensus>,
        servers: Vec<RaftPeer>,
    ) -> Result<(), ProposeError> {
        let fault = |text: String| ProposeError::Peers(format!("cannot found a cluster: {text}"));
        {
            let mut founding = lock(&self.state);
            if let Founding::Promised { founder, .. } = &*founding
                && !servers.iter().any(|server| server.id == *founder)
            {
                // The founder is gone.
                *founding = Founding::Free;
            }
            let is_founder = servers.first().is_some_and(|server| server.id == self.network.own);
            if !is_founder || *founding != Founding::Free || self.is_member(consensus) {
                return Ok(());
            }
            *founding = Founding::Asking;
        }
        let others = servers.iter().filter(|server| server.id != self.network.own);
        let asked = others.map(|server| async move {
            let message = FoundingMessage::Promise { founder: self.own.address };
            let call = (RpcMethod::Bootstrap, PROMISE_MAX);
            self.network.ask::<_, ()>((server.id, server.address), call, message).await
        });
        let promised = try_join_all(asked).await;
        {
            let mut founding = lock(&self.state);
            if *founding != Founding::Asking {
                return Err(fault("another server founds one".to_owned()));
            }
            *founding = if promised.is_ok() { Founding::Founded } else { Founding::Free };
        }
        promised.map_err(|refused| fault(refused.to_string()))?;
        self.network
            .cluster
            .adopt(self.network.own)
            .await
            .map_err(|broken| fault(broken.to_string()))?;
        let servers = servers.into_iter().map(|server| {
            let RaftPeer { id, node, address, is_voter: _ } = server;
            (id, PeerNode { name: node, address })
        });
        let members: BTreeMap<_, _> = servers.collect();
        let raft = consensus.load().raft.clone();
        match raft.initialize(members).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(broken) => Err(fault(broken.to_string())),
        }
    }

    /// Whether this server belongs to a cluster.
    fn is_member(&self, consensus: &ArcSwap<Consensus>) -> bool {
        self.network.cluster.known().is_some() || consensus.load().log.last().is_some()
    }

    /// Answers another server that is about to found a cluster.
    pub(super) async fn answer_founder(
        &self,
        consensus: &ArcSwap<Consensus>,
        founder: u64,
        message: FoundingMessage,
    ) -> Result<(), RpcError> {
        let name = &self.own.name;
        match message {
            FoundingMessage::Yield => {
                let mut founding = lock(&self.state);
                let cluster = self.network.cluster.known();
                if *founding == Founding::Founded || cluster == Some(self.network.own) {
                    return Err(refuse(format!("{name} has founded a cluster")));
                }
                if *founding == Founding::Asking {
                    *founding = Founding::Free;
                }
                Ok(())
            }
            FoundingMessage::Promise { .. } if self.is_member(consensus) => {
                Err(refuse(format!("{name} belongs to a cluster already")))
            }
            FoundingMessage::Promise { founder: address } => {
                self.follow(founder, founder, Founding::Promised { founder, address }).await
            }
        }
    }

    /// Accepts a call from the server `from` of the cluster `theirs`, and joins that cluster if this server has none.
    pub(super) async fn admit(&self, theirs: u64, from: u64) -> Result<(), RpcError> {
        let own = self.join(theirs).await?;
        if own != theirs {
            let name = &self.own.name;
            if self.record_foreign_cluster(theirs) {
                tracing::warn!(
                    own,
                    theirs,
                    server = from,
                    "refused a server of another cluster; it can join this one with an empty data dir"
                );
            }
            return Err(refuse(format!(
                "{name} belongs to cluster {own}, not to cluster {theirs}"
            )));
        }
        Ok(())
    }

    /// Returns whether to log the call: once for each cluster, and only for the first few clusters.
    fn record_foreign_cluster(&self, cluster: u64) -> bool {
        let mut clusters = lock(&self.foreign_clusters);
        clusters.len() < FOREIGN_CLUSTERS_MAX && clusters.insert(cluster)
    }

    /// Has this server belong to an existing cluster, durably, and returns the cluster that it belongs to.
    async fn join(&self, cluster: u64) -> Result<u64, RpcError> {
        let own = &self.network.cluster;
        if let Some(own) = own.known() {
            return Ok(own);
        }
        self.follow(cluster, 0, Founding::Joined(cluster)).await?;
        own.adopt(cluster).await.map_err(refuse)
    }

    /// Goes over to `next`, where no founder of another cluster counts on this server. Of two founders the one with the
    /// lower
    /// `rank` wins.
    async fn follow(&self, cluster: u64, rank: u64, next: Founding) -> Result<(), RpcError> {
        let name = &self.own.name;
        loop {
            let (other, address) = {
                let mut founding = lock(&self.state);
                let (other, address) = match &*founding {
                    Founding::Promised { founder, address } if *founder != cluster => {
                        (*founder, *address)
                    }
                    Founding::Joined(joined) if *joined != cluster => {
                        return Err(refuse(format!("{name} belongs to cluster {joined}")));
                    }
                    Founding::Founded => {
                        return Err(refuse(format!("{name} has founded a cluster")));
                    }
                    Founding::Asking if self.network.own < rank => {
                        return Err(refuse(format!("{name} founds a cluster itself")));
                    }
                    Founding::Free
                    | Founding::Promised { .. }
                    | Founding::Joined(_)
                    | Founding::Asking => {
                        *founding = next;
                        return Ok(());
                    }
                };
                if other < rank {
                    let text = format!("{name} waits for server {other} to found a cluster");
                    return Err(refuse(text));
                }
                (other, address)
            };
            let (call, message) = ((RpcMethod::Bootstrap, YIELD_MAX), FoundingMessage::Yield);
            let yielded = self.network.ask::<_, ()>((other, address), call, message).await;
            yielded.map_err(|fault| {
                let text = "has promised to found a cluster with server";
                refuse(format!("{name} {text} {other}, which does not yield: {fault}"))
            })?;
            let mut founding = lock(&self.state);
            if *founding == (Founding::Promised { founder: other, address }) {
                *founding = Founding::Free;
            }
        }
    }
}

/// How long another server may take to promise; it may be far away, and have to ask a third one.
const PROMISE_MAX: Duration = Duration::from_secs(8);

/// How long a founder may take to yield.
const YIELD_MAX: Duration = Duration::from_secs(4);

/// Limit on the number of other clusters that are logged.
const FOREIGN_CLUSTERS_MAX: usize = 16;
