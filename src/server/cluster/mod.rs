//! Connects this agent to its cluster: runs the gossip pools, the RPC server and the management of
//! Raft peers.
//!
//! ```text
//!   seeds ── join ──► gossip pool ──► members ──► leader: node health in the catalog
//!                          ▲             ├──────► Raft peers: bootstrap, add, promote, remove
//!   broken connections ────┘             └──────► API, metrics
//! ```
//! A single-server cluster also works without a gossip pool: if another process has the port, the
//! server logs that and continues.

pub(crate) mod coordinates;

pub(crate) mod pool;
pub(crate) mod pool_kind;

pub(crate) mod datacenters;

pub(crate) mod sockets;

pub(crate) mod bootstrap;

pub(crate) mod unavailability;

pub(crate) mod contacts;

mod join;
mod join_error;

mod seeds;

pub(crate) mod discovery;

mod peer_addresses;

mod disconnects;

mod copied_server;

mod name_claim;

mod old_peers;

mod rpc_handler;

mod rpc_limit;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use lictor_base::accept::ConnectionLimiter;
use lictor_base::model::cluster::member::ClusterTag;
use lictor_base::model::principal::Principal;
use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::model::report::condition::Condition;
use lictor_base::supervise::{TaskGroup, in_current_sim_process};
use lictor_cluster::raft::RaftNode;
use lictor_cluster::rpc::{self, RpcClient, RpcClientOptions, RpcServerOptions, TcpDialer};
use lictor_config::Config;
use lictor_state::cluster::{PeerChange, Proposer as _, RpcHandler, RpcTransport};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::ServerError;
use crate::api_backend::MainLoopRequest;
use crate::catalog_access::{CatalogAccess, CatalogBackend, RemoteCatalog};
use crate::cluster::bootstrap::BootstrapCoordinator;
use crate::cluster::contacts::AgentContacts;
use crate::cluster::datacenters::DatacenterRouter;
use crate::cluster::disconnects::{DisconnectCallback, DisconnectReceiver};
use crate::cluster::join::PoolJoiner;
use crate::cluster::old_peers::{OldCallers, refuse_old_cluster};
use crate::cluster::pool::PoolHandle;
use crate::cluster::pool_kind::PoolKind;
use crate::cluster::rpc_handler::ServerRpcHandler;
use crate::cluster::sockets::{ClusterSockets, SocketRebinder};
use crate::diverged_state::DivergenceHandler;
use crate::dns::DnsServer;
use crate::enrolment::CertificateIssuer;
use crate::external::ExternalAccess;
use crate::leader::liveness::LivenessMonitor;
use crate::process::open_files::OpenFileBudget;
use crate::relay::RelayHandler;
use crate::start::settings::{self, AgentIdentity};
use crate::tokens::refuse_denying_cluster;

/// This agent's RPC client, its own RPC address and its dialer. They are needed to
/// create the Raft node, so they exist before the rest of the cluster service.
pub(crate) struct RpcEndpoint {
    /// The address at which other servers reach this one. The port is 0 if there is no RPC
    /// listener.
    pub(crate) local_addr: SocketAddr,
    pub(crate) transport: Arc<dyn RpcTransport>,
    /// The implementation of `transport`.
    client: Arc<RpcClient>,
    relay_handler: Arc<RelayHandler>,
    pub(crate) dialer: TcpDialer,
    on_disconnect: DisconnectCallback,
    disconnects: DisconnectReceiver,
    pub(crate) contacts: AgentContacts,
}

impl RpcEndpoint {
    /// Creates an endpoint that advertises `address` with the ports of `sockets`.
    pub(crate) fn new(dialer: TcpDialer, address: IpAddr, sockets: &ClusterSockets) -> Self {
        let port = sockets.rpc_port();
        let pool_port = sockets.lan_port();
        let (on_disconnect, disconnects) = disconnects::disconnect_channel();
        // This agent sends this address to its RPC peers, so that they know which agent to probe if
        // the connection breaks. A client agent has no RPC port and sends its gossip port instead.
        let advertised_addr = port.or(pool_port).map(|port| SocketAddr::new(address, port));
        let options =
            RpcClientOptions { local_addr: advertised_addr, on_disconnect: on_disconnect.clone() };
        let client = Arc::new(RpcClient::with_dialer(dialer.clone(), options));
        Self {
            local_addr: SocketAddr::new(address, port.unwrap_or(0)),
            transport: client.clone(),
            client,
            dialer,
            relay_handler: Arc::default(),
            on_disconnect,
            disconnects,
            contacts: AgentContacts::default(),
        }
    }

    /// Builds the handler and the options for the RPC server.
    fn build_rpc_server_handler(
        &self,
        ClusterContext { config, catalog, dns, .. }: ClusterContext<'_>,
        raft: &RaftNode,
        external: &Arc<ExternalAccess>,
        old_callers: OldCallers,
        limiter: Arc<ConnectionLimiter>,
        stop: &CancellationToken,
    ) -> (Arc<dyn RpcHandler>, RpcServerOptions) {
        self.relay_handler.set_disk_unavailable_signal(raft.subscribe_should_redirect_clients());
        let options = RpcServerOptions {
            limiter,
            on_disconnect: self.on_disconnect.clone(),
            http: Some(self.relay_handler.clone()),
            enrolment: None,
            handshake_timeout: config.settings.rpc_handshake_timeout,
        };
        (
            Arc::new(ServerRpcHandler::new(
                raft,
                catalog,
                dns,
                self.contacts.clone(),
                external,
                old_callers,
                stop,
            )),
            options,
        )
    }
}

/// The agent's configuration, identity and components, as needed to start the cluster tasks.
#[derive(Clone, Copy)]
pub(crate) struct ClusterContext<'a> {
    pub(crate) config: &'a Config,
    pub(crate) identity: &'a AgentIdentity,
    pub(crate) catalog: &'a CatalogAccess,
    pub(crate) dns: &'a DnsServer,
}

/// The gossip pools, RPC server and background tasks that make this agent a cluster member.
pub(crate) struct ClusterService {
    pub(crate) lan_pool: PoolHandle,
    /// The gossip pool of the servers in all datacenters. `None` on a client agent.
    pub(crate) wan_pool: Option<PoolHandle>,
    /// Serves the HTTP requests that client agents forward to this server. It accepts none until
    /// the HTTP API has started.
    pub(crate) relay_handler: Arc<RelayHandler>,
    pub(crate) role: ClusterRole,
    /// It runs only on the leader.
    pub(crate) liveness: Arc<LivenessMonitor>,
    pub(crate) external: Arc<ExternalAccess>,
    /// The permits for which RPC and HTTP connections compete.
    pub(crate) shared_connections: Arc<Semaphore>,
    pub(crate) rpc_client: Arc<RpcClient>,
    pub(crate) sockets: SocketRebinder,
    rpc_limiter: Option<Arc<ConnectionLimiter>>,
    backend: CatalogBackend,
    tasks: JoinSet<()>,
    stop: CancellationToken,
    /// Stops the gossip pools, which shut down after all other tasks.
    stop_gossip: CancellationToken,
}

/// Tracks which cluster this agent belongs to. A server and a client agent each have their own
/// variant. Clones share the same state.
#[derive(Clone)]
pub(crate) enum ClusterRole {
    Server(Arc<BootstrapCoordinator>),
    Client(RemoteCatalog),
}

impl ClusterRole {
    /// Returns a problem while this agent waits for the servers of an earlier cluster or for a
    /// restore, if the pool has servers of two clusters, or if Raft has a storage error.
    pub(crate) fn problem(&self) -> Option<AgentProblem> {
        match self {
            Self::Server(bootstrap) => bootstrap.problem(),
            Self::Client(remote) => remote.foreign_servers_problem().or_else(|| {
                let next_step = "restore a snapshot, or give this agent new tokens";
                let cause = remote.cache.restore_wait_warning()?;
                Some(
                    AgentProblem::warning("cluster", cause, next_step)
                        .caused_by(Condition::OtherCluster),
                )
            }),
        }
    }

    /// Waits until a server's disk is impaired, or a client agent's call has failed.
    pub(crate) async fn wait_for_failure(&self) {
        match self {
            Self::Server(bootstrap) => bootstrap.raft.wait_for_impaired_disk().await,
            Self::Client(remote) => remote.route.wait_for_failed_call().await,
        }
    }

    /// Returns the connection to the servers, if this is a client agent.
    pub(crate) fn remote_catalog(&self) -> Option<&RemoteCatalog> {
        match self {
            Self::Server(_) => None,
            Self::Client(remote) => Some(remote),
        }
    }

    /// Stops waiting for the servers of an earlier cluster, which gives up that cluster's data.
    /// Fails on a client agent.
    pub(crate) async fn abandon_earlier_cluster(&self) -> Result<(), String> {
        match self {
            Self::Server(bootstrap) => bootstrap.abandon_earlier_cluster().await,
            Self::Client(_) => {
                Err("this is a client agent: run the command on a new server".to_owned())
            }
        }
    }
}

impl ClusterService {
    /// Starts the RPC server and the gossip pools, and joins the configured agents.
    pub(crate) async fn start(
        context: ClusterContext<'_>,
        sockets: ClusterSockets,
        endpoint: RpcEndpoint,
        files: &OpenFileBudget,
        requests: &mpsc::Sender<MainLoopRequest>,
        seed: u64,
    ) -> Result<Self, ServerError> {
        let ClusterContext { config, identity, catalog, .. } = context;
        let backend = &catalog.backend;
        let stop = CancellationToken::new();
        let stop_gossip = CancellationToken::new();
        let mut tasks = JoinSet::new();
        if identity.lost_address.is_some() {
            endpoint.client.set_local_ip(None);
        }
        let mut member = settings::build_lan_member(
            config,
            identity,
            &sockets,
            catalog.tokens.settings(),
            backend.raft().map(RaftNode::id),
        );
        let server = settings::build_wan_member(config, identity, &sockets, &member);
        let tag = if sockets.lan.is_some() { backend.cluster_tag().to_tag_value() } else { None };
        Arc::make_mut(&mut member.tags).set(ClusterTag::KEY, tag);
        let lan_pool =
            PoolHandle::start(PoolKind::Lan, config, member, sockets.lan, seed, &stop_gossip)?;
        let liveness = LivenessMonitor::new(context, &lan_pool, &endpoint, files);
        let external = ExternalAccess::new(context, &endpoint, files.checks);
        let old_callers = OldCallers { lan_pool: lan_pool.clone(), wan_pool: Arc::default() };
        let mut rpc_limiter = None;
        let shared_connections = Arc::new(Semaphore::new(files.shared_connections));
        if let (Some(listener), Some(raft)) = (sockets.rpc, backend.raft()) {
            let limiter = rpc_limit::start(
                context,
                files,
                &shared_connections,
                &mut TaskGroup(&mut tasks, &stop),
            );
            let (handler, mut options) = endpoint.build_rpc_server_handler(
                context,
                raft,
                &external,
                old_callers.clone(),
                limiter,
                &stop,
            );
            rpc_limiter = Some(Arc::clone(&options.limiter));
            options.enrolment = CertificateIssuer::new(context, &lan_pool).map(|it| it as _);
            let serving = rpc::serve(listener, endpoint.dialer.tls, handler, options, stop.clone());
            tasks.spawn(in_current_sim_process(serving));
        }
        let group = &mut TaskGroup(&mut tasks, &stop);
        if let Some(data_dir) = config.data_dir.clone()
            && backend.cluster_tag() == ClusterTag::Empty
            && !config.bootstrap
            && !config.acl.is_explicit()
        {
            let pool = lan_pool.clone();
            let requests = requests.clone();
            group.spawn("ACLs of the cluster", || refuse_denying_cluster(pool, data_dir, requests));
        }
        let pool = lan_pool.clone();
        let main_loop = requests.clone();
        let own_peers = backend.raft().map_or_default(|_| catalog.proposer.cluster_status().peers);
        group.spawn("release of the cluster", || refuse_old_cluster(pool, own_peers, main_loop));
        if let Some(raft) = backend.raft().cloned() {
            let handler = DivergenceHandler::new(context, &raft);
            let main_loop = requests.clone();
            group.spawn("diverged state", || handler.run(main_loop));
            let pool = lan_pool.clone();
            let requests = requests.clone();
            group.spawn("copied server", || {
                copied_server::refuse_copied_server(raft, pool, requests)
            });
        }
        let pool = lan_pool.clone();
        let has_old_server = catalog.has_old_server.clone();
        group.spawn("old servers", || old_peers::track_old_servers(pool, has_old_server));
        let name_status = lan_pool.watch_name_status();
        let claim = catalog.name_claim.clone();
        let problems = catalog.problems.clone();
        group
            .spawn("name conflicts", || name_claim::track_name_claim(name_status, claim, problems));
        let joiner = PoolJoiner::new(&config.join, &lan_pool, requests, config.bootstrap);
        joiner.join_at_startup(config.enrolment.is_enrolled).await.map_err(ServerError::Join)?;
        group.spawn("joining", || joiner.run());
        let role = spawn_server_or_client_tasks(context, &lan_pool, group);
        if let Some(primary) = catalog.primary_cache.clone() {
            let run = move |stop| primary.clone().run(stop);
            group.spawn_with_cleanup("tokens of the primary datacenter", run);
        }
        let servers = match (server, &catalog.datacenters) {
            (Some(server), Some(datacenters)) => {
                let pool = sockets.wan;
                let servers =
                    PoolHandle::start(PoolKind::Wan, config, server, pool, !seed, &stop_gossip)?;
                spawn_wan_tasks(context, &lan_pool, &servers, datacenters, group);
                old_callers.wan_pool.get_or_init(|| servers.clone());
                Some(servers)
            }
            _ => None,
        };
        let disconnects = Arc::new(endpoint.disconnects);
        let pool_handle = lan_pool.clone();
        let watched = backend.clone();
        group.spawn("broken connections", || {
            disconnects::probe_on_disconnect(disconnects, pool_handle, watched)
        });
        let relay_handler = endpoint.relay_handler;
        let backend = backend.clone();
        Ok(Self {
            lan_pool,
            wan_pool: servers,
            relay_handler,
            role,
            external,
            liveness,
            shared_connections,
            rpc_client: endpoint.client,
            sockets: sockets.rebinder,
            rpc_limiter,
            backend,
            tasks,
            stop,
            stop_gossip,
        })
    }

    pub(crate) fn reload(&self, config: &Config) {
        self.external.reload(config);
        if let Some((limiter, raft)) = self.rpc_limiter.as_ref().zip(self.backend.raft()) {
            limiter.set_per_client_max(config.limits.rpc_max_conns_per_client);
            raft.set_multiplier_min(config.raft_multiplier);
        }
    }

    /// Transfers leadership before shutdown, so that the other servers need not wait for an
    /// election timeout. If `is_leave` is set, also leaves the Raft configuration and the gossip
    /// pools.
    pub(crate) async fn step_down(&self, is_leave: bool) {
        if let Some(raft) = self.backend.raft() {
            // The removal of a shared Raft ID would take the other server's vote.
            let is_own_id = !copied_server::may_share_raft_id(&self.lan_pool);
            step_down_from_raft(raft, is_leave && is_own_id).await;
        }
        if is_leave {
            let servers = async {
                if let Some(servers) = &self.wan_pool {
                    servers.leave().await;
                }
            };
            tokio::join!(self.lan_pool.leave(), servers);
        }
    }

    /// Stops the RPC server and the background tasks, and waits for them to exit.
    pub(crate) async fn stop_rpc(&mut self) {
        self.stop.cancel();
        while self.tasks.join_next().await.is_some() {}
    }

    pub(crate) async fn stop_gossip_pools(self) {
        self.stop_gossip.cancel();
        self.lan_pool.wait_until_stopped().await;
        if let Some(servers) = &self.wan_pool {
            servers.wait_until_stopped().await;
        }
    }
}

/// Spawns the bootstrap and address tasks on a server, or the catalog cache tasks on a client
/// agent.
fn spawn_server_or_client_tasks(
    ClusterContext { config, catalog, dns, .. }: ClusterContext<'_>,
    lan_pool: &PoolHandle,
    tasks: &mut TaskGroup<'_>,
) -> ClusterRole {
    let raft = match &catalog.backend {
        CatalogBackend::Raft(raft) => raft,
        CatalogBackend::Remote(remote) => {
            remote.spawn_tasks(lan_pool, tasks);
            return ClusterRole::Client(remote.clone());
        }
    };
    let responder = Arc::clone(&dns.handler.responder);
    let bootstrap = Arc::new(BootstrapCoordinator::new(config, lan_pool, raft, responder));
    let role = ClusterRole::Server(Arc::clone(&bootstrap));
    tasks.spawn("bootstrap", || bootstrap.run());
    let raft = raft.clone();
    let reader = catalog.reader.clone();
    let pool_handle = lan_pool.clone();
    tasks.spawn("addresses of servers", || {
        peer_addresses::sync_peer_addresses(raft, reader, pool_handle)
    });
    role
}

/// Spawns the tasks that join the WAN pool and track the servers of other datacenters.
fn spawn_wan_tasks(
    ClusterContext { config, catalog, .. }: ClusterContext<'_>,
    lan_pool: &PoolHandle,
    servers: &PoolHandle,
    datacenters: &DatacenterRouter,
    tasks: &mut TaskGroup<'_>,
) {
    let joiner = PoolJoiner::new_wan(&config.join_wan, servers);
    tasks.spawn("joining datacenters", || joiner.run());
    let agents = lan_pool.clone();
    let pool_handle = servers.clone();
    tasks.spawn("servers of this datacenter", || {
        join::join_local_servers_to_wan(agents, pool_handle)
    });
    let datacenters = datacenters.clone();
    let pool_handle = servers.clone();
    let problems = catalog.problems.clone();
    tasks.spawn("datacenters", || datacenters.watch_wan_pool(pool_handle, problems));
}

async fn step_down_from_raft(raft: &RaftNode, is_leave: bool) {
    let cluster = raft.cluster_status();
    let is_voter = |id: u64| cluster.peers.iter().any(|peer| peer.id == id && peer.is_voter);
    let others = cluster.peers.iter().filter(|peer| peer.id != raft.id() && peer.is_voter);
    if others.count() == 0 {
        return;
    }
    if cluster.is_leader && is_voter(raft.id()) {
        match raft.change_raft_peers(&Principal::Agent, PeerChange::Lead(None)).await {
            // Followers forward writes to this server until they learn of the election. If their
            // connections closed first, they could not know that those writes are safe to retry.
            Ok(()) => tokio::time::sleep(cluster.heartbeat_interval).await,
            Err(error) => {
                tracing::warn!(error = %error, "cannot transfer leadership before shutdown");
            }
        }
    }
    if is_leave {
        let remove = PeerChange::Remove(raft.id());
        if let Err(error) = raft.change_raft_peers(&Principal::Agent, remove).await {
            tracing::warn!(error = %error, "cannot remove this server from the Raft configuration");
        }
    }
}
