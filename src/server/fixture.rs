//! Runs an agent on a simulated host, with cluster communication and DNS but without the HTTP API
//! or health checks.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use lictor_base::model::lock::lock;
use lictor_base::model::member::Member;
use lictor_base::supervise::in_current_sim_process;
use lictor_base::tls::AgentTls;
use lictor_cluster::raft::RaftNode;
use lictor_cluster::raft::fixture::{SimDisk, start_on_sim_disk};
use lictor_cluster::remote::{CatalogCache, ServerRoute};
use lictor_cluster::rpc::serve_streams;
use lictor_config::Config;
pub(crate) use lictor_dns::responder::primary::sign_request;
use lictor_dns::responder::query::QueryOptions;
use lictor_dns::responder::{self, DnsTransport, IncomingQuery, QueryDisposition};
use lictor_state::cluster::Proposer;
use lictor_state::publish::{self, ViewReader};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::server::api_backend::MainLoopRequest;
use crate::server::catalog_access::{CatalogAccess, CatalogBackend, RemoteCatalog};
use crate::server::cluster::pool::PoolHandle;
use crate::server::cluster::sockets::ClusterSockets;
use crate::server::cluster::{ClusterContext, ClusterRole, ClusterService, RpcEndpoint};
use crate::server::dns::{DnsServer, DnsSockets};
use crate::server::open_files::OpenFileBudget;
use crate::server::settings::{self, AgentIdentity};
use crate::server::start::spawn_catalog_tasks;
use crate::server::{ServerError, identity};
use crate::sim::SimHost;

pub(crate) struct FixtureOptions {
    pub(crate) config: Config,
    pub(crate) host: SimHost,
    /// The server's simulated disk. `None` for a client agent.
    pub(crate) disk: Option<SimDisk>,
    pub(crate) seed: u64,
}

/// A running simulated agent. Clones refer to the same agent.
#[derive(Clone)]
pub(crate) struct FixtureAgent {
    shared: Arc<FixtureAgentInner>,
}

struct FixtureAgentInner {
    catalog: CatalogAccess,
    dns: DnsServer,
    members: PoolHandle,
    role: ClusterRole,
    cluster: Mutex<Option<ClusterService>>,
    /// Keeps the main loop's request channel open. The fixture never handles the requests.
    _requests: Mutex<mpsc::Receiver<MainLoopRequest>>,
    tasks: Mutex<JoinSet<()>>,
    stop: CancellationToken,
}

/// Starts a simulated agent, mirroring `start_components`.
pub(crate) async fn start(fixture_options: FixtureOptions) -> Result<FixtureAgent, ServerError> {
    let FixtureOptions { config, host, disk, seed } = fixture_options;
    let mut rng = fastrand::Rng::with_seed(seed);
    let identity = AgentIdentity {
        node: identity::resolve_node_name(config.node_name.as_ref())?,
        id: config.node_id.clone().unwrap_or_default(),
        is_id_new: false,
        advertised: host.ip,
        dns: Vec::new(),
    };
    let files = OpenFileBudget::from_limit(OPEN_FILES);
    let pool = config.ports.serf_lan.map(|port| host.bind_gossip_sockets(port));
    let sockets = ClusterSockets { lan: pool, ..ClusterSockets::default() };
    let rpc_port = config.ports.server.filter(|_| config.server);
    let listener = rpc_port.map(|port| host.listen(port));
    let ports = (rpc_port, sockets.lan_port());
    let rpc = RpcEndpoint::with_dialer(host.clone(), host.ip, ports, AgentTls::default());
    let (stop, mut tasks) = (CancellationToken::new(), JoinSet::new());
    let catalog = match &disk {
        Some(disk) => {
            let (publisher, reader) = publish::view_channel();
            let options = settings::build_raft_options(&config, &identity, None, &rpc);
            let raft = start_on_sim_disk(disk, options, publisher).await?;
            CatalogAccess::for_server(&config, &rpc, (raft, reader), &stop)
        }
        None => {
            let cache = config.data_dir.as_ref().map(|dir| dir.join("held"));
            CatalogAccess::for_client_agent(&config, &identity, (cache, None), &rpc, rng.u64(..))
        }
    };
    let tokens = catalog.build_token_resolver(&config, &identity.node);
    let no_sockets = DnsSockets::default();
    let (node, dns_catalog) = (&identity.node, catalog.dns_catalog());
    let dns =
        DnsServer::start(no_sockets, &config, node, dns_catalog, &tokens, &files, &mut rng).await?;
    let context =
        ClusterContext { config: &config, identity: &identity, catalog: &catalog, dns: &dns };
    if let (Some(listener), Some(raft)) = (listener, catalog.backend.raft()) {
        let (handler, options) = rpc.build_rpc_server_handler(context, raft, &files, &stop);
        tasks.spawn(in_current_sim_process(serve_streams(
            listener,
            handler,
            options,
            stop.clone(),
        )));
    }
    let (sender, requests) = mpsc::channel(1);
    let cluster =
        ClusterService::start(context, sockets, rpc, &files, &sender, rng.u64(..)).await?;
    let members = cluster.lan_pool.clone();
    spawn_catalog_tasks(&config, node, &catalog, &members, &dns.responder, &stop, &mut tasks);
    let shared = FixtureAgentInner {
        catalog,
        dns,
        members,
        role: cluster.role.clone(),
        cluster: Mutex::new(Some(cluster)),
        _requests: Mutex::new(requests),
        tasks: Mutex::new(tasks),
        stop,
    };
    Ok(FixtureAgent { shared: Arc::new(shared) })
}

impl FixtureAgent {
    pub(crate) fn reader(&self) -> ViewReader {
        self.shared.catalog.reader.clone()
    }

    pub(crate) fn proposer(&self) -> Arc<dyn Proposer> {
        Arc::clone(&self.shared.catalog.proposer)
    }

    /// Returns the members of the LAN pool, with this agent first.
    pub(crate) fn members(&self) -> Arc<Vec<Member>> {
        self.shared.members.members()
    }

    pub(crate) fn role(&self) -> &ClusterRole {
        &self.shared.role
    }

    /// Returns the Raft node, or `None` on a client agent.
    pub(crate) fn raft(&self) -> Option<&RaftNode> {
        self.shared.catalog.backend.raft()
    }

    /// Returns a client agent's catalog cache and server route, or `None` on a server.
    pub(crate) fn remote_catalog(&self) -> Option<(&CatalogCache, &ServerRoute)> {
        match &self.shared.catalog.backend {
            CatalogBackend::Raft(_) => None,
            CatalogBackend::Remote(RemoteCatalog { cache, route, .. }) => Some((cache, route)),
        }
    }

    /// Sends a DNS query to this agent and returns the encoded response.
    pub(crate) async fn query_dns(&self, name: &str, qtype: &str) -> Option<Vec<u8>> {
        self.exchange_dns(responder::build_query(name, qtype, &QueryOptions::default(), 1).unwrap())
            .await
    }

    /// Sends a raw DNS message to this agent and returns the first response message.
    pub(crate) async fn exchange_dns(&self, bytes: Vec<u8>) -> Option<Vec<u8>> {
        let (source, transport) = (SocketAddr::from(([127, 0, 0, 1], 5_353)), DnsTransport::Tcp);
        let responder = &self.shared.dns.responder;
        let incoming = IncomingQuery { bytes: &bytes, transport, source };
        let (disposition, reply) = {
            let (mut worker, mut reply) = (responder.new_worker(), Vec::new());
            (responder.respond(&responder.snapshot(), &incoming, &mut worker, &mut reply), reply)
        };
        match disposition {
            QueryDisposition::Reply(_) => Some(reply),
            QueryDisposition::Fetch(pending) => {
                Arc::clone(responder).resolve_pending_query(pending, bytes, transport, source).await
            }
            QueryDisposition::ForPrimary => {
                responder.start_signed_or_transfer_request(&incoming)?.await.next()
            }
            QueryDisposition::Ignore => None,
        }
    }

    /// Shuts down gracefully, without notifying the other members.
    pub(crate) async fn stop(&self) {
        let cluster = lock(&self.shared.cluster).take();
        let Some(mut cluster) = cluster else { return };
        self.shared.stop.cancel();
        cluster.stop_rpc().await;
        let mut tasks = std::mem::take(&mut *lock(&self.shared.tasks));
        while tasks.join_next().await.is_some() {}
        self.shared.catalog.backend.shutdown().await;
        cluster.stop_gossip_pools().await;
    }
}

/// The simulated open file limit.
const OPEN_FILES: u64 = 4_096;
