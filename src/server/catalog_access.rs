//! Opens the catalog: a Raft replica on a server, or a cache of the servers' catalog on a client
//! agent.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use lictor_api::relay::Relay;
use lictor_base::model::cluster::member::{ClusterTag, Member};
use lictor_base::model::cluster::name_claim::NameClaim;
use lictor_base::model::name::NodeName;
use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::model::report::condition::Condition;
use lictor_base::problems::ProblemList;
use lictor_base::supervise::TaskGroup;
use lictor_base::supervise::process::new_rng;
use lictor_cluster::leader::ClusterBinding;
use lictor_cluster::raft::{DataDir, RaftNode};
use lictor_cluster::remote::{
    CatalogCache, CatalogCacheOptions, OwnTokens, RemoteProposer, ServerRoute,
};
use lictor_cluster::rpc::TcpDialer;
use lictor_config::Config;
use lictor_state::acl::{AclsDisabled, MissingRules, TokenResolver};
use lictor_state::catalog::ExcerptKey;
use lictor_state::cluster::{Proposer, RaftPeer, RpcMethod};
use lictor_state::publish::{self, ViewReader};
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use crate::cluster::RpcEndpoint;
use crate::cluster::bootstrap::server_cluster_tag;
use crate::cluster::datacenters::DatacenterRouter;
use crate::cluster::pool::PoolHandle;
use crate::diagnostics::ClusterDiagnostics;
use crate::dns::DnsCatalog;
use crate::host::Host;
use crate::recovery::start_and_note_recovery;
use crate::relay::ServerRelay;
use crate::start::settings::{self, AgentIdentity};
use crate::tokens::{
    AclFollower, AgentTokenStore, CatalogTokenResolver, DenyRecord, SecondaryTokenResolver,
};
use crate::undo_files::UndoFiles;
use crate::{ServerError, clock};

/// The handles through which the agent's components use the catalog. Clones share the same state.
#[derive(Clone)]
pub(crate) struct CatalogAccess {
    pub(crate) reader: ViewReader,
    pub(crate) proposer: Arc<dyn Proposer>,
    pub(crate) backend: CatalogBackend,
    /// Routes requests to other datacenters. `None` on a client agent.
    pub(crate) datacenters: Option<DatacenterRouter>,
    /// Cache of the primary datacenter's ACL tokens. `None` in the primary datacenter itself.
    pub(crate) primary_cache: Option<CatalogCache>,
    /// The ACL tokens that the agent uses for its own requests.
    pub(crate) tokens: AgentTokenStore,
    /// Resolves the tokens of requests.
    pub(crate) resolver: Arc<dyn TokenResolver>,
    pub(crate) diagnostics: Arc<ClusterDiagnostics>,
    /// `None` on a client agent.
    pub(crate) undo_files: Option<Arc<UndoFiles>>,
    pub(crate) problems: ProblemList,
    /// Whether this agent may write its node. A server needs no verification, because a copy of it has no
    /// leader.
    pub(crate) name_claim: tokio::sync::watch::Sender<NameClaim>,
    /// Whether a server ignores the marks of the services and checks from files.
    pub(crate) has_old_server: tokio::sync::watch::Sender<bool>,
    /// Opens connections to servers.
    pub(crate) dialer: TcpDialer,
}

/// The source of this agent's catalog data.
#[derive(Clone)]
pub(crate) enum CatalogBackend {
    /// A server replicates the catalog through Raft.
    Raft(RaftNode),
    /// A client agent fetches individual services, nodes and tokens from the servers on demand, and
    /// caches them.
    Remote(RemoteCatalog),
}

/// A client agent's catalog cache, and the state that selects the server for each of its RPCs.
#[derive(Clone)]
pub(crate) struct RemoteCatalog {
    pub(crate) cache: CatalogCache,
    pub(crate) route: ServerRoute,
    /// Selects the server for requests to the primary datacenter. It is one of this datacenter's
    /// servers, which forwards the request.
    primary_route: ServerRoute,
    /// The servers that RPCs may be sent to.
    peers: Arc<ArcSwap<Vec<RaftPeer>>>,
    /// Set while this agent waits for the servers of the cluster
    /// that it belongs to, and ignores live servers in the gossip pool that are not part of that
    /// cluster.
    foreign_servers: Arc<ArcSwapOption<AgentProblem>>,
    acls: AclFollower,
    /// Keeps the data directory locked while the agent runs.
    _data_dir_lock: Option<DataDir>,
}

impl CatalogAccess {
    pub(crate) fn is_only_voter(&self) -> bool {
        self.backend.raft().is_some_and(|raft| {
            let peers = self.proposer.cluster_status().peers;
            peers.iter().filter(|it| it.is_voter).map(|it| it.id).eq([raft.id()])
        })
    }

    /// Opens a server's Raft state or a client agent's persisted cache. Cancelling `stop` ends
    /// pending requests to other datacenters.
    pub(crate) async fn open(
        config: &Config,
        identity: &AgentIdentity,
        data_dir: Option<DataDir>,
        rpc: &RpcEndpoint,
        host: &dyn Host,
        stop: &CancellationToken,
    ) -> Result<Self, ServerError> {
        if !config.server {
            return Ok(Self::for_client_agent(config, identity, data_dir, rpc));
        }
        let (publisher, reader) = publish::view_channel();
        let tokens = AgentTokenStore::open(config);
        let dialer = rpc.dialer.clone();
        let transport = Arc::clone(&rpc.transport);
        let datacenters = DatacenterRouter::new(config, transport, dialer.clone(), stop.clone());
        let route = datacenters.route_to_primary_datacenter();
        let primary_cache = route.and_then(|route| {
            build_primary_dc_token_cache(config, &tokens, rpc, route, RpcMethod::SubscribeCrossDc)
        });
        let sources =
            TokenSources { reader: &reader, cache: None, primary_cache: primary_cache.as_ref() };
        let (resolver, missing) = sources.build_resolver(config, &identity.node, &tokens);
        let options =
            settings::build_raft_options(config, identity, data_dir, rpc, Arc::clone(&resolver));
        let start_raft = host.start_raft(options, publisher);
        let raft = start_and_note_recovery(config.data_dir.as_deref(), start_raft).await?;
        if let Some(dir) = &config.data_dir {
            DenyRecord::store(tokens.settings().deny_record(), dir);
        }
        let proposer = Arc::new(raft.clone());
        // A server without peers has no other leader to which a copy of it could send a write.
        let has_peers = proposer.cluster_status().peers.len() > 1;
        let name_claim = if has_peers { NameClaim::Unverified } else { NameClaim::Held };
        let diagnostics = ClusterDiagnostics::new(
            config,
            &identity.node,
            &reader,
            proposer.clone(),
            (&resolver, missing),
            rpc,
        );
        diagnostics.raft.get_or_init(|| raft.clone());
        if let Some(auditor) = diagnostics.auditor() {
            raft.audit_commands(&auditor);
        }
        Ok(Self {
            undo_files: Some(UndoFiles::new(
                config,
                &identity.node,
                (&raft, &reader),
                &rpc.transport,
            )),
            reader,
            proposer,
            backend: CatalogBackend::Raft(raft),
            datacenters: Some(datacenters),
            primary_cache,
            tokens,
            resolver,
            diagnostics,
            problems: ProblemList::default(),
            name_claim: tokio::sync::watch::Sender::new(name_claim),
            has_old_server: tokio::sync::watch::Sender::new(false),
            dialer,
        })
    }

    /// Creates the catalog cache of a client agent, which is persisted in `data_dir`.
    fn for_client_agent(
        config: &Config,
        identity: &AgentIdentity,
        data_dir: Option<DataDir>,
        rpc: &RpcEndpoint,
    ) -> Self {
        let seed = new_rng().u64(..);
        let tokens = AgentTokenStore::open(config);
        let dialer = rpc.dialer.clone();
        let acls = AclFollower::start(config, tokens.clone());
        let route = ServerRoute::new(seed);
        let peers = Arc::<ArcSwap<Vec<RaftPeer>>>::default();
        let options = CatalogCacheOptions {
            pinned: vec![ExcerptKey::Node(identity.node.clone())],
            file: data_dir.as_ref().map(|dir| dir.path().join("held")),
            method: RpcMethod::Subscribe,
            now: clock::now(),
        };
        let cache = CatalogCache::new(Arc::clone(&rpc.transport), route.clone(), options);
        cache.set_own_tokens(describe_own_tokens(config, &tokens));
        cache.set_node_failure_timeout(config.settings.node_failure_timeout);
        // Track server failures separately for requests to the primary datacenter. Otherwise an
        // outage there would make this agent fail over from the healthy local server that forwards
        // those requests.
        let primary_route = ServerRoute::new(seed);
        let primary_cache = build_primary_dc_token_cache(
            config,
            &tokens,
            rpc,
            primary_route.clone(),
            RpcMethod::SubscribePrimary,
        );
        let shared_peers = Arc::clone(&peers);
        let own_tokens = tokens.clone();
        let servers = RemoteProposer::new(
            cache.clone(),
            identity.node.clone(),
            move || shared_peers.load().to_vec(),
            config.settings.leader_hold,
        )
        .with_principal_mapper(move |it| own_tokens.principal_with_agent_token(it));
        let reader = cache.reader();
        let sources = TokenSources {
            reader: &reader,
            cache: Some(&cache),
            primary_cache: primary_cache.as_ref(),
        };
        let (resolver, missing) = sources.build_resolver(config, &identity.node, &tokens);
        let backend = CatalogBackend::Remote(RemoteCatalog {
            cache,
            route,
            primary_route,
            peers,
            foreign_servers: Arc::default(),
            acls,
            _data_dir_lock: data_dir,
        });
        let proposer = Arc::new(servers);
        let diagnostics = ClusterDiagnostics::new(
            config,
            &identity.node,
            &reader,
            proposer.clone(),
            (&resolver, missing),
            rpc,
        );
        Self {
            reader,
            proposer,
            backend,
            datacenters: None,
            undo_files: None,
            primary_cache,
            tokens,
            resolver,
            diagnostics,
            problems: ProblemList::default(),
            name_claim: tokio::sync::watch::Sender::new(NameClaim::Unverified),
            has_old_server: tokio::sync::watch::Sender::new(false),
            dialer,
        }
    }

    pub(crate) fn dns_catalog(&self) -> DnsCatalog {
        match &self.backend {
            CatalogBackend::Raft(_) => DnsCatalog::Local(
                self.reader.clone(),
                self.datacenters.clone(),
                Some(Arc::clone(&self.proposer)),
            ),
            CatalogBackend::Remote(remote) => DnsCatalog::Cached(remote.cache.clone()),
        }
    }

    /// Returns the relay that sends HTTP requests to the servers if this agent cannot answer them,
    /// or `None` on a server.
    pub(crate) fn build_http_relay(
        &self,
        config: &Config,
        stop: &CancellationToken,
    ) -> Option<Arc<dyn Relay>> {
        let CatalogBackend::Remote(remote) = &self.backend else { return None };
        let route = remote.route.clone();
        Some(Arc::new(ServerRelay::new(
            self.dialer.clone(),
            route,
            config.settings.leader_hold,
            stop.clone(),
        )))
    }
}

impl CatalogBackend {
    /// Returns the Raft node, or `None` on a client agent.
    pub(crate) fn raft(&self) -> Option<&RaftNode> {
        match self {
            Self::Raft(raft) => Some(raft),
            Self::Remote(_) => None,
        }
    }

    /// Returns the ID of the cluster that this agent's data comes from, if it has any.
    pub(crate) fn cluster_id(&self) -> Option<u64> {
        match self {
            Self::Raft(raft) => raft.cluster_id(),
            Self::Remote(remote) => remote.cache.cluster().map(|it| it.id),
        }
    }

    /// Returns the value of the `cluster` gossip tag at startup, which identifies the cluster that
    /// this agent belongs to.
    pub(crate) fn cluster_tag(&self) -> ClusterTag {
        match self {
            Self::Raft(raft) => server_cluster_tag(raft),
            Self::Remote(remote) => {
                ClusterBinding::new(remote.cache.cluster()).cluster_gossip_tag()
            }
        }
    }

    /// Waits for a catalog failure that requires a restart, and returns its reason.
    pub(crate) async fn wait_for_fatal_raft_error(&self) -> String {
        match self {
            Self::Raft(raft) => raft.wait_for_fatal_error().await,
            // Losing the servers is never fatal for a client agent, since they can come back.
            Self::Remote(_) => std::future::pending().await,
        }
    }

    /// Shuts down Raft, which closes its files. Does nothing on a client agent.
    pub(crate) async fn shutdown(&self) {
        if let Self::Raft(raft) = self
            && let Err(error) = raft.shutdown().await
        {
            tracing::error!(error = %error, "the Raft state was not closed cleanly");
        }
    }
}

impl RemoteCatalog {
    /// Spawns the tasks that keep the cache and the server list up to date until `stop` is
    /// cancelled.
    pub(crate) fn spawn_tasks(&self, members: &PoolHandle, tasks: &mut TaskGroup<'_>) {
        let cache = self.cache.clone();
        tasks.spawn_with_cleanup("held catalog", move |stop| cache.run(stop));
        let remote = self.clone();
        let members = members.clone();
        tasks.spawn("servers", || remote.keep_server_list_updated(members));
    }

    /// Fails over to another server after the connection to `server` broke. Returns the
    /// disconnected peer, if known.
    pub(crate) fn fail_over_after_disconnect(&self, server: SocketAddr) -> Option<RaftPeer> {
        self.route.fail_over(server);
        self.peers.load().iter().find(|peer| peer.address == server).cloned()
    }

    /// Returns a problem while this agent waits for the servers of the cluster
    /// that it belongs to, and ignores live servers that are not part of that cluster.
    pub(crate) fn foreign_servers_problem(&self) -> Option<AgentProblem> {
        self.foreign_servers.load().as_deref().cloned()
    }

    /// Routes RPCs to the servers of the cluster that this agent belongs to, and records whether other
    /// servers in the gossip pool are ignored.
    fn update_server_list(&mut self, binding: &ClusterBinding, members: &[Member]) {
        if let Some(peers) = binding.select_servers_for_rpc(members) {
            let is_peer = |member: &&Member| peers.iter().any(|peer| peer.node == member.name);
            let tags: Vec<_> = members.iter().filter(is_peer).map(|it| &*it.tags).collect();
            self.acls.follow(&tags);
            let addresses: Vec<SocketAddr> = peers.iter().map(|peer| peer.address).collect();
            self.peers.store(Arc::new(peers));
            self.route.set_servers(&addresses);
            self.primary_route.set_servers(&addresses);
        }
        let Some(identity) = binding.identity() else { return };
        self.cache.set_cluster(identity);
        let ignored = binding.ignored_foreign_servers(members);
        let problem = (!ignored.is_empty()).then(|| {
            let bound_servers: Vec<&str> = identity.servers.keys().map(NodeName::as_str).collect();
            let ignored: Vec<&str> = ignored.iter().map(NodeName::as_str).collect();
            let cause = format!(
                "This agent waits for the servers of its cluster ({}), and ignores {}",
                bound_servers.join(", "),
                ignored.join(", ")
            );
            let next_step =
                "to give up that cluster's data, run `lictor operator start-over` on a new server";
            AgentProblem::warning("cluster", &cause, next_step).caused_by(Condition::OtherCluster)
        });
        self.foreign_servers.store(problem.map(Arc::new));
    }

    async fn keep_server_list_updated(mut self, mut members: PoolHandle) {
        let mut rebalance = tokio::time::interval(REBALANCE_INTERVAL);
        rebalance.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut binding = ClusterBinding::new(self.cache.cluster());
        loop {
            let list = members.members();
            let now = clock::now();
            binding.update_from_members(&list, now);
            self.update_server_list(&binding, &list);
            members.needs_diagnosis.notify_one();
            let cluster = (ClusterTag::KEY, binding.cluster_gossip_tag().to_tag_value());
            let [acls, acls_allow] = self.acls.settings().tags();
            members.set_tags([cluster, acls, acls_allow]).await;
            let wait = binding.cluster_switch_deadline().map(|deadline| deadline.since(now));
            tokio::select! {
                biased;
                () = members.changed() => {}
                () = tokio::time::sleep(wait.unwrap_or_default()), if wait.is_some() => {}
                _ = rebalance.tick() => self.route.reshuffle_servers(),
            }
        }
    }
}

/// The places in which an agent looks up tokens.
struct TokenSources<'a> {
    reader: &'a ViewReader,
    /// The cache behind `reader` on a client agent.
    cache: Option<&'a CatalogCache>,
    primary_cache: Option<&'a CatalogCache>,
}

impl TokenSources<'_> {
    /// Returns the token resolver, and the log in which it records missing rules.
    fn build_resolver(
        &self,
        config: &Config,
        node: &NodeName,
        tokens: &AgentTokenStore,
    ) -> (Arc<dyn TokenResolver>, MissingRules) {
        let missing = MissingRules::default();
        if !config.acl.enabled && !config.may_adopt_acls() {
            return (Arc::new(AclsDisabled), missing);
        }
        let build = |reader, cache: Option<&CatalogCache>| {
            CatalogTokenResolver::new(config, node, reader, cache.cloned(), tokens, &missing)
        };
        let local = build(self.reader.clone(), self.cache);
        let Some(cache) = self.primary_cache else { return (Arc::new(local), missing) };
        let primary = build(cache.reader(), Some(cache)).with_fail_closed_down_policy();
        (Arc::new(SecondaryTokenResolver::new(local, primary)), missing)
    }
}

/// Creates the cache of the primary datacenter's ACL tokens. Returns `None` in the primary
/// datacenter itself.
fn build_primary_dc_token_cache(
    config: &Config,
    tokens: &AgentTokenStore,
    rpc: &RpcEndpoint,
    route: ServerRoute,
    method: RpcMethod,
) -> Option<CatalogCache> {
    let name = config.remote_primary_datacenter()?;
    let dir = config.data_dir.as_ref();
    let file = dir.map(|dir| dir.join(format!("tokens-of-{}", name.folded())));
    let options = CatalogCacheOptions { pinned: Vec::new(), file, method, now: clock::now() };
    let cache = CatalogCache::new(Arc::clone(&rpc.transport), route, options);
    cache.set_own_tokens(describe_own_tokens(config, tokens));
    Some(cache)
}

fn describe_own_tokens(config: &Config, tokens: &AgentTokenStore) -> OwnTokens {
    let tokens = tokens.clone();
    OwnTokens {
        list: Box::new(move || tokens.hash_agent_and_dns_tokens()),
        are_required: config.remote_primary_datacenter().is_none(),
    }
}

/// How often a client agent chooses again which server receives its RPCs, so that a restarted
/// server regains its share of the load.
const REBALANCE_INTERVAL: Duration = Duration::from_secs(300);
