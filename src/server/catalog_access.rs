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

use crate::server::cluster::ServerCalls;
use crate::server::cluster::datacenters::KnownDatacenters;
use crate::server::cluster::members::Members;
use crate::server::dns::DnsCatalog;
use crate::server::recall::Recall;
use crate::server::relay::ServerRelay;
use crate::server::settings::{self, Identity};
use crate::server::start::spawn_restarting;
use crate::server::tokens::{KnownTokens, OwnTokens, TwoDatacenters};
use crate::server::{ServerFault, clock};

/// The catalog, as the other parts of this agent use it. Clones are the same one.
#[derive(Clone)]
pub(in crate::server) struct CatalogAccess {
    pub(in crate::server) reader: ViewReader,
    pub(in crate::server) propose: Arc<dyn Proposer>,
    pub(in crate::server) keeper: CatalogKeeper,
    /// The datacenters, as a server knows them.
    pub(in crate::server) datacenters: Option<KnownDatacenters>,
    /// Tokens of the primary datacenter, if that is another one.
    pub(in crate::server) primary: Option<CatalogCache>,
    /// The tokens that this agent uses itself.
    pub(in crate::server) tokens: OwnTokens,
    pub(in crate::server) recall: Arc<Recall>,
    /// What connections to servers are encrypted with.
    tls: AgentTls,
}

/// Who keeps the catalog.
#[derive(Clone)]
pub(in crate::server) enum CatalogKeeper {
    /// This server, with the others.
    Consensus(RaftNode),
    /// The servers. This agent holds what it is asked for.
    Servers(RemoteCatalog),
}

/// What an agent that is no server knows of the servers.
#[derive(Clone)]
pub(crate) struct RemoteCatalog {
    pub(in crate::server) held: CatalogCache,
    pub(in crate::server) route: ServerRoute,
    /// The servers that pass on what is for the primary datacenter.
    to_primary: ServerRoute,
    /// The servers that calls may go to.
    peers: Arc<ArcSwap<Vec<RaftPeer>>>,
    /// Why running servers are not called, if so.
    notice: Arc<ArcSwapOption<String>>,
    /// Locked as long as this agent runs.
    _locked: Option<Arc<DataDir>>,
}

impl CatalogAccess {
    /// Opens what a server stores, or what an agent held when it ended. `stop` ends the waits of requests for other
    /// datacenters.
    pub(in crate::server) async fn open(
        config: &Config,
        identity: &Identity,
        data_dir: Option<DataDir>,
        calls: &ServerCalls,
        seed: u64,
        stop: &CancellationToken,
    ) -> Result<Self, ServerFault> {
        if config.server {
            let (publisher, reader) = publish::view_channel();
            let options = settings::raft_options(config, identity, data_dir, calls);
            let raft = raft::start(options, publisher).await?;
            return Ok(Self::of_server(config, calls, (raft, reader), stop));
        }
        let file = data_dir.as_ref().map(|dir| dir.path().join("held"));
        let kept = (file, data_dir.map(Arc::new));
        Ok(Self::of_agent(config, identity, kept, calls, seed))
    }

    /// The catalog that a server keeps with the others.
    pub(in crate::server) fn of_server(
        config: &Config,
        calls: &ServerCalls,
        (raft, reader): (RaftNode, ViewReader),
        stop: &CancellationToken,
    ) -> Self {
        let (tokens, tls) = (OwnTokens::open(config), calls.tls.clone());
        let (propose, transport) = (Arc::new(raft.clone()), Arc::clone(&calls.transport));
        let datacenters = KnownDatacenters::new(config, transport, tls.clone(), stop.clone());
        let route = datacenters.route_to_primary();
        let primary =
            route.and_then(|route| hold_primary(config, calls, route, RpcMethod::SubscribeCrossDc));
        let (keeper, datacenters) = (CatalogKeeper::Consensus(raft), Some(datacenters));
        let recall = Recall::new(&reader, propose.clone(), calls);
        Self { reader, propose, keeper, datacenters, primary, tokens, recall, tls }
    }

    /// What an agent that is no server holds of the catalog, and keeps in a file, if there is one; that is in a folder
    /// which stays locked.
    pub(in crate::server) fn of_agent(
        config: &Config,
        identity: &Identity,
        (file, locked): (Option<PathBuf>, Option<Arc<DataDir>>),
        calls: &ServerCalls,
        seed: u64,
    ) -> Self {
        let (tokens, tls) = (OwnTokens::open(config), calls.tls.clone());
        let (route, peers) = (ServerRoute::new(seed), Arc::<ArcSwap<Vec<RaftPeer>>>::default());
        let options = CatalogCacheOptions {
            pinned: vec![ExcerptKey::Node(identity.node.clone())],
            file,
            method: RpcMethod::Subscribe,
            now: clock::now(),
        };
        let held = CatalogCache::new(Arc::clone(&calls.transport), route.clone(), options);
        // What fails there says nothing about the server that passes it on.
        let to_primary = ServerRoute::new(seed);
        let primary = hold_primary(config, calls, to_primary.clone(), RpcMethod::SubscribePrimary);
        let known = Arc::clone(&peers);
        let servers = RemoteProposer::new(
            held.clone(),
            identity.node.clone(),
            move || known.load().to_vec(),
            config.settings.leader_hold,
        );
        let writer = tokens.clone();
        let servers = servers.with_principal_mapper(move |principal| writer.writer(principal));
        let reader = held.reader();
        let keeper = CatalogKeeper::Servers(RemoteCatalog {
            held,
            route,
            to_primary,
            peers,
            notice: Arc::default(),
            _locked: locked,
        });
        let propose = Arc::new(servers);
        let recall = Recall::new(&reader, propose.clone(), calls);
        Self { reader, propose, keeper, datacenters: None, primary, tokens, recall, tls }
    }

    /// Who knows what clients may do.
    pub(in crate::server) fn known_tokens(
        &self,
        config: &Config,
        node: &NodeName,
    ) -> Arc<dyn TokenResolver> {
        if !config.acl.enabled {
            return Arc::new(AclsDisabled);
        }
        let held = match &self.keeper {
            CatalogKeeper::Consensus(_) => None,
            CatalogKeeper::Servers(remote) => Some(remote.held.clone()),
        };
        let here = KnownTokens::new(config, node, self.reader.clone(), held, self);
        match &self.primary {
            None => Arc::new(here),
            Some(held) => {
                let there = KnownTokens::new(config, node, held.reader(), Some(held.clone()), self);
                let there = there.allowing_no_strangers();
                Arc::new(TwoDatacenters::new(here, there))
            }
        }
    }

    /// What DNS answers from.
    pub(in crate::server) fn for_dns(&self) -> DnsCatalog {
        match &self.keeper {
            CatalogKeeper::Consensus(_) => DnsCatalog::Own(
                self.reader.clone(),
                self.datacenters.clone(),
                Some(Arc::clone(&self.propose)),
            ),
            CatalogKeeper::Servers(remote) => DnsCatalog::Held(remote.held.clone()),
        }
    }

    /// Has the servers answer what this agent cannot; nothing at a server.
    pub(in crate::server) fn relay(
        &self,
        config: &Config,
        stop: &CancellationToken,
    ) -> Option<Arc<dyn Relay>> {
        let CatalogKeeper::Servers(remote) = &self.keeper else { return None };
        let route = remote.route.clone();
        Some(Arc::new(ServerRelay::new(
            TcpDialer { tls: self.tls.clone(), bind_addr: Some(config.bind_addr) },
            route,
            config.settings.leader_hold,
            stop.clone(),
        )))
    }
}

impl CatalogKeeper {
    /// This server's consensus, if it is one.
    pub(in crate::server) fn raft(&self) -> Option<&RaftNode> {
        match self {
            Self::Consensus(raft) => Some(raft),
            Self::Servers(_) => None,
        }
    }

    /// The cluster that this agent advertises at its start.
    pub(in crate::server) fn cluster_tag(&self) -> ClusterTag {
        match self {
            Self::Consensus(raft) => raft.cluster_id().map_or(ClusterTag::Empty, ClusterTag::Id),
            Self::Servers(remote) => ClusterBinding::new(remote.held.cluster()).tag(),
        }
    }

    /// Waits until the catalog cannot be used any more, and only a restart helps; says why.
    pub(in crate::server) async fn ended(&self) -> String {
        match self {
            Self::Consensus(raft) => raft.wait_for_fatal_error().await,
            // Servers come back.
            Self::Servers(_) => std::future::pending().await,
        }
    }

    /// Closes what is on disk.
    pub(in crate::server) async fn shut_down(&self) {
        if let Self::Consensus(raft) = self
            && let Err(fault) = raft.shutdown().await
        {
            tracing::error!(error = %fault, "the state was not closed in order");
        }
    }
}

impl RemoteCatalog {
    /// Starts what keeps up with the servers until the stop.
    pub(in crate::server) fn follow_servers(
        &self,
        members: &Members,
        stop: &CancellationToken,
        tasks: &mut JoinSet<()>,
    ) {
        let held = self.held.clone();
        spawn_restarting("held catalog", stop, tasks, move |stop| held.clone().run(stop));
        let (remote, members) = (self.clone(), members.clone());
        spawn_restarting("servers", stop, tasks, move |stop| {
            remote.clone().follow_members(members.clone(), stop)
        });
    }

    /// A connection to a server broke: calls go to another one.
    pub(in crate::server) fn lost(&self, server: SocketAddr) -> Option<RaftPeer> {
        self.route.fail_over(server);
        self.peers.load().iter().find(|peer| peer.address == server).cloned()
    }

    /// A message for the operator while this agent ignores running servers.
    pub(in crate::server) fn notice(&self) -> Option<String> {
        self.notice.load().as_deref().cloned()
    }

    /// Routes calls to the servers of the cluster that this agent is bound to.
    fn route_calls(&self, binding: &ClusterBinding, members: &[Member]) {
        if let Some(peers) = binding.servers_to_call(members) {
            let addresses: Vec<SocketAddr> = peers.iter().map(|peer| peer.address).collect();
            self.peers.store(Arc::new(peers));
            self.route.set_servers(&addresses);
            self.to_primary.set_servers(&addresses);
        }
        let Some(identity) = binding.identity() else { return };
        self.held.set_cluster(identity);
        let ignored = binding.ignored_servers(members);
        let notice = (!ignored.is_empty()).then(|| {
            let own: Vec<&str> = identity.servers.keys().map(NodeName::as_str).collect();
            let ignored: Vec<&str> = ignored.iter().map(NodeName::as_str).collect();
            format!(
                "This agent waits for the servers of its cluster ({}), and ignores {}. To give up that cluster's data, \
                 run `lictor operator start-over` on a new server.",
                own.join(", "),
                ignored.join(", ")
            )
        });
        if let Some(notice) = notice.as_ref().filter(|_| self.notice.load().is_none()) {
            tracing::warn!("{notice}");
        }
        self.notice.store(notice.map(Arc::new));
    }

    async fn follow_members(self, mut members: Members, stop: CancellationToken) {
        let mut rebalance = tokio::time::interval(REBALANCE_INTERVAL);
        rebalance.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut binding = ClusterBinding::new(self.held.cluster());
        loop {
            let (list, now) = (members.load(), clock::now());
            binding.update(&list, now);
            self.route_calls(&binding, &list);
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
fn hold_primary(
    config: &Config,
    calls: &ServerCalls,
    route: ServerRoute,
    method: RpcMethod,
) -> Option<CatalogCache> {
    let name = config.primary_datacenter()?;
    let folder = config.data_dir.as_ref();
    let file = folder.map(|folder| folder.join(format!("tokens-of-{}", name.folded())));
    let options = CatalogCacheOptions { pinned: Vec::new(), file, method, now: clock::now() };
    Some(CatalogCache::new(Arc::clone(&calls.transport), route, options))
}

/// How often an agent chooses its server anew, so that one that was restarted gets its share again.
const REBALANCE_INTERVAL: Duration = Duration::from_secs(300);
