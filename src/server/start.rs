//! Configuration → a running agent, in the order that the room's head states.

use std::error::Error as _;
use std::sync::Arc;

use arc_swap::ArcSwap;
use lictor_agent::{Agent, AgentOptions};
use lictor_api::ApiServices;
use lictor_api::router::HttpService;
use lictor_base::accept::ConnectionLimiter;
use lictor_base::model::name::NodeName;
use lictor_base::supervise::{TaskSupervisor, in_current_process};
use lictor_base::tls::AgentTls;
use lictor_cluster::raft::{DataDir, RaftNode};
use lictor_config::{Config, ConfigOutline, ConfigSources, LoadedConfig};
use lictor_state::acl::TokenResolver;
use lictor_state::cluster::Proposer;
use lictor_state::publish::ViewReader;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::server::banner::{self, Banner};
use crate::server::catalog_access::CatalogAccess;
use crate::server::cluster::members::Members;
use crate::server::cluster::{ClusterService, Own, ServerCalls};
use crate::server::coordinates::NetworkPosition;
use crate::server::dns::Dns;
use crate::server::dns::front::Front;
use crate::server::http::{CLIENT_METRICS, Hall, HttpListener};
use crate::server::leading::Leading;
use crate::server::open_files::OpenFiles;
use crate::server::pid_file::PidFile;
use crate::server::program::{ProgramHandle, ProgramRequest};
use crate::server::relay::RelayedRequests;
use crate::server::running::{Running, Stops};
use crate::server::settings::{self, Identity};
use crate::server::settle::settle;
use crate::server::sockets::{Inherited, Sockets};
use crate::server::takeover::Takeover;
use crate::server::telemetry::catalog_log::CatalogLog;
use crate::server::telemetry::log::{self, LogHandle};
use crate::server::telemetry::metrics::Metrics;
use crate::server::telemetry::statsd;
use crate::server::watches::Watches;
use crate::server::{ServerFault, certificates, debug_config, identity, memory};

/// Starts an agent and says that it is ready.
pub(in crate::server) async fn start(
    LoadedConfig { config, outline, warnings, .. }: LoadedConfig,
    sources: ConfigSources,
    inherited: Inherited,
) -> Result<Running, ServerFault> {
    let (data_dir, identity) = identify(&config)?;
    let tls = AgentTls::new(&config.tls, settings::server_names(&config))?;
    let sockets = Sockets::bind(&config, &tls, inherited)?;
    let http_addresses = sockets.http_addresses();
    let identity = Identity { dns: sockets.dns_addresses(), ..identity };
    announce(&config, &identity, &http_addresses, &sockets);
    let warnings = [warnings, sockets.warnings.clone()].concat();
    let log_level = start_log(&config, &warnings, sockets.without_cluster.as_ref())?;
    let page = config.ui.clone();
    let starting =
        start_parts(config, (sources, outline), identity, data_dir, (sockets, tls), log_level);
    let running = Box::pin(starting).await?;
    banner::print_ready(&http_addresses, &running.identity.dns, &page);
    Ok(running)
}

/// Starts all parts of the agent on their sockets, and waits until the catalog knows this agent.
async fn start_parts(
    config: Config,
    (sources, outline): (ConfigSources, ConfigOutline),
    identity: Identity,
    data_dir: Option<DataDir>,
    (sockets, tls): (Sockets, AgentTls),
    log_level: LogHandle,
) -> Result<Running, ServerFault> {
    let files = OpenFiles::claim();
    let metrics = Metrics::install(config.metric_names.clone());
    let pid_file = config.settings.pid_file.as_deref().map(PidFile::write).transpose()?;
    let mut rng = generator();
    let calls = ServerCalls::new(&config, identity.advertised, &sockets.cluster, tls.clone());
    let (stops, seed) = (Stops::default(), rng.u64(..));
    let catalog =
        CatalogAccess::open(&config, &identity, data_dir, &calls, seed, &stops.http).await?;
    let CatalogAccess { reader, propose, keeper, .. } = catalog.clone();
    let identity = recover_node_id(identity, &config, &reader)?;
    let tokens = catalog.known_tokens(&config, &identity.node);
    let dns = Dns::start(
        sockets.dns,
        &config,
        &identity.node,
        catalog.for_dns(),
        &tokens,
        &files,
        &mut rng,
    )
    .await?;
    let options = settings::agent_options(&config, &identity, files.checks, &tls, rng.u64(..));
    let agent = start_agent(options, &config, &reader, &propose, &stops.agent).await?;
    let (request_sender, requests) = mpsc::channel(REQUESTS_MAX);
    let own = Own { config: &config, identity: &identity, catalog: &catalog, dns: &dns };
    let cluster =
        ClusterService::start(own, sockets.cluster, calls, &files, &request_sender, rng.u64(..))
            .await?;
    let program = program(own, &agent, &cluster, metrics, tokens, &log_level, request_sender);
    let shown = Arc::clone(&program.config);
    let rules = Arc::new(ArcSwap::from_pointee(settings::api_rules(&config)));
    let mut tasks = spawn_maintenance(&program, &tls, &stops.http);
    statsd::spawn(&config.statsd, &program, &stops.http, &mut tasks);
    let services = program.services(&rules, catalog.relay(&config, &stops.http), &stops.http);
    let api = open_api(&config, &identity, services, &cluster.relayed);
    let clients =
        start_http(sockets.http, &config, &files, (api.clone(), &dns), &stops.http, &mut tasks);
    let (members, stop) = (&cluster.members, &stops.leading);
    spawn_catalog_tasks(&config, &identity.node, &catalog, members, &dns.front, stop, &mut tasks);
    settle(&config, &agent, &catalog, &identity.node, members).await;
    Ok(Running {
        watches: Watches::start(api, &config.watches),
        sources,
        outline,
        config,
        shown,
        identity,
        requests,
        log_level,
        rules,
        clients,
        dns,
        tls,
        agent,
        keeper,
        cluster,
        tasks,
        stops,
        pid_file,
    })
}

/// What the API learns from this program.
fn program(
    Own { config, identity, catalog, dns }: Own<'_>,
    agent: &Agent,
    cluster: &ClusterService,
    metrics: Metrics,
    tokens: Arc<dyn TokenResolver>,
    log: &LogHandle,
    requests: mpsc::Sender<ProgramRequest>,
) -> Arc<ProgramHandle> {
    Arc::new(ProgramHandle {
        requests,
        own: settings::own(config, identity),
        members: cluster.members.clone(),
        role: cluster.role.clone(),
        servers: cluster.servers.clone(),
        is_encrypted: config.encryption.is_some(),
        datacenters: catalog.datacenters.clone(),
        config: Arc::new(ArcSwap::from_pointee(debug_config::shown(config, identity))),
        metrics,
        reader: catalog.reader.clone(),
        propose: Arc::clone(&catalog.propose),
        agent: agent.clone(),
        recall: Arc::clone(&catalog.recall),
        monitors: log.monitors.clone(),
        tokens,
        front: Arc::clone(&dns.front),
        log_lines_dropped: log.dropped(),
    })
}

/// Starts the tasks that close metric intervals and print them, give freed memory back, deliver user events and watch certificates.
fn spawn_maintenance(
    program: &ProgramHandle,
    tls: &AgentTls,
    stop: &CancellationToken,
) -> JoinSet<()> {
    let (mut tasks, metrics, tls) = (JoinSet::new(), program.metrics.clone(), tls.clone());
    let dumped = metrics.clone();
    spawn_restarting("dump of metrics", stop, &mut tasks, move |stop| {
        dumped.clone().dump_on_signal(stop)
    });
    program.members.spawn_event_delivery(&program.agent, stop, &mut tasks);
    spawn_restarting("metrics", stop, &mut tasks, move |stop| metrics.clone().keep_intervals(stop));
    let (recall, node, members) =
        (Arc::clone(&program.recall), program.own.node.clone(), program.members.clone());
    spawn_restarting("history of members", stop, &mut tasks, move |stop| {
        Arc::clone(&recall).watch_members(node.clone(), members.clone(), stop)
    });
    spawn_restarting("memory", stop, &mut tasks, memory::give_back);
    spawn_restarting("certificates", stop, &mut tasks, move |stop| {
        certificates::watch(tls.clone(), stop)
    });
    tasks
}

/// Starts the tasks that watch the catalog and write to it, besides the agent and the API.
pub(in crate::server) fn spawn_catalog_tasks(
    config: &Config,
    node: &NodeName,
    catalog: &CatalogAccess,
    members: &Members,
    front: &Arc<Front>,
    stop: &CancellationToken,
    tasks: &mut JoinSet<()>,
) {
    let CatalogAccess { reader, propose, keeper, .. } = catalog.clone();
    if !config.settings.disable_coordinates {
        let place = NetworkPosition {
            node: node.clone(),
            members: members.clone(),
            reader: reader.clone(),
            propose: Arc::clone(&propose),
            shows_coordinates: keeper.raft().is_some(),
        };
        spawn_restarting("coordinates", stop, tasks, move |stop| place.clone().tell(stop));
    }
    if config.settings.log_missing_rules {
        let recall = Arc::clone(&catalog.recall);
        spawn_restarting("missing rules", stop, tasks, move |stop| {
            Arc::clone(&recall).watch_missing(stop)
        });
    }
    let Some(raft) = keeper.raft() else {
        let (front, members) = (Arc::clone(front), members.clone());
        spawn_restarting("prefetch", stop, tasks, move |stop| {
            Arc::clone(&front).prefetch(members.clone(), stop)
        });
        return;
    };
    let (served, notifying) = (Arc::clone(front), Arc::clone(front));
    spawn_restarting("dynamic zones", stop, tasks, move |stop| {
        Arc::clone(&served).follow_zones(stop)
    });
    let sources: Vec<_> = config
        .dns_addrs()
        .iter()
        .map(|ip| if ip.is_unspecified() { config.bind_addr } else { *ip })
        .collect();
    spawn_restarting("secondaries", stop, tasks, move |stop| {
        Arc::clone(&notifying).inform_secondaries(sources.clone(), stop)
    });
    let (front, asked) = (Arc::clone(front), Arc::clone(&propose));
    spawn_restarting("age of the catalog", stop, tasks, move |stop| {
        Arc::clone(&front).watch_age(Arc::clone(&asked), stop)
    });
    let leading = Arc::new(leading(config, members.clone(), &reader, raft));
    spawn_restarting("leader", stop, tasks, move |stop| Arc::clone(&leading).run(stop));
    let node = node.clone();
    spawn_restarting("log of the catalog", stop, tasks, move |stop| {
        CatalogLog::new(&node, &reader, &propose).run(stop)
    });
}

/// Starts a task that is started again, from nothing, after a panic.
pub(in crate::server) fn spawn_restarting<F: Future<Output = ()> + Send + 'static>(
    name: &'static str,
    stop: &CancellationToken,
    tasks: &mut JoinSet<()>,
    run: impl Fn(CancellationToken) -> F + Send + 'static,
) {
    let stop = stop.clone();
    tasks.spawn(in_current_process(async move {
        let mut part = TaskSupervisor::new(name, &stop);
        while part.should_restart_after(run(stop.clone())).await {}
    }));
}

/// What this server needs for its work as the leader.
fn leading(config: &Config, members: Members, reader: &ViewReader, raft: &RaftNode) -> Leading {
    Leading {
        reader: reader.clone(),
        propose: Arc::new(raft.clone()),
        members,
        autopilot: config.autopilot.clone(),
        datacenter: config.datacenter.clone(),
        initial_management: config.acl.tokens.initial_management.clone(),
        renewals: raft.renewals(),
    }
}

/// The random generator that all others of the program are seeded from.
#[expect(clippy::disallowed_methods, reason = "chance has to begin somewhere")]
fn generator() -> fastrand::Rng {
    fastrand::Rng::new()
}

fn announce(config: &Config, identity: &Identity, http: &[String], sockets: &Sockets) {
    banner::print_banner(&Banner {
        node: &identity.node,
        node_id: &identity.id,
        datacenter: &config.datacenter,
        is_server: config.server,
        is_bootstrap: config.bootstrap,
        advertised: identity.advertised,
        http,
        dns: &identity.dns,
        cluster: &sockets.cluster.addresses,
    });
}

/// The API, which from now on answers the requests that other agents pass on.
fn open_api(
    config: &Config,
    identity: &Identity,
    services: ApiServices,
    relayed: &RelayedRequests,
) -> Arc<dyn HttpService> {
    let stop = services.stop.clone();
    let api = Arc::new(lictor_api::router(settings::api_options(config, identity), services));
    relayed.open(api.clone(), config.http.header_bytes_max, stop);
    api
}

/// Serves the API on every listener.
fn start_http(
    listeners: Vec<HttpListener>,
    config: &Config,
    files: &OpenFiles,
    (api, dns): (Arc<dyn HttpService>, &Dns),
    stop: &CancellationToken,
    tasks: &mut JoinSet<()>,
) -> Arc<ConnectionLimiter> {
    let per_client_max = config.limits.http_max_conns_per_client;
    let clients =
        Arc::new(ConnectionLimiter::new(CLIENT_METRICS, files.http_connections, per_client_max));
    let hall = Hall::new(api, &clients, config.http.header_bytes_max, stop);
    for listener in listeners {
        tasks.spawn(listener.serve(hall.clone(), dns.for_https()));
    }
    clients
}

/// Starts the log, and writes to it what the configuration warns of, and why this server cannot be reached by others.
fn start_log(
    config: &Config,
    warnings: &[String],
    without_cluster: Option<&ServerFault>,
) -> Result<LogHandle, ServerFault> {
    let handle = log::start(&config.log).map_err(ServerFault::File)?;
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    if let Some(fault) = without_cluster {
        let reason = fault.source().map(ToString::to_string);
        tracing::warn!(reason, "{fault}: this server works alone, and no other agent can join it");
    }
    Ok(handle)
}

/// Locks the data dir, then finds this node's name, id and address. The lock comes first, because another agent may be
/// using the id that is stored there.
fn identify(config: &Config) -> Result<(Option<DataDir>, Identity), ServerFault> {
    let data_dir = config.data_dir.as_deref().map(DataDir::open).transpose()?;
    Takeover::due(config).map(|takeover| takeover.copy_identity()).transpose()?;
    let id = identity::node_id(config.node_id.as_deref(), config.data_dir.as_deref())?;
    let identity = Identity {
        node: identity::node_name(config.node_name.as_ref())?,
        id: id.text,
        is_new: id.is_new,
        advertised: identity::advertised(config.advertise_addr, config.bind_addr)?,
        dns: Vec::new(),
    };
    Ok((data_dir, identity))
}

/// Takes the node's id from the catalog where its file was lost: the catalog refuses registrations of a node under a new
/// id as long as it counts as alive under the old one.
fn recover_node_id(
    identity: Identity,
    config: &Config,
    reader: &ViewReader,
) -> Result<Identity, ServerFault> {
    let view = reader.load();
    let (Some(data_dir), Some(known)) = (&config.data_dir, view.node(identity.node.folded()))
    else {
        return Ok(identity);
    };
    let is_here = known.node.address.ip() == Some(identity.advertised);
    if !identity.is_new || !is_here || known.node.id.is_empty() {
        return Ok(identity);
    }
    let id = known.node.id.clone();
    tracing::warn!("the file `node-id` was lost; the catalog knows this node as {id}");
    identity::keep_node_id(&id, data_dir)?;
    Ok(Identity { id, is_new: false, ..identity })
}

async fn start_agent(
    options: AgentOptions,
    config: &Config,
    reader: &ViewReader,
    propose: &Arc<dyn Proposer>,
    stop: &CancellationToken,
) -> Result<Agent, ServerFault> {
    let files = settings::file_definitions(config);
    if let Some(takeover) = Takeover::due(config) {
        takeover.inherit(&options, &files).await?;
    }
    let agent = Agent::start(options, files, reader.clone(), Arc::clone(propose), stop.clone())?;
    Ok(agent)
}

/// Requests of the API that may wait while a reload runs.
const REQUESTS_MAX: usize = 16;
