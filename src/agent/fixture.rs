//! Provides test helpers: definition builders, an in-memory catalog, a fake prober, and a harness
//! that runs an agent against them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use lictor_base::model::address::Address;
use lictor_base::model::cluster::name_claim::NameClaim;
use lictor_base::model::definition::{CheckDefinition, Probe, ProbeTiming, ServiceDefinition};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::locality::Locality;
use lictor_base::model::name::{CheckId, Datacenter, NodeName, ServiceId, ServiceName};
use lictor_base::model::number::Revision;
use lictor_base::model::principal::Principal;
use lictor_base::model::session::SessionId;
use lictor_base::model::time::Now;
use lictor_state::acl::AclsDisabled;
use lictor_state::catalog::apply::CachedCatalog;
use lictor_state::catalog::command::NodeAttributes;
use lictor_state::catalog::history::CatalogVersion;
use lictor_state::catalog::view::ExcerptSet;
use lictor_state::catalog::{Catalog, Command, ExcerptKey, Reply, View, apply};
use lictor_state::cluster::{
    ClusterStatus, LeaderContact, PeerChange, ProposeError, ProposeFuture, Proposer,
    ReadConsistency,
};
use lictor_state::publish::{ViewPublisher, ViewReader, view_channel};
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::probe::{ProbeFuture, ProbeResult, Prober};
use crate::{
    Agent, AgentError, AgentOptions, CheckConcurrency, FileDefinitions, LocalView, ScriptPolicy,
};

pub(crate) fn node(name: &str) -> NodeName {
    NodeName::new(name).unwrap()
}

pub(crate) fn service_id(id: &str) -> ServiceId {
    ServiceId::new(id).unwrap()
}

pub(crate) fn check_id(id: &str) -> CheckId {
    CheckId::new(id).unwrap()
}

pub(crate) fn node_info() -> NodeAttributes {
    NodeAttributes {
        id: "11111111-2222-3333-4444-555555555555".to_owned(),
        address: Address::Ip(IpAddr::V4(Ipv4Addr::LOCALHOST)),
        tagged_addresses: BTreeMap::new(),
        meta: BTreeMap::new(),
        locality: None,
    }
}

/// Builds a service that uses `id` as both its ID and its name.
pub(crate) fn service(id: &str, checks: Vec<CheckDefinition>) -> ServiceDefinition {
    let checks = checks.into_iter();
    let with_service = |check| CheckDefinition { service_id: Some(service_id(id)), ..check };
    ServiceDefinition {
        port: 80,
        checks: checks.map(with_service).collect(),
        ..ServiceDefinition::new(service_id(id), ServiceName::new(id).unwrap())
    }
}

pub(crate) fn check(id: &str, probe: Probe) -> CheckDefinition {
    CheckDefinition {
        id: check_id(id),
        name: id.to_owned(),
        notes: String::new(),
        service_id: None,
        initial_status: None,
        probe,
        success_before_passing: 0,
        failures_before_warning: 0,
        failures_before_critical: 0,
        output_bytes_max: None,
        deregister_after: None,
        token: String::new(),
    }
}

pub(crate) fn ttl_check(id: &str, seconds: u64) -> CheckDefinition {
    check(id, Probe::Ttl { ttl: Duration::from_secs(seconds) })
}

/// Builds a periodic check. `FakeProber` determines its results.
pub(crate) fn interval_check(id: &str, interval_s: u64) -> CheckDefinition {
    let timing =
        ProbeTiming { interval: Duration::from_secs(interval_s), timeout: Duration::from_secs(10) };
    check(id, Probe::Tcp { address: String::new(), tls: None, timing })
}

pub(crate) fn script_check(id: &str) -> CheckDefinition {
    let second = Duration::from_secs(1);
    let timing = ProbeTiming { interval: second, timeout: second };
    check(id, Probe::Script { args: vec!["/bin/true".to_owned()], timing })
}

pub(crate) fn alias_check(id: &str, node: Option<&str>, service: Option<&str>) -> CheckDefinition {
    let node = node.map(|name| NodeName::new(name).unwrap());
    check(id, Probe::Alias { node, service: service.map(service_id) })
}

/// Formats a `LocalView` with one line per service and check.
pub(crate) fn format_local(local: &LocalView) -> String {
    let mut lines = Vec::new();
    for (id, service) in &local.services {
        let port = service.definition.port;
        lines.push(format!("service {id}:{port} {:?}", service.origin));
    }
    for (id, check) in &local.checks {
        let origin = check.origin;
        let status = check.status;
        let output = &check.output;
        lines.push(format!("check {id} {origin:?} {status} {output:?}"));
    }
    lines.join("\n")
}

/// Formats a node's catalog entry with one line per service and check.
pub(crate) fn format_catalog(view: &View, node: &str) -> String {
    let Some(entry) = view.node(node) else { return "no node".to_owned() };
    let mut lines = Vec::new();
    for service in entry.services.values() {
        lines.push(format!("service {}:{}", service.id, service.port));
    }
    for check in entry.checks.values() {
        lines.push(format!("check {} {} {:?}", check.id, check.status, check.output));
    }
    lines.join("\n")
}

/// An in-process `Proposer` that applies commands to a real catalog and publishes the resulting
/// views.
pub(crate) struct FakeCluster {
    state: Mutex<(Catalog, ViewPublisher)>,
    started: Instant,
    pub(crate) has_leader: AtomicBool,
    /// The commands applied so far, in order.
    pub(crate) applied: Mutex<Vec<Command>>,
    /// If set, receives the catalog after each command.
    pub(crate) versions: Mutex<Option<Vec<Catalog>>>,
    /// If set, the next proposal panics.
    pub(crate) should_panic: AtomicBool,
    /// If set, the next proposal is refused for a transient reason.
    pub(crate) should_refuse: AtomicBool,
    /// The ID of a service whose registration ACLs deny.
    pub(crate) denied_service: Mutex<Option<ServiceId>>,
    /// The time that each proposal takes, if any.
    pub(crate) latency: Mutex<Option<Duration>>,
    /// The number of proposals, including those that failed.
    pub(crate) proposal_count: AtomicUsize,
    /// The argument of the latest call to `subscribe_to_nodes`.
    pub(crate) subscribed_nodes: Mutex<BTreeSet<NodeName>>,
}

impl FakeCluster {
    pub(crate) fn start() -> (Arc<Self>, ViewReader) {
        let (publisher, reader) = view_channel();
        publisher.publish_and_wake_all(View::new(Catalog::default()));
        let cluster = Self {
            state: Mutex::new((Catalog::default(), publisher)),
            started: Instant::now(),
            has_leader: AtomicBool::new(true),
            applied: Mutex::default(),
            versions: Mutex::default(),
            should_panic: AtomicBool::new(false),
            should_refuse: AtomicBool::new(false),
            denied_service: Mutex::default(),
            latency: Mutex::default(),
            proposal_count: AtomicUsize::new(0),
            subscribed_nodes: Mutex::default(),
        };
        (Arc::new(cluster), reader)
    }

    pub(crate) fn apply(&self, command: Command) -> Reply {
        let mut state = self.state.lock();
        let (catalog, publisher) = &mut *state;
        let revision = Revision(catalog.table_revisions().applied.0 + 1);
        let (reply, changes) = apply::apply(catalog, revision, self.now(), &command);
        publisher.publish_changes(View::new(catalog.clone()), &changes);
        publisher.queue_version(CatalogVersion::after_command(catalog, &changes, None));
        self.applied.lock().push(command);
        if let Some(versions) = &mut *self.versions.lock() {
            versions.push(catalog.clone());
        }
        reply
    }

    pub(crate) fn now(&self) -> Now {
        Now(0).after(self.started.elapsed())
    }

    pub(crate) fn catalog(&self) -> Catalog {
        self.state.lock().0.clone()
    }

    pub(crate) fn applied_count(&self) -> usize {
        self.applied.lock().len()
    }
}

impl Proposer for FakeCluster {
    fn propose<'a>(
        &'a self,
        principal: &'a Principal,
        command: Command,
    ) -> ProposeFuture<'a, Reply> {
        assert_eq!(*principal, Principal::Agent, "without ACLs, the agent needs no token");
        Box::pin(async move {
            assert!(!self.should_panic.swap(false, Ordering::SeqCst), "injected catalog panic");
            self.proposal_count.fetch_add(1, Ordering::SeqCst);
            let latency = *self.latency.lock();
            if let Some(latency) = latency {
                tokio::time::sleep(latency).await;
            }
            if !self.has_leader.load(Ordering::SeqCst) {
                return Err(ProposeError::NoLeader);
            }
            if self.should_refuse.swap(false, Ordering::SeqCst) {
                return Err(ProposeError::Peers("the disk is stalled".to_owned()));
            }
            if let Command::Register(registration) = &command
                && let Some(service) = &registration.service
                && self.denied_service.lock().as_ref() == Some(&service.id)
            {
                return Err(ProposeError::Denied);
            }
            Ok(self.apply(command))
        })
    }

    fn renew_session<'a>(&'a self, _: &'a Principal, _session: SessionId) -> ProposeFuture<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    fn read_barrier(&self, _consistency: ReadConsistency) -> ProposeFuture<'_, ()> {
        Box::pin(async { Ok(()) })
    }

    fn change_raft_peers<'a>(
        &'a self,
        _: &'a Principal,
        change: PeerChange,
    ) -> ProposeFuture<'a, ()> {
        let refused = ProposeError::Peers(format!("{change:?}"));
        Box::pin(async move { Err(refused) })
    }

    fn subscribe_to_nodes(&self, nodes: &BTreeSet<NodeName>) {
        self.subscribed_nodes.lock().clone_from(nodes);
    }

    fn cluster_status(&self) -> ClusterStatus {
        let leader = self.has_leader.load(Ordering::SeqCst).then_some(1);
        ClusterStatus { leader, ..ClusterStatus::default() }
    }

    fn leader_contact(&self) -> LeaderContact {
        let has_leader = self.has_leader.load(Ordering::SeqCst);
        LeaderContact { has_leader, last_contact: Duration::ZERO, has_lease: has_leader }
    }
}

/// A prober that returns preset results without using the network.
///
/// Some check ID prefixes are special: `hang` never completes, `bug` panics inside the probe's
/// future, and `torn` panics once in `run` itself, before the future is created.
#[derive(Default)]
pub(crate) struct FakeProber {
    /// How long each run takes.
    pub(crate) delay: Mutex<Duration>,
    /// Preset results by check ID. Other checks pass with empty output.
    pub(crate) results: Mutex<BTreeMap<String, (HealthStatus, String)>>,
    /// The check ID and start time of every run.
    pub(crate) runs: Mutex<Vec<(String, Instant)>>,
}

impl FakeProber {
    pub(crate) fn set_result(&self, id: &str, status: HealthStatus, output: &str) {
        self.results.lock().insert(id.to_owned(), (status, output.to_owned()));
    }

    pub(crate) fn run_count(&self, id: &str) -> usize {
        self.runs.lock().iter().filter(|(run, _)| run == id).count()
    }
}

impl Prober for FakeProber {
    fn run(&self, definition: Arc<CheckDefinition>, _output_bytes_max: usize) -> ProbeFuture {
        let id = definition.id.to_string();
        self.runs.lock().push((id.clone(), Instant::now()));
        assert!(!id.starts_with("torn") || 1 < self.run_count(&id), "injected scheduler panic");
        let result = self.results.lock().get(&id).cloned();
        let delay = *self.delay.lock();
        Box::pin(async move {
            if !delay.is_zero() {
                advance_time(delay).await;
            }
            if id.starts_with("hang") {
                std::future::pending::<()>().await;
            }
            assert!(!id.starts_with("bug"), "injected probe panic");
            let (status, output) = result.unwrap_or((HealthStatus::Passing, String::new()));
            Some(ProbeResult { status, output })
        })
    }
}

/// A running agent with a fake cluster and a fake prober.
pub(crate) struct AgentHarness {
    pub(crate) agent: Agent,
    pub(crate) cluster: Arc<FakeCluster>,
    pub(crate) reader: ViewReader,
    pub(crate) prober: Arc<FakeProber>,
    pub(crate) stop: CancellationToken,
}

#[derive(Default)]
pub(crate) struct HarnessOptions<'a> {
    pub(crate) data_dir: Option<&'a Path>,
    pub(crate) files: FileDefinitions,
    pub(crate) containers: crate::ContainerFeed,
    /// Defaults to `ScriptPolicy::Never`.
    pub(crate) script_policy: Option<ScriptPolicy>,
    /// If set, the agent starts with its node of this catalog in a client agent's cache.
    pub(crate) cache: Option<Catalog>,
    /// The cluster of an earlier agent. Defaults to a new one.
    pub(crate) cluster: Option<(Arc<FakeCluster>, ViewReader)>,
    /// Whether the cluster starts without a leader.
    pub(crate) is_leaderless: bool,
    pub(crate) runs_remote_jobs: bool,
    pub(crate) discard_check_output: bool,
    pub(crate) locality: Option<Arc<Locality>>,
    /// Defaults to loopback.
    pub(crate) node_address: Option<IpAddr>,
    /// Defaults to 300 seconds.
    pub(crate) check_update_interval_s: Option<u64>,
}

impl AgentHarness {
    pub(crate) fn start(setup: HarnessOptions<'_>) -> Self {
        Self::try_start(setup).unwrap()
    }

    pub(crate) fn try_start(setup: HarnessOptions<'_>) -> Result<Self, AgentError> {
        let (cluster, reader) = setup.cluster.unwrap_or_else(FakeCluster::start);
        if let Some(cache) = setup.cache {
            let key = ExcerptKey::Node(node("n1"));
            let excerpt = cache.collect_for_client_cache(&key, Revision(0));
            let mut cache = CachedCatalog::default();
            cache.advance_revision(excerpt.revision);
            cache.replace_node(&node("n1"), excerpt.nodes.first());
            let view = cache.view(ExcerptSet::default());
            cluster.state.lock().1.publish_and_wake_all(view);
        }
        cluster.has_leader.store(!setup.is_leaderless, Ordering::SeqCst);
        let options = AgentOptions {
            node: node("n1"),
            awaits_address: false,
            name_claim: tokio::sync::watch::channel(NameClaim::Held).1,
            has_old_server: tokio::sync::watch::channel(false).1,
            node_info: NodeAttributes {
                locality: setup.locality,
                address: setup.node_address.map_or(node_info().address, Address::Ip),
                ..node_info()
            },
            datacenter: Datacenter::new("dc1").unwrap(),
            data_dir: setup.data_dir.map(Path::to_owned),
            script_policy: setup.script_policy.unwrap_or(ScriptPolicy::Never),
            docker_host: String::new(),
            containers: setup.containers,
            problems: lictor_base::problems::ProblemList::default(),
            tls: lictor_base::tls::AgentTls::default(),
            network: lictor_base::network::Network::System,
            check_output_bytes_max: 4096,
            flap_hold: Duration::ZERO,
            check_concurrency: CheckConcurrency::MAX,
            check_update_interval: Duration::from_secs(
                setup.check_update_interval_s.unwrap_or(300),
            ),
            runs_remote_jobs: setup.runs_remote_jobs,
            seed: 7,
        };
        let prober = Arc::new(FakeProber::default());
        let stop = CancellationToken::new();
        let agent = Agent::start_with_prober(
            prober.clone(),
            options,
            FileDefinitions { discard_check_output: setup.discard_check_output, ..setup.files },
            reader.clone(),
            cluster.clone(),
            Arc::new(AclsDisabled),
            stop.clone(),
        )?;
        Ok(Self { agent, cluster, reader, prober, stop })
    }

    /// Formats the agent's local services and checks.
    pub(crate) fn format_local(&self) -> String {
        format_local(&self.agent.local())
    }

    /// Formats the catalog entry of the agent's node.
    pub(crate) fn format_catalog(&self) -> String {
        format_catalog(&self.reader.load(), "n1")
    }

    /// Advances the virtual clock until `condition` holds, and returns the elapsed time.
    pub(crate) async fn wait_until(
        &self,
        what: &str,
        condition: impl Fn(&Self) -> bool,
    ) -> Duration {
        let started = Instant::now();
        while !condition(self) {
            assert!(
                started.elapsed() < Duration::from_secs(3600),
                "timed out waiting until {what}: {}",
                self.format_local()
            );
            // Steps grow with the elapsed time, so short waits are precise and long waits are
            // cheap.
            advance_time((started.elapsed() / 50).max(Duration::from_millis(10))).await;
        }
        started.elapsed()
    }

    /// Stops the agent and waits for its tasks to exit.
    pub(crate) async fn shutdown(self) {
        self.stop.cancel();
        self.agent.wait_until_stopped().await;
    }
}

/// Advances Tokio's paused clock by `duration`.
pub(crate) async fn advance_time(duration: Duration) {
    tokio::time::sleep(duration).await;
}

/// Returns whether the process exists and is not a zombie.
fn is_running(pid: &str) -> bool {
    let pid = pid.trim().parse().map(nix::unistd::Pid::from_raw);
    pid.is_ok_and(lictor_base::platform::process::is_running)
}

/// Waits until the processes in `pids` (one per line) have exited. Panics after 20 seconds.
pub(crate) async fn wait_for_exit(pids: &str) {
    let exited = async {
        while pids.lines().any(is_running) {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), exited)
        .await
        .unwrap_or_else(|_| panic!("processes still running: {pids}"));
}
