//! Config → where this agent has the catalog from: its own consensus, or the servers.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use lictor_api::relay::Relay;
use lictor_base::model::member::Member;
use lictor_base::model::name::NodeName;
use lictor_base::tls::AgentTls;
use lictor_cluster::leader::{ClusterBinding, ClusterTag};
use lictor_cluster::raft::{self, DataDir, RaftNode};
use lictor_cluster::remote::{CatalogCache, CatalogCacheOptions, RemoteProposer, ServerRoute};
use lictor_cluster::rpc::TcpDialer;
use lictor_config::Config;
use lictor_state::acl::{AclsDisabled, TokenResolver};
use lictor_state::catalog::ExcerptKey;
use lictor_state::cluster::{Proposer, RaftPeer, RpcMethod};
use lictor_state::publish::{self, ViewReader};
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use crate::server::cluster::RpcEndpoint;
use crate::server::cluster::datacenters::DatacenterRouter;
use crate::server::cluster::pool::PoolHandle;
use crate::server::diagnostics::ClusterDiagnostics;
use crate::server::dns::DnsCatalog;
use crate::server::relay::ServerRelay;
use crate::server::settings::{self, AgentIdentity};
use crate::server::start::spawn_restarting;
use crate::server::tokens::{AgentTokenStore, CatalogTokenResolver, SecondaryTokenResolver};
use crate::server::{ServerError, clock};

/// The catalog, as the other parts of this agent use it. Clones are the same one.
#[derive(Clone)]
pub(in crate::server) struct CatalogAccess {
    pub(in crate::server) reader: ViewReader,
    pub(in crate::server) proposer: Arc<dyn Proposer>,
    pub(in crate::server) backend: CatalogBackend,
    /// The datacenters, as a server knows them.
    pub(in crate::server) datacenters: Option<DatacenterRouter>,
    /// Tokens of the primary datacenter, if that is another one.
    pub(in crate::server) primary_cache: Option<CatalogCache>,
    /// The tokens that this agent uses itself.
    pub(in crate::server) tokens: AgentTokenStore,
    pub(in crate::server) diagnostics: Arc<ClusterDiagnostics>,
    /// What connections to servers are encrypted with.
    tls: AgentTls,
}

/// Who keeps the catalog.
#[derive(Clone)]
pub(in crate::server) enum CatalogBackend {
    /// This server, with the others.
    Raft(RaftNode),
    /// The servers. This agent holds what it is asked for.
    Remote(RemoteCatalog),
}

/// What an agent that is no server knows of the servers.
#[derive(Clone)]
pub(crate) struct RemoteCatalog {
    pub(in crate::server) cache: CatalogCache,
    pub(in crate::server) route: ServerRoute,
    /// The servers that pass on what is for the primary datacenter.
    primary_route: ServerRoute,
    /// The servers that calls may go to.
    peers: Arc<ArcSwap<Vec<RaftPeer>>>,
    /// Why running servers are not called, if so.
    notice: Arc<ArcSwapOption<String>>,
    /// Locked as long as this agent runs.
    _data_dir_lock: Option<Arc<DataDir>>,
}

impl CatalogAccess {
    /// Opens what a server stores, or what an agent held when it ended. `stop` ends the waits of requests for other
    /// datacenters.
    pub(in crate::server) async fn open(
        config: &Config,
        identity: &AgentIdentity,
        data_dir: Option<DataDir>,
        rpc: &RpcEndpoint,
        seed: u64,
        stop: &CancellationToken,
    ) -> Result<Self, ServerError> {
        if config.server {
            let (publisher, reader) = publish::view_channel();
            let options = settings::raft_options(config, identity, data_dir, rpc);
            let raft = raft::start(options, publisher).await?;
            return Ok(Self::for_server(config, rpc, (raft, reader), stop));
        }
        let file = data_dir.as_ref().map(|dir| dir.path().join("held"));
        let storage = (file, data_dir.map(Arc::new));
        Ok(Self::for_client_agent(config, identity, storage, rpc, seed))
    }

    /// The catalog that a server keeps with the others.
    pub(in crate::server) fn for_server(
        config: &Config,
        rpc: &RpcEndpoint,
        (raft, reader): (RaftNode, ViewReader),
        stop: &CancellationToken,
    ) -> Self {
        let (tokens, tls) = (AgentTokenStore::open(config), rpc.tls.clone());
        let (proposer, transport) = (Arc::new(raft.clone()), Arc::clone(&rpc.transport));
        let datacenters = DatacenterRouter::new(config, transport, tls.clone(), stop.clone());
        let route = datacenters.route_to_primary();
        let primary_cache = route
            .and_then(|route| primary_token_cache(config, rpc, route, RpcMethod::SubscribeCrossDc));
        let (backend, datacenters) = (CatalogBackend::Raft(raft), Some(datacenters));
        let diagnostics = ClusterDiagnostics::new(&reader, proposer.clone(), rpc);
        Self { reader, proposer, backend, datacenters, primary_cache, tokens, diagnostics, tls }
    }

    /// What an agent that is no server holds of the catalog, and keeps in a file, if there is one; that is in a folder
    /// which stays locked.
    pub(in crate::server) fn for_client_agent(
        config: &Config,
        identity: &AgentIdentity,
        (file, data_dir_lock): (Option<PathBuf>, Option<Arc<DataDir>>),
        rpc: &RpcEndpoint,
        seed: u64,
    ) -> Self {
        let (tokens, tls) = (AgentTokenStore::open(config), rpc.tls.clone());
        let (route, peers) = (ServerRoute::new(seed), Arc::<ArcSwap<Vec<RaftPeer>>>::default());
        let options = CatalogCacheOptions {
            pinned: vec![ExcerptKey::Node(identity.node.clone())],
            file,
            method: RpcMethod::Subscribe,
            now: clock::now(),
        };
        let cache = CatalogCache::new(Arc::clone(&rpc.transport), route.clone(), options);
        // What fails there says nothing about the server that passes it on.
        let primary_route = ServerRoute::new(seed);
        let primary_cache =
            primary_token_cache(config, rpc, primary_route.clone(), RpcMethod::SubscribePrimary);
        let shared_peers = Arc::clone(&peers);
        let servers = RemoteProposer::new(
            cache.clone(),
            identity.node.clone(),
            move || shared_peers.load().to_vec(),
            config.settings.leader_hold,
        );
        let writer = tokens.clone();
        let servers =
            servers.with_principal_mapper(move |principal| writer.principal_for_writes(principal));
        let reader = cache.reader();
        let backend = CatalogBackend::Remote(RemoteCatalog {
            cache,
            route,
            primary_route,
            peers,
            notice: Arc::default(),
            _data_dir_lock: data_dir_lock,
        });
        let proposer = Arc::new(servers);
        let diagnostics = ClusterDiagnostics::new(&reader, proposer.clone(), rpc);
        Self {
            reader,
            proposer,
            backend,
            datacenters: None,
            primary_cache,
            tokens,
            diagnostics,
            tls,
        }
    }

    /// Who knows what clients may do.
    pub(in crate::server) fn token_resolver(
        &self,
        config: &Config,
        node: &NodeName,
    ) -> Arc<dyn TokenResolver> {
        if !config.acl.enabled {
            return Arc::new(AclsDisabled);
        }
        let cache = match &self.backend {
            CatalogBackend::Raft(_) => None,
            CatalogBackend::Remote(remote) => Some(remote.cache.clone()),
        };
        let local_resolver =
            CatalogTokenResolver::new(config, node, self.reader.clone(), cache, self);
        match &self.primary_cache {
            None => Arc::new(local_resolver),
            Some(cache) => {
                let primary_resolver = CatalogTokenResolver::new(
                    config,
                    node,
                    cache.reader(),
                    Some(cache.clone()),
                    self,
                );
                let primary_resolver = primary_resolver.without_down_policy_allow();
                Arc::new(SecondaryTokenResolver::new(local_resolver, primary_resolver))
            }
        }
    }

    /// What DNS answers from.
    pub(in crate::server) fn dns_catalog(&self) -> DnsCatalog {
        match &self.backend {
            CatalogBackend::Raft(_) => DnsCatalog::Local(
                self.reader.clone(),
                self.datacenters.clone(),
                Some(Arc::clone(&self.proposer)),
            ),
            CatalogBackend::Remote(remote) => DnsCatalog::Cached(remote.cache.clone()),
        }
    }

    /// Has the servers answer what this agent cannot; nothing at a server.
    pub(in crate::server) fn relay(
        &self,
        config: &Config,
        stop: &CancellationToken,
    ) -> Option<Arc<dyn Relay>> {
        let CatalogBackend::Remote(remote) = &self.backend else { return None };
        let route = remote.route.clone();
        Some(Arc::new(ServerRelay::new(
            TcpDialer { tls: self.tls.clone(), bind_addr: Some(config.bind_addr) },
            route,
            config.settings.leader_hold,
            stop.clone(),
        )))
    }
}

impl CatalogBackend {
    /// This server's consensus, if it is one.
    pub(in crate::server) fn raft(&self) -> Option<&RaftNode> {
        match self {
            Self::Raft(raft) => Some(raft),
            Self::Remote(_) => None,
        }
    }

    /// The cluster that this agent advertises at its start.
    pub(in crate::server) fn cluster_tag(&self) -> ClusterTag {
        match self {
            Self::Raft(raft) => raft.cluster_id().map_or(ClusterTag::Empty, ClusterTag::Id),
            Self::Remote(remote) => ClusterBinding::new(remote.cache.cluster()).tag(),
        }
    }

    /// Waits until the catalog cannot be used any more, and only a restart helps; says why.
    pub(in crate::server) async fn wait_for_failure(&self) -> String {
        match self {
            Self::Raft(raft) => raft.wait_for_fatal_error().await,
            // Servers come back.
            Self::Remote(_) => std::future::pending().await,
        }
    }

    /// Closes what is on disk.
    pub(in crate::server) async fn shutdown(&self) {
        if let Self::Raft(raft) = self
            && let Err(error) = raft.shutdown().await
        {
            tracing::error!(error = %error, "the state was not closed in order");
        }
    }
}

impl RemoteCatalog {
    /// Starts what keeps up with the servers until the stop.
    pub(in crate::server) fn spawn_tasks(
        &self,
        members: &PoolHandle,
        stop: &CancellationToken,
        tasks: &mut JoinSet<()>,
    ) {
        let cache = self.cache.clone();
        spawn_restarting("held catalog", stop, tasks, move |stop| cache.clone().run(stop));
        let (remote, members) = (self.clone(), members.clone());
        spawn_restarting("servers", stop, tasks, move |stop| {
            remote.clone().watch_members(members.clone(), stop)
        });
    }

    /// A connection to a server broke: calls go to another one.
    pub(in crate::server) fn handle_disconnect(&self, server: SocketAddr) -> Option<RaftPeer> {
        self.route.fail_over(server);
        self.peers.load().iter().find(|peer| peer.address == server).cloned()
    }

    /// A message for the operator while this agent ignores running servers.
    pub(in crate::server) fn notice(&self) -> Option<String> {
        self.notice.load().as_deref().cloned()
    }

    /// Routes calls to the servers of the cluster that this agent is bound to.
    fn update_routes(&self, binding: &ClusterBinding, members: &[Member]) {
        if let Some(peers) = binding.servers_to_call(members) {
            let addresses: Vec<SocketAddr> = peers.iter().map(|peer| peer.address).collect();
            self.peers.store(Arc::new(peers));
            self.route.set_servers(&addresses);
            self.primary_route.set_servers(&addresses);
        }
        let Some(identity) = binding.identity() else { return };
        self.cache.set_cluster(identity);
        let ignored = binding.ignored_servers(members);
        let notice = (!ignored.is_empty()).then(|| {
            let bound_servers: Vec<&str> = identity.servers.keys().map(NodeName::as_str).collect();
            let ignored: Vec<&str> = ignored.iter().map(NodeName::as_str).collect();
            format!(
                "This agent waits for the servers of its cluster ({}), and ignores {}. To give up that cluster's data, \
                 run `lictor operator start-over` on a new server.",
                bound_servers.join(", "),
                ignored.join(", ")
            )
        });
        if let Some(notice) = notice.as_ref().filter(|_| self.notice.load().is_none()) {
            tracing::warn!("{notice}");
        }
        self.notice.store(notice.map(Arc::new));
    }

    async fn watch_members(self, mut members: PoolHandle, stop: CancellationToken) {
        let mut rebalance = tokio::time::interval(REBALANCE_INTERVAL);
        rebalance.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut binding = ClusterBinding::new(self.cache.cluster());
        loop {
            let (list, now) = (members.members(), clock::now());
            binding.update(&list, now);
            self.update_routes(&binding, &list);
            members.set_tags([(ClusterTag::KEY, binding.tag().value())]).await;
            let wait = binding.deadline().map(|deadline| deadline.since(now));
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = members.changed() => {}
                () = tokio::time::sleep(wait.unwrap_or_default()), if wait.is_some() => {}
                _ = rebalance.tick() => self.route.rebalance(),
            }
        }
    }
}

/// What is held of the tokens of the primary datacenter, if that is another one.
fn primary_token_cache(
    config: &Config,
    rpc: &RpcEndpoint,
    route: ServerRoute,
    method: RpcMethod,
) -> Option<CatalogCache> {
    let name = config.primary_datacenter()?;
    let dir = config.data_dir.as_ref();
    let file = dir.map(|dir| dir.join(format!("tokens-of-{}", name.folded())));
    let options = CatalogCacheOptions { pinned: Vec::new(), file, method, now: clock::now() };
    Some(CatalogCache::new(Arc::clone(&rpc.transport), route, options))
}

/// How often an agent chooses its server anew, so that one that was restarted gets its share again.
const REBALANCE_INTERVAL: Duration = Duration::from_secs(300);
