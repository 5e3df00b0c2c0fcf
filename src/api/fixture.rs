//! Provides an in-process single-node API for tests, without Raft or sockets.

#![allow(clippy::unwrap_used, clippy::must_use_candidate, reason = "only tests call it")]

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use axum::body::{Body, to_bytes};
use axum::http::{Request, Response};
use lictor_base::model::address::Address;
use lictor_base::model::cluster::coordinate::{Coordinate, CoordinateValues};
use lictor_base::model::cluster::event::UserEvent;
use lictor_base::model::cluster::gossip_key::{
    KeyringOperation, KeyringReport, MemberKeyringReport,
};
use lictor_base::model::cluster::member::{Member, MemberStatus};
use lictor_base::model::cluster::name_claim::NameClaim;
use lictor_base::model::config::dns::DnsSettings;
use lictor_base::model::limits::{CERTIFICATE_TTL_DEFAULT, SESSION_TTL_MIN};
use lictor_base::model::name::{Datacenter, NodeName, ServiceName};
use lictor_base::model::number::Revision;
use lictor_base::model::principal::Principal;
use lictor_base::model::report::consumers::ConsumerRecords;
use lictor_base::model::report::explanation::ExplainRequest;
use lictor_base::model::report::history::{HistoryExtract, HistoryQuery};
use lictor_base::model::report::recent_changes::{RecentChange, RecentChanges};
use lictor_base::model::session::SessionId;
use lictor_base::model::time::Now;
use lictor_config::{ConfigOutline, DownPolicy, LogLevel, ReloadOutcome};
use lictor_state::acl::{AclsDisabled, Authorizer, Denial, MissingRule, TokenResolver};
use lictor_state::catalog::apply::apply;
use lictor_state::catalog::authorize::WriteAuthorizer;
use lictor_state::catalog::command::NodeAttributes;
use lictor_state::catalog::selection::DnsProfile;
use lictor_state::catalog::severity::OutageHistory;
use lictor_state::catalog::{Catalog, Command, Reply, View};
use lictor_state::cluster::{
    ClusterStatus, LeaderContact, PeerChange, ProposeError, ProposeFuture, Proposer, RaftPeer,
    ReadConsistency,
};
use lictor_state::publish::{ViewPublisher, ViewReader, view_channel};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::relay::Relay;
use crate::router::{HttpService as _, Router};
use crate::{
    AgentBackend, ApiOptions, ApiServices, BackendFuture, ExplainFuture, FanOutFuture, HttpCaller,
    HttpRules, KeyringFuture, LogSubscription, Metric, MetricSample, MetricsSnapshot,
    MetricsWindow, OutlineSource, ReloadReport, router,
};
use lictor_agent::{Agent, AgentOptions, CheckConcurrency, FileDefinitions, ScriptPolicy};

/// Replaces Raft in tests: applies each command directly to an in-memory catalog and makes the new
/// view visible to readers.
struct FakeProposer {
    state: Mutex<(Catalog, ViewPublisher)>,
    cluster: ClusterStatus,
    /// The time at which this server was cut off from the other servers, if it was.
    isolated_at: watch::Receiver<Option<Instant>>,
    /// The caller identity (token) with which each write was proposed, in order.
    principals: Arc<Mutex<Vec<Principal>>>,
    tokens: Arc<dyn TokenResolver>,
}

impl FakeProposer {
    fn apply(&self, command: &Command) -> Reply {
        let mut state = self.state.lock();
        let (catalog, publisher) = &mut *state;
        let revision = Revision(catalog.table_revisions().applied.0 + 1);
        let (reply, changes) = apply(catalog, revision, Now(0), command);
        publisher.publish_changes(View::new(catalog.clone()), &changes);
        reply
    }

    /// Authorizes a request as the leader does, and records its principal.
    fn authorize<T>(
        &self,
        principal: &Principal,
        check: impl FnOnce(&WriteAuthorizer, &Catalog) -> Result<T, Denial>,
    ) -> Result<(), ProposeError> {
        if *principal != Principal::Agent {
            let writer = WriteAuthorizer::resolve(&*self.tokens, principal)?;
            check(&writer, &self.state.lock().0)?;
        }
        self.principals.lock().push(principal.clone());
        Ok(())
    }
}

impl Proposer for FakeProposer {
    fn propose<'a>(
        &'a self,
        principal: &'a Principal,
        command: Command,
    ) -> ProposeFuture<'a, Reply> {
        Box::pin(async move {
            self.authorize(principal, |writer, catalog| writer.authorize(catalog, &command))?;
            match self.cluster.leader {
                Some(_) => Ok(self.apply(&command)),
                None => Err(ProposeError::NoLeader),
            }
        })
    }

    fn renew_session<'a>(
        &'a self,
        principal: &'a Principal,
        session: SessionId,
    ) -> ProposeFuture<'a, ()> {
        let result =
            self.authorize(principal, |writer, catalog| writer.require_session(catalog, session));
        Box::pin(async { result })
    }

    fn read_barrier(&self, _consistency: ReadConsistency) -> ProposeFuture<'_, ()> {
        let result = self.cluster.leader.map(|_| ()).ok_or(ProposeError::NoLeader);
        Box::pin(async move {
            if self.isolated_at.borrow().is_none() {
                return result;
            }
            sleep(Duration::from_secs(7)).await;
            Err(ProposeError::NoLeader)
        })
    }

    fn wait_for_leader_loss(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        let mut isolated_at = self.isolated_at.clone();
        Box::pin(async move {
            let at = isolated_at.wait_for(Option::is_some).await.ok().and_then(|at| *at);
            match at {
                Some(at) => sleep_until(at + Duration::from_secs(8)).await,
                None => std::future::pending().await,
            }
        })
    }

    fn change_raft_peers<'a>(
        &'a self,
        principal: &'a Principal,
        change: PeerChange,
    ) -> ProposeFuture<'a, ()> {
        let result = self.authorize(principal, |writer, _| writer.require_operator());
        Box::pin(async move { result.and(Err(ProposeError::Peers(format!("{change:?}")))) })
    }

    fn cluster_status(&self) -> ClusterStatus {
        self.cluster.clone()
    }

    fn leader_contact(&self) -> LeaderContact {
        let has_leader = self.cluster.leader.is_some();
        let last_contact = self.cluster.last_contact;
        let isolated_for = self.isolated_at.borrow().map(|at| at.elapsed());
        LeaderContact {
            has_leader: has_leader && isolated_for.is_none(),
            last_contact: isolated_for.unwrap_or(last_contact),
            has_lease: false,
        }
    }
}

/// A backend that returns canned results.
struct StubBackend {
    /// The gossip members. If empty, `members()` panics, which lets a test simulate a handler bug.
    members: Vec<Member>,
    /// The local agent. Fired user events are delivered straight to it, since tests have no gossip
    /// pool.
    agent: Agent,
}

impl OutageHistory for StubBackend {
    fn has_lasting_outage(&self, _: &ServiceName) -> bool {
        false
    }
}

impl AgentBackend for StubBackend {
    fn reload_config(&self, _: ReloadReport) -> BackendFuture<'_, ReloadOutcome> {
        Box::pin(async { Ok(ReloadOutcome::default()) })
    }
    fn summarize_config(&self, _: OutlineSource) -> BackendFuture<'_, ConfigOutline> {
        Box::pin(async { Ok(ConfigOutline::default()) })
    }
    fn leave_cluster(&self, _: Principal) -> BackendFuture<'_> {
        Box::pin(async { Ok(()) })
    }
    fn members(&self) -> Arc<Vec<Member>> {
        assert!(!self.members.is_empty(), "no members");
        Arc::new(self.members.clone())
    }
    fn coordinate(&self) -> Coordinate {
        Coordinate::new(&CoordinateValues { height: 0.25, ..Coordinate::origin().values() })
            .unwrap()
    }
    fn wan_members(&self) -> Vec<Member> {
        self.members.iter().filter_map(Member::to_wan_member).collect()
    }
    fn run_keyring_operation(&self, _: bool, _: KeyringOperation) -> KeyringFuture<'_> {
        Box::pin(async {
            let refusal = Some("Keyring is empty (encryption not enabled)".to_owned());
            let report = KeyringReport { keys: Vec::new(), refusal };
            vec![MemberKeyringReport { node: NodeName::new("n1").unwrap(), report }]
        })
    }
    fn join_gossip_pool(&self, address: String, _: bool) -> BackendFuture<'_> {
        Box::pin(async move {
            if address == "10.0.0.2" { Ok(()) } else { Err("no response".to_owned()) }
        })
    }
    fn force_leave(&self, _: NodeName, _: bool) -> BackendFuture<'_> {
        Box::pin(async { Ok(()) })
    }
    fn force_leave_wan(&self, _: String, _: bool) -> BackendFuture<'_> {
        Box::pin(async { Ok(()) })
    }
    fn abandon_previous_cluster(&self) -> BackendFuture<'_> {
        Box::pin(async { Err("this server is not waiting for an earlier cluster".to_owned()) })
    }
    fn fire_event(&self, event: UserEvent) -> BackendFuture<'_> {
        self.agent.handle_user_event(event);
        Box::pin(async { Ok(()) })
    }
    fn debug_config(&self) -> serde_json::Value {
        serde_json::Value::Null
    }
    fn stats(&self, _: &Authorizer) -> BTreeMap<String, BTreeMap<String, String>> {
        BTreeMap::new()
    }
    fn metrics(&self, _: MetricsWindow) -> MetricsSnapshot {
        sample_metrics()
    }
    /// Ends one interval. The sender is then dropped, which ends the stream.
    fn watch_metrics_intervals(&self) -> watch::Receiver<()> {
        let (sender, intervals) = watch::channel(());
        sender.send_replace(());
        intervals
    }
    fn explain_dns<'a>(
        &'a self,
        request: &'a ExplainRequest,
        _: &'a Authorizer,
        _: Option<DnsProfile>,
    ) -> ExplainFuture<'a> {
        Box::pin(async move { Err(format!("{request:?}")) })
    }
    fn dns_settings(&self) -> DnsSettings {
        DnsSettings::default()
    }
    fn collect_recent_changes(&self) -> FanOutFuture<'_, RecentChanges> {
        let entries =
            [RecentChange::for_node(&NodeName::new("secret-db1").unwrap(), "failed")].into();
        Box::pin(async { (RecentChanges { entries, ..RecentChanges::default() }, Vec::new()) })
    }
    fn collect_missing_acl_rules(&self, _: Principal) -> FanOutFuture<'_, Vec<MissingRule>> {
        Box::pin(async { Default::default() })
    }
    fn collect_histories(&self, _: HistoryQuery) -> FanOutFuture<'_, Vec<HistoryExtract>> {
        Box::pin(async { Default::default() })
    }
    fn dismiss_vanished_service<'a>(
        &'a self,
        _: ServiceName,
        _: &'a Principal,
    ) -> FanOutFuture<'a, bool> {
        Box::pin(async { Default::default() })
    }
    fn collect_consumers(&self, _: BTreeSet<ServiceName>) -> FanOutFuture<'_, ConsumerRecords> {
        Box::pin(async { Default::default() })
    }
    fn host_info(&self) -> serde_json::Value {
        serde_json::json!({"Host": {"hostname": "secret"}})
    }
    fn subscribe_to_log(&self, _: LogLevel, _: bool) -> Result<LogSubscription, String> {
        Err("no log".to_owned())
    }
    fn now(&self) -> Now {
        Now(0)
    }
}

/// An in-process API under test.
pub struct TestApi {
    /// Applies commands that no endpoint proposes.
    pub proposer: Arc<dyn Proposer>,
    pub router: Arc<Router>,
    /// Reads the catalog directly, bypassing the API.
    pub reader: ViewReader,
    pub rules: Arc<ArcSwap<HttpRules>>,
    /// The caller identity (token) with which each write was proposed, in order.
    pub principals: Arc<Mutex<Vec<Principal>>>,
    pub stop: CancellationToken,
    isolated_at: watch::Sender<Option<Instant>>,
}

pub fn test_api(pretty: bool, leader: Option<u64>) -> TestApi {
    test_api_with_acls(pretty, leader, Arc::new(AclsDisabled), &[])
}

/// Builds the API of a server that resolves ACL tokens with `tokens` and reports `members` as its
/// gossip members.
pub fn test_api_with_acls(
    pretty: bool,
    leader: Option<u64>,
    tokens: Arc<dyn TokenResolver>,
    members: &[&str],
) -> TestApi {
    let cluster = ClusterStatus { leader, is_leader: leader.is_some(), ..ClusterStatus::default() };
    test_api_with_cluster_status(&cluster, tokens, members, |options| options.pretty = pretty)
}

/// Builds the API of a server whose Raft state is `cluster`. `configure` can adjust the API
/// options.
pub fn test_api_with_cluster_status(
    cluster: &ClusterStatus,
    tokens: Arc<dyn TokenResolver>,
    members: &[&str],
    configure: impl FnOnce(&mut ApiOptions),
) -> TestApi {
    build_test_api(cluster, tokens, members, (None, configure))
}

/// Builds a client agent that forwards requests through `relay`.
pub fn client_agent_test_api(
    relay: Arc<dyn Relay>,
    configure: impl FnOnce(&mut ApiOptions),
) -> TestApi {
    build_test_api(
        &ClusterStatus::default(),
        Arc::new(AclsDisabled),
        &["n1"],
        (Some(relay), configure),
    )
}

fn build_test_api(
    cluster: &ClusterStatus,
    tokens: Arc<dyn TokenResolver>,
    members: &[&str],
    (relay, configure): (Option<Arc<dyn Relay>>, impl FnOnce(&mut ApiOptions)),
) -> TestApi {
    let (publisher, reader) = view_channel();
    publisher.publish_and_wake_topics(View::new(Catalog::default()), []);
    let address = SocketAddr::from(([127, 0, 0, 1], 8300));
    let node = NodeName::new("n1").unwrap();
    let peers = vec![RaftPeer { id: 1, node: node.clone(), address, is_voter: true }];
    let cluster = ClusterStatus { peers, ..cluster.clone() };
    let state = Mutex::new((Catalog::default(), publisher));
    let principals = Arc::<Mutex<_>>::default();
    let isolated_at = watch::Sender::new(None);
    let proposer: Arc<dyn Proposer> = Arc::new(FakeProposer {
        state,
        cluster,
        isolated_at: isolated_at.subscribe(),
        principals: Arc::clone(&principals),
        tokens: Arc::clone(&tokens),
    });
    let mut options = ApiOptions {
        domain: "consul".to_owned(),
        ui: lictor_config::UiSettings::new(false),
        node,
        node_id: "876bacbc-fc10-d865-ab0c-9d369d5ce926".to_owned(),
        locality: None,
        datacenter: Datacenter::new("dc1").unwrap(),
        is_server: true,
        pretty: false,
        translate_wan_addrs: false,
        kv_value_bytes_max: 16,
        txn_bytes_max: 4_096,
        leader_hold: Duration::from_secs(7),
        wait_default: Duration::from_secs(300),
        wait_max: Duration::from_secs(600),
        session_ttl_min: SESSION_TTL_MIN,
        certificate_ttl: CERTIFICATE_TTL_DEFAULT,
        is_enrolled: false,
        primary_datacenter: None,
        discovery_stale_max: None,
        coordinates_enabled: true,
        logs_missing_rules: false,
        acl_down_policy: DownPolicy::ExtendCache,
        initial_management: None,
        prometheus_enabled: true,
    };
    configure(&mut options);
    let agent = start_agent(&options.node, &options.datacenter);
    let members = members.iter().map(|name| alive_member(name)).collect();
    let backend = Arc::new(StubBackend { members, agent: agent.clone() });
    let stop = CancellationToken::new();
    let rules = Arc::<ArcSwap<HttpRules>>::default();
    let services = ApiServices {
        consumers: Some(Arc::default()),
        auditor: None,
        reader: reader.clone(),
        proposer: Arc::clone(&proposer),
        agent,
        tokens,
        backend,
        rules: Arc::clone(&rules),
        stop: stop.clone(),
        relay,
        datacenters: None,
    };
    TestApi {
        proposer,
        router: Arc::new(router(options, services)),
        reader,
        rules,
        principals,
        stop,
        isolated_at,
    }
}

fn alive_member(name: &str) -> Member {
    Member {
        name: NodeName::new(name).unwrap(),
        address: [127, 0, 0, 1].into(),
        port: 8301,
        tags: Arc::default(),
        status: MemberStatus::Alive,
    }
}

/// Starts an agent with no services or checks. It gets a separate catalog so that its writes do not
/// affect the test.
fn start_agent(node: &NodeName, datacenter: &Datacenter) -> Agent {
    let (publisher, reader) = view_channel();
    let state = Mutex::new((Catalog::default(), publisher));
    let cluster = ClusterStatus::default();
    let principals = Arc::default();
    let isolated_at = watch::channel(None).1;
    let proposer = Arc::new(FakeProposer {
        state,
        cluster,
        isolated_at,
        principals,
        tokens: Arc::new(AclsDisabled),
    });
    let attributes = NodeAttributes {
        id: String::new(),
        address: Address::new("127.0.0.1").unwrap(),
        tagged_addresses: BTreeMap::new(),
        meta: BTreeMap::new(),
        locality: None,
    };
    let options = AgentOptions {
        has_old_server: watch::channel(false).1,
        node: node.clone(),
        node_info: attributes,
        awaits_address: false,
        name_claim: watch::channel(NameClaim::Held).1,
        datacenter: datacenter.clone(),
        data_dir: None,
        script_policy: ScriptPolicy::Never,
        docker_host: String::new(),
        containers: lictor_agent::ContainerFeed::default(),
        problems: lictor_base::problems::ProblemList::default(),
        tls: lictor_base::tls::AgentTls::default(),
        network: lictor_base::network::Network::System,
        check_output_bytes_max: 4096,
        flap_hold: Duration::ZERO,
        check_concurrency: CheckConcurrency::MAX,
        check_update_interval: Duration::from_secs(300),
        runs_remote_jobs: false,
        seed: 1,
    };
    let files = FileDefinitions::default();
    Agent::start(options, files, reader, proposer, Arc::new(AclsDisabled), CancellationToken::new())
        .unwrap()
}

impl TestApi {
    /// Cuts this server off from the other servers. Like a real one, it then holds reads for seven
    /// seconds, and reports the loss of the leader after eight.
    pub fn isolate(&self) {
        self.isolated_at.send_replace(Some(Instant::now()));
    }

    pub async fn request(&self, line: &str) -> Response<Body> {
        let mut parts = line.splitn(3, ' ');
        let method = parts.next().unwrap();
        let uri = parts.next().unwrap();
        let body = parts.next().unwrap_or_default().to_owned();
        let request = Request::builder().method(method).uri(uri).body(Body::from(body)).unwrap();
        self.send(request).await
    }

    pub async fn send(&self, request: Request<Body>) -> Response<Body> {
        self.send_from([127, 0, 0, 1], request).await
    }

    /// Sends a request from the given client address.
    pub async fn send_from(&self, client: [u8; 4], request: Request<Body>) -> Response<Body> {
        self.router
            .respond(
                request,
                HttpCaller { client: client.into(), loopback_port: None, agent: None },
            )
            .await
    }
}

/// Renders status, headers and body as text. A trailing newline is shown as `⏎`.
pub async fn render_response(response: Response<Body>) -> String {
    let (parts, body) = response.into_parts();
    let mut text = format!("{}\n", parts.status.as_u16());
    let mut headers: Vec<_> = parts.headers.iter().collect();
    headers.sort_by_key(|(name, _)| name.as_str());
    let omitted = ["content-length", "x-consul-default-acl-policy", "x-consul-query-backend"];
    for (name, value) in headers {
        if !omitted.contains(&name.as_str()) {
            writeln!(text, "{name}: {}", value.to_str().unwrap()).unwrap();
        }
    }
    let body = to_bytes(body, 1 << 20).await.unwrap();
    let body = String::from_utf8_lossy(&body).into_owned();
    match body.strip_suffix('\n') {
        Some(line) => format!("{text}{line}⏎"),
        None => format!("{text}{body}"),
    }
}

pub fn sample_metrics() -> MetricsSnapshot {
    let labels = vec![("path".to_owned(), "a\"b".to_owned())];
    let metric = |name: &str, value: f64| Metric { name: name.to_owned(), labels: vec![], value };
    MetricsSnapshot {
        timestamp: "2026-11-23 16:17:10 +0000 UTC".to_owned(),
        counters: vec![metric("consul.dns.stale-queries", 3.0)],
        gauges: vec![metric("consul.runtime.alloc_bytes", 1.5)],
        samples: vec![MetricSample {
            name: "consul.http.GET".to_owned(),
            labels,
            count: 2,
            sum: 3.0,
            min: 1.0,
            max: 2.0,
            mean: 1.5,
            stddev: 0.5,
            quantiles: vec![(0.5, 1.0), (0.99, f64::NAN)],
        }],
    }
}
