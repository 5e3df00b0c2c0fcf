//! This server among others: the pool of agents, the calls between servers, and which servers form the cluster.
//!
//! ```text
//!   seeds ── join ──► pool of agents ──► members ──► leading   catalog: nodes and their health
//!                          ▲                   ├───► servers   cluster: found, add, promote, remove
//!   broken connections ────┘                   └───► API, metrics
//! ```
//! A server that forms a cluster alone works without a pool, too: where another program has its port, it says so and
//! goes on.

pub(in crate::server) mod members;

pub(in crate::server) mod datacenters;

pub(in crate::server) mod sockets;

pub(in crate::server) mod bootstrap;

mod join;

mod servers;

mod connections;

mod answers;

mod acl_replication;

use std::error::Error as _;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use lictor_base::accept::ConnectionLimiter;
use lictor_base::model::principal::Principal;
use lictor_base::tls::AgentTls;
use lictor_cluster::leader::ClusterTag;
use lictor_cluster::raft::RaftNode;
use lictor_cluster::rpc::{
    self, Dialer, RPC_CONNECTION_METRICS, RpcClient, RpcClientOptions, RpcServerOptions, TcpDialer,
};
use lictor_config::Config;
use lictor_state::cluster::{PeerChange, Proposer as _, RpcHandler, RpcTransport};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::server::ServerFault;
use crate::server::catalog_access::{CatalogAccess, CatalogKeeper, RemoteCatalog};
use crate::server::cluster::acl_replication::AclReplicator;
use crate::server::cluster::answers::Answers;
use crate::server::cluster::bootstrap::Bootstrap;
use crate::server::cluster::connections::{BrokenConnections, DisconnectCallback};
use crate::server::cluster::datacenters::KnownDatacenters;
use crate::server::cluster::join::Joining;
use crate::server::cluster::members::{Members, PoolKind};
use crate::server::cluster::servers::ClusterFormation;
use crate::server::cluster::sockets::ClusterSockets;
use crate::server::dns::Dns;
use crate::server::open_files::OpenFiles;
use crate::server::program::ProgramRequest;
use crate::server::relay::RelayedRequests;
use crate::server::settings::{self, Identity};
use crate::server::start::spawn_restarting;

/// The way to other servers, before there is a consensus that uses it.
pub(in crate::server) struct ServerCalls {
    /// Where other servers reach this one; port 0 where nothing listens.
    pub(in crate::server) own: SocketAddr,
    pub(in crate::server) transport: Arc<dyn RpcTransport>,
    relayed: Arc<RelayedRequests>,
    /// What its connections are encrypted with.
    pub(in crate::server) tls: AgentTls,
    lost: DisconnectCallback,
    broken: BrokenConnections,
}

impl ServerCalls {
    /// Calls of the server that others reach on these sockets at this address.
    pub(in crate::server) fn new(
        config: &Config,
        address: IpAddr,
        sockets: &ClusterSockets,
        tls: AgentTls,
    ) -> Self {
        let ports = (sockets.rpc_port(), sockets.pool_port());
        Self::over(
            TcpDialer { tls: tls.clone(), bind_addr: Some(config.bind_addr) },
            address,
            ports,
            tls,
        )
    }

    /// The same over any streams, for an agent that listens on these ports for RPC and gossip.
    pub(in crate::server) fn over(
        dial: impl Dialer,
        address: IpAddr,
        (port, pool_port): (Option<u16>, Option<u16>),
        tls: AgentTls,
    ) -> Self {
        let (lost, broken) = connections::broken();
        // Whoever loses the connection looks for this agent by this address: at a client agent, that of the pool.
        let known_by = port.or(pool_port).map(|port| SocketAddr::new(address, port));
        let options = RpcClientOptions { local_addr: known_by, on_disconnect: lost.clone() };
        let own = SocketAddr::new(address, port.unwrap_or(0));
        Self {
            own,
            transport: Arc::new(RpcClient::with_dialer(dial, options)),
            tls,
            relayed: Arc::default(),
            lost,
            broken,
        }
    }

    /// What answers the calls of other agents, and what bounds their connections.
    pub(in crate::server) fn answering(
        &self,
        Own { config, catalog, dns, .. }: Own<'_>,
        raft: &RaftNode,
        files: &OpenFiles,
        stop: &CancellationToken,
    ) -> (Arc<dyn RpcHandler>, RpcServerOptions) {
        let per_client_max = config.limits.rpc_max_conns_per_client;
        let clients =
            ConnectionLimiter::new(RPC_CONNECTION_METRICS, files.rpc_connections, per_client_max);
        self.relayed.close_while(raft.subscribe_shedding());
        let options = RpcServerOptions {
            limiter: Arc::new(clients),
            on_disconnect: self.lost.clone(),
            http: Some(self.relayed.clone()),
        };
        (Arc::new(Answers::new(raft, catalog, dns, stop)), options)
    }
}

/// What others are told of this agent, and what it works with.
#[derive(Clone, Copy)]
pub(in crate::server) struct Own<'a> {
    pub(in crate::server) config: &'a Config,
    pub(in crate::server) identity: &'a Identity,
    pub(in crate::server) catalog: &'a CatalogAccess,
    pub(in crate::server) dns: &'a Dns,
}

/// What runs for this agent's place among others, until it stops.
pub(in crate::server) struct ClusterService {
    pub(in crate::server) members: Members,
    /// The servers of all datacenters; nothing at an agent that is none.
    pub(in crate::server) servers: Option<Members>,
    /// Answers what agents that are no servers pass on, once the API is open.
    pub(in crate::server) relayed: Arc<RelayedRequests>,
    pub(in crate::server) role: ClusterRole,
    keeper: CatalogKeeper,
    tasks: JoinSet<()>,
    stop: CancellationToken,
    /// Ends the pools, after all else.
    pools: CancellationToken,
}

/// What keeps this agent with one cluster. Clones share their state.
#[derive(Clone)]
pub(crate) enum ClusterRole {
    Server(Arc<Bootstrap>),
    Client(RemoteCatalog),
}

impl ClusterRole {
    /// A message for the operator while this agent waits for a cluster that may return.
    pub(crate) fn notice(&self) -> Option<String> {
        match self {
            Self::Server(bootstrap) => bootstrap.notice(),
            Self::Client(remote) => remote.notice(),
        }
    }

    /// See [`Bootstrap::start_over`].
    pub(crate) async fn start_over(&self) -> Result<(), String> {
        match self {
            Self::Server(bootstrap) => bootstrap.start_over().await,
            Self::Client(_) => {
                Err("this is a client agent: run the command on a new server".to_owned())
            }
        }
    }
}

impl ClusterService {
    /// Starts the pool, answers other agents, and joins them.
    pub(in crate::server) async fn start(
        own: Own<'_>,
        sockets: ClusterSockets,
        calls: ServerCalls,
        files: &OpenFiles,
        requests: &mpsc::Sender<ProgramRequest>,
        seed: u64,
    ) -> Result<Self, ServerFault> {
        let Own { config, identity, catalog, .. } = own;
        let keeper = &catalog.keeper;
        let (stop, pools) = (CancellationToken::new(), CancellationToken::new());
        let mut tasks = JoinSet::new();
        let mut member =
            settings::member(config, identity, &sockets, keeper.raft().map(RaftNode::id));
        let server = settings::server_member(config, identity, &sockets, &member);
        let tag = keeper.cluster_tag().value().filter(|_| sockets.pool.is_some());
        Arc::make_mut(&mut member.tags).extend(tag.map(|tag| (ClusterTag::KEY.to_owned(), tag)));
        if let (Some(listener), Some(raft)) = (sockets.rpc, keeper.raft()) {
            let (answers, options) = calls.answering(own, raft, files, &stop);
            tasks.spawn(rpc::serve(listener, calls.tls, answers, options, stop.clone()));
        }
        let members = Members::start(PoolKind::Lan, config, member, sockets.pool, seed, &pools)?;
        let joining = Joining::new(&config.join, &members, requests, config.bootstrap);
        joining.first().await.map_err(ServerFault::Join)?;
        spawn_restarting("joining", &stop, &mut tasks, move |stop| joining.clone().run(stop));
        let role = spawn_role(own, &members, &stop, &mut tasks);
        spawn_primary_acls(config, catalog, &stop, &mut tasks);
        if let Some(fault) = &sockets.without_wan {
            let reason = fault.source().map(ToString::to_string);
            tracing::warn!(reason, "{fault}: this server cannot be joined to them");
        }
        let servers = match (server, &catalog.datacenters) {
            (Some(server), Some(datacenters)) => {
                let pool = sockets.wan;
                let servers = Members::start(PoolKind::Wan, config, server, pool, !seed, &pools)?;
                spawn_datacenters(config, &members, &servers, datacenters, &stop, &mut tasks);
                Some(servers)
            }
            _ => None,
        };
        let broken = Arc::new(calls.broken);
        let (known, watched) = (members.clone(), keeper.clone());
        spawn_restarting("broken connections", &stop, &mut tasks, move |stop| {
            connections::watch(Arc::clone(&broken), known.clone(), watched.clone(), stop)
        });
        let (relayed, keeper) = (calls.relayed, keeper.clone());
        Ok(Self { members, servers, relayed, role, keeper, tasks, stop, pools })
    }

    /// Hands the leadership to another server, so that nobody has to notice that this one is gone. One that leaves is also
    /// removed from the cluster. Any agent that leaves says so in the pool.
    pub(in crate::server) async fn withdraw(&self, is_leave: bool) {
        if let Some(raft) = self.keeper.raft() {
            withdraw_server(raft, is_leave).await;
        }
        if is_leave {
            let servers = async {
                if let Some(servers) = &self.servers {
                    servers.leave().await;
                }
            };
            tokio::join!(self.members.leave(), servers);
        }
    }

    /// Ends the calls of other agents, which still count on this one.
    pub(in crate::server) async fn stop_calls(&mut self) {
        self.stop.cancel();
        while self.tasks.join_next().await.is_some() {}
    }

    pub(in crate::server) async fn stop_pools(self) {
        self.pools.cancel();
        self.members.stopped().await;
        if let Some(servers) = &self.servers {
            servers.stopped().await;
        }
    }
}

/// Starts the tasks with which a server forms its cluster, or a client agent follows it.
fn spawn_role(
    Own { config, identity, catalog, .. }: Own<'_>,
    members: &Members,
    stop: &CancellationToken,
    tasks: &mut JoinSet<()>,
) -> ClusterRole {
    let raft = match &catalog.keeper {
        CatalogKeeper::Consensus(raft) => raft,
        CatalogKeeper::Servers(remote) => {
            remote.follow_servers(members, stop, tasks);
            return ClusterRole::Client(remote.clone());
        }
    };
    let bootstrap = Arc::new(Bootstrap::new(config, members, raft));
    let role = ClusterRole::Server(Arc::clone(&bootstrap));
    spawn_restarting("bootstrap", stop, tasks, move |stop| Arc::clone(&bootstrap).run(stop));
    let servers = Arc::new(ClusterFormation::new(config, identity, members, raft, &catalog.reader));
    spawn_restarting("servers", stop, tasks, move |stop| Arc::clone(&servers).run(stop));
    let (raft, known) = (raft.clone(), members.clone());
    spawn_restarting("addresses of servers", stop, tasks, move |stop| {
        servers::locate(raft.clone(), known.clone(), stop)
    });
    role
}

/// In a secondary datacenter, starts following the primary's tokens, policies and roles.
fn spawn_primary_acls(
    config: &Config,
    catalog: &CatalogAccess,
    stop: &CancellationToken,
    tasks: &mut JoinSet<()>,
) {
    if let Some(primary) = catalog.primary.clone() {
        let run = move |stop| primary.clone().run(stop);
        spawn_restarting("tokens of the primary datacenter", stop, tasks, run);
    }
    if let Some(replicator) = AclReplicator::new(config, catalog) {
        spawn_restarting("ACL replication", stop, tasks, move |stop| replicator.clone().run(stop));
    }
}

/// Starts what finds other datacenters, and keeps up with their servers.
fn spawn_datacenters(
    config: &Config,
    members: &Members,
    servers: &Members,
    datacenters: &KnownDatacenters,
    stop: &CancellationToken,
    tasks: &mut JoinSet<()>,
) {
    let joining = Joining::wan(&config.join_wan, servers);
    spawn_restarting("joining datacenters", stop, tasks, move |stop| joining.clone().run(stop));
    let (agents, known) = (members.clone(), servers.clone());
    spawn_restarting("servers of this datacenter", stop, tasks, move |stop| {
        join::join_own(agents.clone(), known.clone(), stop)
    });
    let (datacenters, known) = (datacenters.clone(), servers.clone());
    spawn_restarting("datacenters", stop, tasks, move |stop| {
        datacenters.clone().follow(known.clone(), stop)
    });
}

async fn withdraw_server(raft: &RaftNode, is_leave: bool) {
    let cluster = raft.cluster_status();
    let is_voter = |id: u64| cluster.peers.iter().any(|peer| peer.id == id && peer.is_voter);
    let others = cluster.peers.iter().filter(|peer| peer.id != raft.id() && peer.is_voter);
    if others.count() == 0 {
        return;
    }
    if cluster.is_leader && is_voter(raft.id()) {
        let handed = raft.change_peers(&Principal::Agent, PeerChange::Lead(None)).await;
        if let Err(fault) = handed {
            tracing::warn!(error = %fault, "no other server took over the leadership yet");
        }
    }
    if is_leave {
        let remove = PeerChange::Remove(raft.id());
        if let Err(fault) = raft.change_peers(&Principal::Agent, remove).await {
            tracing::warn!(error = %fault, "the cluster still counts this server");
        }
    }
}
