//! Starts an agent from its configuration, in the order documented in the `server` module.

pub(crate) mod identity;
pub(crate) mod readiness;
pub(crate) mod settings;
pub(crate) mod takeover;

use std::error::Error as _;
use std::net::SocketAddr;
use std::sync::Arc;

use arc_swap::ArcSwap;
use lictor_agent::{Agent, AgentOptions, ContainerFeed};
use lictor_api::router::HttpService;
use lictor_api::{ApiServices, HttpRules};
use lictor_base::accept::ConnectionLimiter;
use lictor_base::durable;
use lictor_base::supervise::process::new_rng;
use lictor_base::supervise::{TaskGroup, in_current_sim_process};
use lictor_base::tls::AgentTls;
use lictor_cluster::raft::DataDir;
use lictor_cluster::rpc::TcpDialer;
use lictor_config::{Config, ConfigOutline, ConfigSources, LOOPBACK_REMEDY, LoadedConfig};
use lictor_state::publish::ViewReader;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::address::{AddressMonitor, AddressState, InitialAddress, match_templates};
use crate::api_backend::{MainLoopRequest, RunningAgentHandle};
use crate::catalog_access::{CatalogAccess, CatalogBackend};
use crate::cluster::coordinates::CoordinateReporter;
use crate::cluster::{ClusterContext, ClusterService, RpcEndpoint};
use crate::diagnostics::problems::ProblemExchange;
use crate::dns::DnsServer;
use crate::dns::overlay::OwnState;
use crate::dns::prefetch::PrefetchSelector;
use crate::dns::secondaries::SecondaryNotifier;
use crate::enrolment::{self, CertificateRenewer, DuplicateGuard, GossipKeyFetcher};
use crate::host::{Host, ProcessResources};
use crate::http::{CONNECTION_METRICS, HttpListener, HttpServerContext};
use crate::process::banner::Banner;
use crate::process::data_dir::monitor_data_dir;
use crate::process::open_files::OpenFileBudget;
use crate::process::pid_file::PidFile;
use crate::relay::RelayHandler;
use crate::running::{RunningAgent, ShutdownTokens};
use crate::sockets::ServerSockets;
use crate::start::readiness::wait_until_ready;
use crate::start::settings::AgentIdentity;
use crate::start::takeover::ConsulTakeover;
use crate::telemetry::log::LogHandle;
use crate::telemetry::metrics::MetricsRecorder;
use crate::telemetry::{gauges, statsd};
use crate::tokens::check_server_acls;
use crate::tokens::reloader::{TokenReloader, forward_service_token};
use crate::tokens::validity::report_invalid_tokens;
use crate::watches::WatchSet;
use crate::{ServerError, accepted_files, certificates, debug_config};

/// Starts an agent and reports that it is ready.
pub(crate) async fn start(
    LoadedConfig { mut config, outline, warnings, files, tolerated, .. }: LoadedConfig,
    sources: ConfigSources,
    host: &dyn Host,
) -> Result<RunningAgent, ServerError> {
    let (data_dir, identity, address) = lock_data_dir_and_load_identity(&config, host)?;
    match_templates(&mut config, address.ip);
    let tls = AgentTls::new(&config.tls, settings::server_cert_names(&config))?;
    config.dns_signing.check_keys()?;
    let sockets = host.bind_sockets(&config, &tls)?;
    let http = sockets.http_addresses();
    let cluster = sockets.cluster.addresses.clone();
    let identity = AgentIdentity { dns: sockets.dns_addresses(), ..identity };
    let process =
        host.set_up_process(&config, &build_banner(&config, &identity, &http, &cluster))?;
    log_startup_warnings(&warnings, &sockets);
    if config.is_cluster_on_loopback {
        tracing::info!("the RPC and gossip ports listen only on loopback: {LOOPBACK_REMEDY}");
    }
    address.explanation.iter().for_each(|text| tracing::info!("{text}"));
    // This precedes the first registration, after which clients depend on the files.
    let defining_files = accepted_files::record(files, &config, &sources).await;
    let prepared = PreparedAgent {
        config,
        sources,
        defining_files,
        outline,
        identity,
        data_dir,
        sockets,
        tls,
        process,
    };
    let running = Box::pin(start_components(prepared, address.state, host)).await?;
    accepted_files::report(&tolerated, &running.problems);
    running.publish_config_notices(&[]);
    let RunningAgent { config, identity, .. } = &running;
    host.report_ready(config, &build_banner(config, identity, &http, &cluster));
    Ok(running)
}

/// An agent that has its configuration and resources, but no running components.
struct PreparedAgent {
    config: Config,
    sources: ConfigSources,
    defining_files: Vec<String>,
    outline: ConfigOutline,
    identity: AgentIdentity,
    data_dir: Option<DataDir>,
    sockets: ServerSockets,
    tls: AgentTls,
    process: ProcessResources,
}

/// Starts all components on the bound sockets, then waits until the agent is registered in the
/// catalog.
async fn start_components(
    PreparedAgent {
        config,
        sources,
        defining_files,
        outline,
        identity,
        data_dir,
        sockets,
        tls,
        process,
    }: PreparedAgent,
    address: AddressState,
    host: &dyn Host,
) -> Result<RunningAgent, ServerError> {
    let ProcessResources { log: log_level, metrics, files } = process;
    let pid_file = config.settings.pid_file.as_deref().map(PidFile::write).transpose()?;
    if let Some(marker) = config.new_data_dir_marker() {
        durable::write_atomically(&marker, b"").map_err(ServerError::File)?;
    }
    let mut rng = new_rng();
    let credentials = enrolment::load_certificate(&config, &tls)?;
    let dialer = TcpDialer::new(tls.clone(), config.bind_addr, host.network());
    let rpc = RpcEndpoint::new(dialer, identity.advertised, &sockets.cluster);
    let shutdown = ShutdownTokens::default();
    let catalog =
        CatalogAccess::open(&config, &identity, data_dir, &rpc, host, &shutdown.http).await?;
    let backend = catalog.backend.clone();
    let identity = recover_node_id(identity, &config, &catalog.reader)?;
    let lost_address = identity.lost_address.filter(|_| !catalog.is_only_voter());
    let identity = AgentIdentity { lost_address, ..identity };
    let dns =
        DnsServer::start(sockets.dns, &config, &identity.node, &catalog, &files, &mut rng).await?;
    let guard =
        DuplicateGuard::new(&config, &identity.node, &catalog.reader, &dns.handler.responder);
    let options =
        settings::build_agent_options(&config, &identity, files.checks, &catalog, rng.u64(..));
    let agent = start_agent(options, &config, &catalog, &dns, &shutdown.agent).await?;
    let (request_sender, requests) = mpsc::channel(REQUESTS_MAX);
    let context =
        ClusterContext { config: &config, identity: &identity, catalog: &catalog, dns: &dns };
    let cluster =
        ClusterService::start(context, sockets.cluster, rpc, &files, &request_sender, rng.u64(..))
            .await?;
    let handle =
        build_agent_handle(context, &agent, &cluster, metrics, guard, &log_level, request_sender);
    let rules = share_http_rules(&config, &backend);
    let mut tasks = JoinSet::new();
    let group = &mut TaskGroup(&mut tasks, &shutdown.http);
    spawn_monitoring_tasks(&handle, &tls, group);
    let tokens = catalog.tokens.clone();
    let own_agent = agent.clone();
    group.spawn("service token", || forward_service_token(tokens, own_agent));
    let renewer = CertificateRenewer::new(context, &cluster.lan_pool, &tls, credentials);
    if let Some(renewer) = renewer {
        group.0.spawn(in_current_sim_process(renewer.run_until_stopped(shutdown.http.clone())));
    }
    if let Some(fetcher) = GossipKeyFetcher::new(context, &cluster) {
        group.spawn("gossip keys", || fetcher.run());
    }
    let monitor = AddressMonitor::new(context, address, &cluster, &handle, host.interfaces());
    group.0.spawn(in_current_sim_process(monitor.run_until_stopped(shutdown.leader.clone())));
    statsd::spawn_statsd_senders(&config.statsd, &handle, group);
    let services = Arc::clone(&handle).build_api_services(
        &rules,
        catalog.build_http_relay(&config, &shutdown.http),
        &shutdown.http,
    );
    let api = build_api_and_enable_relay(&config, &identity, services, &cluster.relay_handler);
    let http_limiter = start_http(
        sockets.http,
        &config,
        limit_http(&config, &files, &cluster),
        (api.clone(), &dns),
        group,
    );
    spawn_catalog_tasks(context, &cluster, &mut TaskGroup(group.0, &shutdown.leader));
    host.attach(&handle, &backend, group);
    wait_until_ready(&config, &agent, &catalog, &identity.node, &cluster.lan_pool).await;
    Ok(RunningAgent {
        watches: WatchSet::start(api, &config.watches, Arc::clone(&handle.failed_watches)),
        sources,
        outline,
        config,
        debug_config: Arc::clone(&handle.config),
        config_notices: Arc::clone(&handle.config_notices),
        defining_files,
        reload_count: Arc::clone(&handle.reload_count),
        identity,
        requests,
        log_level,
        metrics: handle.metrics.clone(),
        tokens: TokenReloader::new(catalog.tokens, catalog.resolver),
        rules,
        http_limiter,
        dns,
        tls,
        problems: catalog.problems,
        diagnostics: catalog.diagnostics,
        agent,
        backend,
        cluster,
        tasks,
        shutdown,
        pid_file,
    })
}

/// Builds the reloadable rules of the API, and applies their write rate to forwarded writes too.
fn share_http_rules(config: &Config, backend: &CatalogBackend) -> Arc<ArcSwap<HttpRules>> {
    let rules = Arc::new(ArcSwap::from_pointee(settings::build_http_rules(config)));
    if let Some(raft) = backend.raft() {
        let rules = Arc::clone(&rules);
        raft.limit_forwarded_writes(move || {
            rules.load().limiter.as_ref().is_none_or(|it| it.admit_forwarded_write())
        });
    }
    rules
}

fn build_agent_handle(
    ClusterContext { config, identity, catalog, dns }: ClusterContext<'_>,
    agent: &Agent,
    cluster: &ClusterService,
    metrics: MetricsRecorder,
    duplicate_guard: Arc<DuplicateGuard>,
    log: &LogHandle,
    requests: mpsc::Sender<MainLoopRequest>,
) -> Arc<RunningAgentHandle> {
    Arc::new(RunningAgentHandle {
        requests,
        identity: settings::server_identity(config, identity),
        datacenter: config.datacenter.clone(),
        domain: config.domain.clone(),
        members: cluster.lan_pool.clone(),
        role: cluster.role.clone(),
        wan_members: cluster.wan_pool.clone(),
        is_encrypted: config.encryption.is_some(),
        datacenters: catalog.datacenters.clone(),
        config: Arc::new(ArcSwap::from_pointee(debug_config::to_json(config, identity))),
        config_notices: Arc::default(),
        reload_count: Arc::default(),
        failed_watches: Arc::default(),
        metrics,
        reader: catalog.reader.clone(),
        proposer: Arc::clone(&catalog.proposer),
        agent: agent.clone(),
        diagnostics: Arc::clone(&catalog.diagnostics),
        undo_files: catalog.undo_files.clone(),
        problems: ProblemExchange::new(
            catalog,
            identity.node.clone(),
            cluster.lan_pool.clone(),
            cluster.role.clone(),
        ),
        monitors: log.monitors.clone(),
        tokens: Arc::clone(&catalog.resolver),
        duplicate_guard,
        dns: dns.handler.clone(),
        log_lines_dropped: log.dropped_line_counters(),
    })
}

/// Spawns the background tasks for metrics, user events, the history, the audit log, duplicate
/// clusters, problems, the DNS overlay and certificate expiry.
fn spawn_monitoring_tasks(
    handle: &Arc<RunningAgentHandle>,
    tls: &AgentTls,
    group: &mut TaskGroup<'_>,
) {
    let metrics = handle.metrics.clone();
    let tls = tls.clone();
    handle.members.spawn_event_delivery(&handle.agent, group);
    group.spawn("metrics", || metrics.rotate_intervals_periodically());
    let diagnostics = Arc::clone(&handle.diagnostics);
    let node = handle.identity.node.clone();
    let members = handle.members.clone();
    group.spawn("history of members", || diagnostics.record_member_changes(node, members));
    if handle.role.remote_catalog().is_none() {
        let handle = Arc::clone(handle);
        group.spawn_with_cleanup("history of services", |stop| async move {
            handle.diagnostics.history.run(&handle, &stop).await;
        });
    }
    if handle.diagnostics.audit.is_some() {
        let diagnostics = Arc::clone(&handle.diagnostics);
        let problems = handle.problems.own.clone();
        group.spawn("audit log", || async move {
            if let Some(log) = &diagnostics.audit {
                log.save_continuously(&problems).await;
            }
        });
    }
    let guard = Arc::clone(&handle.duplicate_guard);
    let members = handle.members.clone();
    group.spawn("duplicate cluster", || guard.run(members));
    let exchange = Arc::clone(&handle.problems);
    let problems = handle.problems.own.clone();
    group.spawn("problems", || exchange.run());
    let overlay = Arc::clone(&handle.dns.responder.overlay);
    let proposer = Arc::clone(&handle.proposer);
    group.spawn("DNS overlay", || overlay.track_sync(proposer));
    group.spawn("certificates", || certificates::monitor_certificate_expiry(tls, problems));
}

/// Spawns the background tasks that read or write the catalog, such as the leader loop. The local
/// agent's service sync and the HTTP API are started separately.
fn spawn_catalog_tasks(
    context: ClusterContext<'_>,
    cluster: &ClusterService,
    tasks: &mut TaskGroup<'_>,
) {
    let ClusterContext { config, identity, catalog, dns } = context;
    let node = &identity.node;
    let responder = &dns.handler.responder;
    let members = &cluster.lan_pool;
    let CatalogAccess { reader, proposer, backend, .. } = catalog.clone();
    if !config.settings.disable_coordinates {
        let reporter = CoordinateReporter {
            node: node.clone(),
            members: members.clone(),
            reader: reader.clone(),
            proposer: Arc::clone(&proposer),
            view_has_coordinates: backend.raft().is_some(),
        };
        tasks.spawn("coordinates", || reporter.run());
    }
    let diagnostics = Arc::clone(&catalog.diagnostics);
    let own_node = node.clone();
    let problems = catalog.problems.clone();
    tasks.spawn("consumers", || diagnostics.track_consumers(own_node, problems));
    if config.acl.enabled || config.may_adopt_acls() {
        let catalog = catalog.clone();
        tasks.spawn("own tokens", || report_invalid_tokens(catalog));
    }
    if config.settings.log_missing_rules {
        let diagnostics = Arc::clone(&catalog.diagnostics);
        tasks.spawn("missing rules", || diagnostics.report_missing_rules_periodically());
    }
    let raft = match &backend {
        CatalogBackend::Raft(raft) => raft,
        CatalogBackend::Remote(remote) => {
            let responder = Arc::clone(responder);
            let cache = remote.cache.clone();
            let selector = PrefetchSelector { responder, cache, members: members.clone() };
            tasks.spawn("prefetch", || selector.run());
            if let Some(data_dir) = config.data_dir.clone() {
                let problems = catalog.problems.clone();
                tasks.spawn("data directory", || monitor_data_dir(data_dir, problems));
            }
            return;
        }
    };
    let zones = Arc::clone(&responder.zones);
    tasks.spawn("dynamic zones", || zones.keep_updated());
    let sources: Vec<_> = config
        .dns_addrs()
        .iter()
        .map(|ip| if ip.is_unspecified() { config.bind_addr } else { *ip })
        .collect();
    let notifier = SecondaryNotifier::new(&dns.handler, sources);
    tasks.spawn("secondaries", || notifier.run());
    let log = raft.clone();
    tasks.spawn("Raft log age", || gauges::sample_log_age(log));
    crate::leader::spawn_tasks(context, cluster, raft, tasks);
}

fn build_banner<'a>(
    config: &'a Config,
    identity: &'a AgentIdentity,
    http: &'a [String],
    cluster: &'a [SocketAddr],
) -> Banner<'a> {
    Banner {
        node: &identity.node,
        node_id: &identity.id,
        datacenter: &config.datacenter,
        is_server: config.server,
        is_bootstrap: config.bootstrap,
        advertised: identity.advertised,
        http,
        dns: &identity.dns,
        cluster,
    }
}

/// Builds the API router and starts serving the requests that other agents relay to it.
fn build_api_and_enable_relay(
    config: &Config,
    identity: &AgentIdentity,
    services: ApiServices,
    relayed: &RelayHandler,
) -> Arc<dyn HttpService> {
    let stop = services.stop.clone();
    let api = Arc::new(lictor_api::router(settings::build_api_options(config, identity), services));
    relayed.open(api.clone(), config.http.header_bytes_max, stop);
    api
}

fn limit_http(
    config: &Config,
    files: &OpenFileBudget,
    cluster: &ClusterService,
) -> ConnectionLimiter {
    let max = files.http_connections;
    let per_client_max = config.limits.http_max_conns_per_client;
    ConnectionLimiter::new(CONNECTION_METRICS, max, per_client_max)
        .sharing(max - files.shared_connections, &cluster.shared_connections)
}

/// Serves the API on every listener.
fn start_http(
    listeners: Vec<HttpListener>,
    config: &Config,
    limiter: ConnectionLimiter,
    (api, dns): (Arc<dyn HttpService>, &DnsServer),
    TaskGroup(tasks, stop): &mut TaskGroup<'_>,
) -> Arc<ConnectionLimiter> {
    let http_limiter = Arc::new(limiter);
    let context = HttpServerContext::new(api, &http_limiter, config.http.header_bytes_max, stop);
    for listener in listeners {
        tasks.spawn(in_current_sim_process(
            listener.serve(context.clone(), dns.dns_over_https_service()),
        ));
    }
    http_limiter
}

/// Logs the configuration's warnings, and the sockets that could not be bound.
fn log_startup_warnings(config_warnings: &[String], sockets: &ServerSockets) {
    for warning in config_warnings.iter().chain(&sockets.warnings) {
        tracing::warn!("{warning}");
    }
    if let Some(error) = &sockets.cluster.wan_error {
        let reason = error.source().map(ToString::to_string);
        tracing::warn!(reason, "{error}: this server cannot join other datacenters");
    }
    if let Some(error) = &sockets.cluster_bind_error {
        let reason = error.source().map(ToString::to_string);
        tracing::warn!(
            reason,
            "{error}: this server runs standalone, and no other agent can join it"
        );
    }
}

/// Locks the data directory, then determines the node's name, ID and address. Locking first ensures
/// that no other running agent is using the node ID that is stored there.
fn lock_data_dir_and_load_identity(
    config: &Config,
    host: &dyn Host,
) -> Result<(Option<DataDir>, AgentIdentity, InitialAddress), ServerError> {
    let data_dir = config.data_dir.as_deref().map(DataDir::open).transpose()?;
    check_server_acls(config)?;
    ConsulTakeover::find_pending_import(config)
        .map(|takeover| takeover.copy_id_tokens_and_keyrings())
        .transpose()?;
    let id =
        identity::load_or_create_node_id(config.node_id.as_deref(), config.data_dir.as_deref())?;
    let address = InitialAddress::choose(config, &[], &*host.interfaces())?;
    let identity = AgentIdentity {
        node: identity::resolve_node_name(config.node_name.as_ref())?,
        id: id.text,
        is_id_new: id.is_new,
        advertised: address.ip,
        lost_address: address.state.is_withdrawn().then(|| address.state.lost_address()),
        dns: Vec::new(),
    };
    Ok((data_dir, identity, address))
}

/// Restores the node ID from the catalog if the `node-id` file was lost. With a new ID, the catalog
/// would reject this node's registrations for as long as it considers the node with the old ID
/// alive.
fn recover_node_id(
    identity: AgentIdentity,
    config: &Config,
    reader: &ViewReader,
) -> Result<AgentIdentity, ServerError> {
    let view = reader.load();
    let (Some(data_dir), Some(entry)) = (&config.data_dir, view.node(identity.node.folded()))
    else {
        return Ok(identity);
    };
    let has_same_address = entry.node.address.ip() == Some(identity.advertised);
    if !identity.is_id_new || !has_same_address || entry.node.id.is_empty() {
        return Ok(identity);
    }
    let id = entry.node.id.clone();
    tracing::warn!("the file `node-id` was lost; the catalog knows this node as {id}");
    identity::persist_node_id(&id, data_dir)?;
    Ok(AgentIdentity { id, is_id_new: false, ..identity })
}

async fn start_agent(
    mut options: AgentOptions,
    config: &Config,
    catalog: &CatalogAccess,
    dns: &DnsServer,
    stop: &CancellationToken,
) -> Result<Agent, ServerError> {
    let files = settings::configured_services_and_checks(config, &catalog.tokens);
    if let Some(takeover) = ConsulTakeover::find_pending_import(config) {
        takeover.import_services_and_checks(&options, &files).await?;
    }
    if let (Some(containers), Some(address)) = (&config.containers, options.node_info.address.ip())
    {
        options.containers =
            ContainerFeed::start(containers.clone(), options.node.clone(), address, stop.clone())
                .await;
    }
    let CatalogAccess { reader, proposer, resolver, tokens, .. } = catalog.clone();
    let node_info = options.node_info.clone();
    let agent = Agent::start(options, files, reader, proposer, resolver, stop.clone())?;
    dns.handler.responder.overlay.attach(OwnState { agent: agent.clone(), node_info, tokens });
    Ok(agent)
}

/// Maximum number of API requests that can queue for the main loop during a reload.
const REQUESTS_MAX: usize = 16;
