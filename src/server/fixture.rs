//! An agent of the program on a simulated machine: all that it does with other agents, and DNS. It has no HTTP API and no
//! checks.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use lictor_base::model::lock::lock;
use lictor_base::model::member::Member;
use lictor_base::supervise::in_current_process;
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

use crate::server::catalog_access::{CatalogAccess, CatalogKeeper, RemoteCatalog};
use crate::server::cluster::members::Members;
use crate::server::cluster::sockets::ClusterSockets;
use crate::server::cluster::{ClusterRole, ClusterService, Own, ServerCalls};
use crate::server::dns::{Dns, DnsSockets};
use crate::server::open_files::OpenFiles;
use crate::server::program::ProgramRequest;
use crate::server::settings::{self, Identity};
use crate::server::start::spawn_catalog_tasks;
use crate::server::{ServerFault, identity};
use crate::sim::Host;

/// What an agent runs on.
pub(crate) struct FixtureMachine {
    pub(crate) config: Config,
    pub(crate) host: Host,
    /// The disk of a server; an agent that is none has no need of it.
    pub(crate) disk: Option<SimDisk>,
    pub(crate) seed: u64,
}

/// An agent that runs; clones are the same one.
#[derive(Clone)]
pub(crate) struct RunningAgent {
    shared: Arc<AgentParts>,
}

struct AgentParts {
    catalog: CatalogAccess,
    dns: Dns,
    members: Members,
    role: ClusterRole,
    cluster: Mutex<Option<ClusterService>>,
    /// What the program would do at the request of one of its parts.
    _requests: Mutex<mpsc::Receiver<ProgramRequest>>,
    tasks: Mutex<JoinSet<()>>,
    stop: CancellationToken,
}

/// Starts an agent, as `start_parts` does.
pub(crate) async fn start(machine: FixtureMachine) -> Result<RunningAgent, ServerFault> {
    let FixtureMachine { config, host, disk, seed } = machine;
    let mut rng = fastrand::Rng::with_seed(seed);
    let identity = Identity {
        node: identity::node_name(config.node_name.as_ref())?,
        id: config.node_id.clone().unwrap_or_default(),
        is_new: false,
        advertised: host.ip,
        dns: Vec::new(),
    };
    let files = OpenFiles::divide(OPEN_FILES);
    let pool = config.ports.serf_lan.map(|port| host.pool_sockets(port));
    let sockets = ClusterSockets { pool, ..ClusterSockets::default() };
    let rpc_port = config.ports.server.filter(|_| config.server);
    let listener = rpc_port.map(|port| host.listen(port));
    let ports = (rpc_port, sockets.pool_port());
    let calls = ServerCalls::over(host.clone(), host.ip, ports, AgentTls::default());
    let (stop, mut tasks) = (CancellationToken::new(), JoinSet::new());
    let catalog = match &disk {
        Some(disk) => {
            let (publisher, reader) = publish::view_channel();
            let options = settings::raft_options(&config, &identity, None, &calls);
            let raft = start_on_sim_disk(disk, options, publisher).await?;
            CatalogAccess::of_server(&config, &calls, (raft, reader), &stop)
        }
        None => {
            let held = config.data_dir.as_ref().map(|folder| folder.join("held"));
            CatalogAccess::of_agent(&config, &identity, (held, None), &calls, rng.u64(..))
        }
    };
    let tokens = catalog.known_tokens(&config, &identity.node);
    let nothing = DnsSockets::default();
    let (node, answered) = (&identity.node, catalog.for_dns());
    let dns = Dns::start(nothing, &config, node, answered, &tokens, &files, &mut rng).await?;
    let own = Own { config: &config, identity: &identity, catalog: &catalog, dns: &dns };
    if let (Some(listener), Some(raft)) = (listener, catalog.keeper.raft()) {
        let (answers, options) = calls.answering(own, raft, &files, &stop);
        tasks.spawn(in_current_process(serve_streams(listener, answers, options, stop.clone())));
    }
    let (sender, requests) = mpsc::channel(1);
    let cluster = ClusterService::start(own, sockets, calls, &files, &sender, rng.u64(..)).await?;
    let members = cluster.members.clone();
    spawn_catalog_tasks(&config, node, &catalog, &members, &dns.front, &stop, &mut tasks);
    let shared = AgentParts {
        catalog,
        dns,
        members,
        role: cluster.role.clone(),
        cluster: Mutex::new(Some(cluster)),
        _requests: Mutex::new(requests),
        tasks: Mutex::new(tasks),
        stop,
    };
    Ok(RunningAgent { shared: Arc::new(shared) })
}

impl RunningAgent {
    pub(crate) fn reader(&self) -> ViewReader {
        self.shared.catalog.reader.clone()
    }

    pub(crate) fn propose(&self) -> Arc<dyn Proposer> {
        Arc::clone(&self.shared.catalog.propose)
    }

    /// The members of its pool, itself first.
    pub(crate) fn members(&self) -> Arc<Vec<Member>> {
        self.shared.members.load()
    }

    pub(crate) fn role(&self) -> &ClusterRole {
        &self.shared.role
    }

    /// The consensus, if it is a server.
    pub(crate) fn raft(&self) -> Option<&RaftNode> {
        self.shared.catalog.keeper.raft()
    }

    /// What it holds of the catalog, and the server that its calls go to; nothing at a server.
    pub(crate) fn remote(&self) -> Option<(&CatalogCache, &ServerRoute)> {
        match &self.shared.catalog.keeper {
            CatalogKeeper::Consensus(_) => None,
            CatalogKeeper::Servers(RemoteCatalog { held, route, .. }) => Some((held, route)),
        }
    }

    /// Asks its DNS, and returns the message that a client would get.
    pub(crate) async fn ask(&self, name: &str, kind: &str) -> Option<Vec<u8>> {
        self.exchange(responder::build_query(name, kind, &QueryOptions::default(), 1).unwrap())
            .await
    }

    /// Sends its DNS a message, and returns the first one that a client would get.
    pub(crate) async fn exchange(&self, bytes: Vec<u8>) -> Option<Vec<u8>> {
        let (source, transport) = (SocketAddr::from(([127, 0, 0, 1], 5_353)), DnsTransport::Tcp);
        let front = &self.shared.dns.front;
        let incoming = IncomingQuery { bytes: &bytes, transport, source };
        let (outgoing, reply) = {
            let (mut worker, mut reply) = (front.worker(), Vec::new());
            (front.respond(&front.moment(), &incoming, &mut worker, &mut reply), reply)
        };
        match outgoing {
            QueryDisposition::Reply(_) => Some(reply),
            QueryDisposition::Fetch(lacks) => {
                Arc::clone(front).complete(lacks, bytes, transport, source).await
            }
            QueryDisposition::ForPrimary => front.begin_as_primary(&incoming)?.await.next(),
            QueryDisposition::Ignore => None,
        }
    }

    /// Ends in order. The others are not told.
    pub(crate) async fn stop(&self) {
        let cluster = lock(&self.shared.cluster).take();
        let Some(mut cluster) = cluster else { return };
        self.shared.stop.cancel();
        cluster.stop_calls().await;
        let mut tasks = std::mem::take(&mut *lock(&self.shared.tasks));
        while tasks.join_next().await.is_some() {}
        self.shared.catalog.keeper.shut_down().await;
        cluster.stop_pools().await;
    }
}

/// The limit of open files that the agent divides.
const OPEN_FILES: u64 = 4_096;
