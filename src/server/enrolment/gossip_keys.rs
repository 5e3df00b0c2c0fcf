//! Fetches the current gossip keys for an enrolled agent that has missed a key rotation.
//!
//! A keyring has no version, and a server that has missed the rotation can even be the Raft leader.
//! The current keyring is therefore defined as the one that a majority of the voters have. A server
//! returns its keys only after it has confirmed that, and only to the holder of a machine's key.
//!
//! A recovered cluster shares its CA and its machines with its predecessor, whose servers may still
//! run with a key that has been removed since. Keys therefore pass only to an agent of the same
//! cluster or of a predecessor.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{FutureExt as _, join};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use lictor_base::model::cluster::enrolment::{Digest, EnrolmentError, ServerAddress};
use lictor_base::model::cluster::gossip_key::{GossipKey, KeyringOperation};
use lictor_base::model::cluster::member::{Member, MemberStatus};
use lictor_base::model::name::NodeName;
use lictor_base::supervise::process::new_rng;
use lictor_base::util::backoff::Backoff;
use lictor_cluster::raft::RaftNode;
use lictor_cluster::rpc::{ServerTrust, TcpDialer, is_trusted_server};
use lictor_config::{SeedAddress, read_credentials};
use lictor_state::cluster::{Proposer, RaftPeer, ReadConsistency};
use serde::{Deserialize, Serialize};
use tokio::sync::broadcast::error::RecvError;
use tokio::time::{Instant, sleep, sleep_until};

use crate::catalog_access::CatalogBackend;
use crate::cluster::pool::PoolHandle;
use crate::cluster::unavailability::MachineRejection;
use crate::cluster::{ClusterContext, ClusterService};
use crate::enrolment::issuer::{refused, unavailable};
use crate::enrolment::stagger::StaggeredRequests;
use crate::enrolment::{
    CertificateError, CertificateIssuer, UNKNOWN_MACHINE, other_servers, send_request,
};

/// The JSON request on the enrolment lane. The client certificate authenticates it.
#[derive(Serialize, Deserialize)]
pub(super) struct GossipKeysRequest {
    pub(super) gossip_keys_for: NodeName,
    /// The ID of the cluster that the agent belongs to, if it knows one.
    pub(super) cluster: Option<u64>,
}

/// The task that replaces this agent's keyrings while they may be outdated.
#[derive(Clone)]
pub(crate) struct GossipKeyFetcher {
    node: NodeName,
    backend: CatalogBackend,
    data_dir: PathBuf,
    lan_pool: PoolHandle,
    wan_pool: Option<PoolHandle>,
    proposer: Arc<dyn Proposer>,
    dialer: TcpDialer,
}

impl GossipKeyFetcher {
    /// Returns `None` unless this agent is enrolled.
    pub(crate) fn new(
        ClusterContext { config, identity, catalog, .. }: ClusterContext<'_>,
        cluster: &ClusterService,
    ) -> Option<Self> {
        if !config.enrolment.is_enrolled {
            return None;
        }
        Some(Self {
            node: identity.node.clone(),
            backend: catalog.backend.clone(),
            data_dir: config.data_dir.clone()?,
            lan_pool: cluster.lan_pool.clone(),
            wan_pool: cluster.wan_pool.clone(),
            proposer: Arc::clone(&catalog.proposer),
            dialer: catalog.dialer.clone(),
        })
    }

    /// Never returns.
    pub(crate) async fn run(self) {
        join(self.fetch_after_each_absence(), self.find_servers_among_callers()).await;
    }

    async fn fetch_after_each_absence(&self) {
        let mut pool = self.lan_pool.clone();
        loop {
            self.fetch_after_absence().await;
            pool.clear_calling_servers();
            while !self.is_cut_off() {
                pool.changed().await;
            }
        }
    }

    /// The members keep calling a failed agent. Although it cannot decrypt their messages, it can
    /// thus find a server that has moved during its absence.
    async fn find_servers_among_callers(&self) {
        let Some(mut callers) = self.lan_pool.subscribe_to_foreign_callers() else { return };
        // Most callers are client agents. The tests run concurrently, because a firewall may let
        // each of theirs time out.
        let mut tests = FuturesUnordered::new();
        let mut being_tested = BTreeSet::new();
        loop {
            tokio::select! {
                biased;
                Some(caller) = tests.next() => {
                    being_tested.remove(&caller);
                }
                received = callers.recv(), if tests.len() < CALLER_TESTS_MAX => match received {
                    Ok(caller) if self.is_cut_off() && being_tested.insert(caller) => {
                        tests.push(self.test_caller(caller).map(move |()| caller));
                    }
                    Ok(_) | Err(RecvError::Lagged(_)) => {}
                    Err(RecvError::Closed) => return,
                },
            }
        }
    }

    /// Records `caller` if it has a certificate of a server. The pause limits the rate of the tests.
    async fn test_caller(&self, caller: IpAddr) {
        if let Some(ServerAddress { rpc_port, .. }) = self.saved_server()
            && is_trusted_server(SocketAddr::new(caller, rpc_port), &self.dialer).await
        {
            self.lan_pool.add_calling_server(caller);
        }
        sleep(RETRY_DELAY_MIN).await;
    }

    /// A server that does not count this agent as a member, as after a recovery, calls only once.
    async fn join_calling_servers(&self) {
        let Some(ServerAddress { gossip_port, .. }) = self.saved_server() else { return };
        let to_seed = |ip: IpAddr| SeedAddress { host: ip.to_string(), port: Some(gossip_port) };
        let seeds: Vec<_> = self.lan_pool.calling_servers().into_iter().map(to_seed).collect();
        if !seeds.is_empty()
            && let Err(reason) = self.lan_pool.join(&seeds).await
        {
            tracing::debug!(%reason, "cannot join the servers that have called");
        }
    }

    /// Returns a server from the credentials. A server that has moved probably has the same ports.
    fn saved_server(&self) -> Option<ServerAddress> {
        read_credentials(&self.data_dir).ok()??.membership?.servers.first().copied()
    }

    /// Repeats the request until this agent has rejoined the pool and has no outdated key.
    async fn fetch_after_absence(&self) {
        let mut backoff = Backoff::new(RETRY_DELAY_MIN, RETRY_DELAY_MAX);
        let mut is_confirmed = false;
        let mut started = Instant::now();
        loop {
            // The first delay lets an agent with the right key join without a request. A request to
            // outdated addresses takes long to fail, and that time counts toward the next delay.
            sleep_until(started + backoff.next_delay().mul_f64(1.0 + new_rng().f64() / 2.0)).await;
            started = Instant::now();
            let own = self.lan_pool.keys();
            // An agent that has missed only the removal of a key can join, but still accepts it.
            let may_have_removed_key = own.len() > 1 && !is_confirmed;
            if !self.is_cut_off() && !may_have_removed_key {
                return;
            }
            if self.lan_pool.rejection() == Some(MachineRejection::Removed) {
                continue;
            }
            // A keyring operation that has arrived during the request is newer than the response.
            let current = self.fetch().await.filter(|_| self.lan_pool.keys() == own);
            is_confirmed = current.is_some();
            if let Some(current) = current.filter(|it| !is_same_keyring(it, &own)) {
                for pool in self.wan_pool.iter().chain([&self.lan_pool]) {
                    replace_keys(pool, &current);
                }
                tracing::info!(
                    "this agent has missed a key rotation, and has fetched the gossip keys"
                );
            }
            if is_confirmed && self.is_cut_off() {
                self.join_calling_servers().await;
            }
        }
    }

    /// Returns whether gossip lacks the servers. Several servers may have missed the same rotation
    /// and still reach each other, so a server needs a majority of the voters.
    fn is_cut_off(&self) -> bool {
        let peers = self.raft_peers();
        if peers.is_empty() {
            return !self.lan_pool.has_other_servers();
        }
        live_voters(&self.lan_pool.members(), &peers).count() < quorum(&peers)
    }

    /// Returns the keys from the first server that provides them.
    async fn fetch(&self) -> Option<Vec<GossipKey>> {
        let cluster = self.backend.cluster_id();
        let request = &GossipKeysRequest { gossip_keys_for: self.node.clone(), cluster };
        let ask = |server| {
            let trust = ServerTrust::Mutual(&self.dialer.tls);
            send_request::<Vec<GossipKey>>(server, &self.dialer, trust, request)
        };
        let mut requests = StaggeredRequests::new();
        while let Some((_, response)) = requests.next(|| self.servers(), ask).await {
            match response {
                Ok(keys) => return Some(keys),
                Err(reason) => tracing::debug!(%reason, "cannot fetch the gossip keys"),
            }
        }
        None
    }

    fn servers(&self) -> Vec<SocketAddr> {
        let credentials = read_credentials(&self.data_dir).ok().flatten();
        let mut servers = other_servers(&self.lan_pool, credentials.as_ref());
        for peer in self.raft_peers() {
            if peer.node != self.node && !servers.contains(&peer.address) {
                servers.push(peer.address);
            }
        }
        servers
    }

    fn raft_peers(&self) -> Vec<RaftPeer> {
        self.backend.raft().map_or_default(|_| self.proposer.cluster_status().peers)
    }
}

/// Returns the current gossip keys, if `client_key` is the key of the machine `node`.
pub(super) async fn grant_gossip_keys(
    issuer: &CertificateIssuer,
    GossipKeysRequest { gossip_keys_for: node, cluster }: &GossipKeysRequest,
    client_key: Option<Digest>,
) -> Result<Vec<GossipKey>, CertificateError> {
    let client_key = client_key.ok_or_else(|| refused("the request needs a client certificate"))?;
    // A replica that lags may not know yet that the machine was removed.
    issuer.proposer.read_barrier(ReadConsistency::Linearizable).await.map_err(unavailable)?;
    let view = issuer.reader.load_full();
    if view.pki().is_revoked(&client_key) {
        return Err(refused(EnrolmentError::Removed));
    }
    if view.pki().machine(node).is_none_or(|machine| machine.key != client_key) {
        return Err(unavailable(UNKNOWN_MACHINE));
    }
    if let Some(cluster) = *cluster
        && !issuer.raft.as_ref().is_some_and(|raft| is_own_or_predecessor(raft, cluster))
    {
        return Err(refused(
            "the agent's cluster is neither this server's nor a predecessor of it",
        ));
    }
    let keys = keys_of_majority(&issuer.members, &issuer.proposer.cluster_status().peers).await;
    keys.ok_or_else(|| unavailable("no majority of the voters has this server's gossip keys"))
}

fn is_own_or_predecessor(raft: &RaftNode, cluster: u64) -> bool {
    raft.cluster_id() == Some(cluster) || raft.predecessors().contains(&cluster)
}

/// Returns this server's keys, if a majority of the voters have the same keyring.
async fn keys_of_majority(pool: &PoolHandle, peers: &[RaftPeer]) -> Option<Vec<GossipKey>> {
    let own = pool.keys();
    let members = pool.members();
    let mut keyrings: FuturesUnordered<_> =
        live_voters(&members, peers).map(|voter| pool.fetch_keys(voter)).collect();
    let mut confirmations = 0;
    while confirmations < quorum(peers) {
        if is_same_keyring(&keyrings.next().await?, &own) {
            confirmations += 1;
        }
    }
    Some(own)
}

/// Yields at most one member for each voter.
fn live_voters<'a>(
    members: &'a [Member],
    peers: &'a [RaftPeer],
) -> impl Iterator<Item = &'a Member> {
    peers.iter().filter(|peer| peer.is_voter).filter_map(|voter| {
        members
            .iter()
            .find(|it| it.status == MemberStatus::Alive && it.tags.raft_id() == Some(voter.id))
    })
}

fn quorum(peers: &[RaftPeer]) -> usize {
    peers.iter().filter(|peer| peer.is_voter).count() / 2 + 1
}

/// Compares the primary keys, and the other keys in any order. An empty keyring equals none.
fn is_same_keyring(one: &[GossipKey], other: &[GossipKey]) -> bool {
    let one_set: BTreeSet<_> = one.iter().map(GossipKey::as_bytes).collect();
    let other_set: BTreeSet<_> = other.iter().map(GossipKey::as_bytes).collect();
    !one.is_empty() && one.first() == other.first() && one_set == other_set
}

/// Takes the steps of a rotation, so that the keyring is valid and persisted after each of them.
fn replace_keys(pool: &PoolHandle, current: &[GossipKey]) {
    let installs = current.iter().cloned().map(KeyringOperation::Install);
    let primary = current.first().cloned().map(KeyringOperation::Use);
    let outdated = pool.keys().into_iter().filter(|key| !current.contains(key));
    for operation in installs.chain(primary).chain(outdated.map(KeyringOperation::Remove)) {
        if let Some(reason) =
            pool.apply_keyring_op_locally(&operation).and_then(|it| it.report.refusal)
        {
            tracing::warn!(reason, "cannot update the gossip keyring");
        }
    }
}

/// Limits the connections that hosts with another gossip key can cause at a time.
const CALLER_TESTS_MAX: usize = 64;

const RETRY_DELAY_MIN: Duration = Duration::from_secs(1);

/// Limits the load on the servers if gossip is blocked for thousands of agents.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(16);
