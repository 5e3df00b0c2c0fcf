//! A server of one to ask in-process: catalog, agent and program, without Raft and sockets.

#![allow(clippy::unwrap_used, clippy::must_use_candidate, reason = "only tests call it")]

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use arc_swap::ArcSwap;
use axum::body::{Body, to_bytes};
use axum::http::{Request, Response};
use lictor_base::model::address::Address;
use lictor_base::model::dns_config::DnsSettings;
use lictor_base::model::event::UserEvent;
use lictor_base::model::explanation::ExplainRequest;
use lictor_base::model::gossip_key::{KeyringOperation, KeyringReport, MemberKeyringReport};
use lictor_base::model::history::{HistoryEntry, HistoryLog};
use lictor_base::model::limits::SESSION_TTL_MIN;
use lictor_base::model::member::{Member, MemberStatus};
use lictor_base::model::name::{Datacenter, NodeName};
use lictor_base::model::number::Revision;
use lictor_base::model::principal::Principal;
use lictor_base::model::session::SessionId;
use lictor_base::model::time::Now;
use lictor_config::{ConfigOutline, LogLevel};
use lictor_state::acl::{AclsDisabled, Authorizer, DnsPermissions, MissingRule, TokenResolver};
use lictor_state::catalog::apply::apply;
use lictor_state::catalog::command::NodeAttributes;
use lictor_state::catalog::{Catalog, Command, Reply, View};
use lictor_state::cluster::{
    ClusterStatus, LeaderContact, PeerChange, ProposeError, ProposeFuture, Proposer, RaftPeer,
    ReadConsistency,
};
use lictor_state::publish::{ViewPublisher, ViewReader, view_channel};
use tokio_util::sync::CancellationToken;

use crate::relay::Relay;
use crate::router::{Respond as _, Router};
use crate::{
    ApiOptions, Caller, Explained, Gathered, KeyAnswers, LogLines, Metric, MetricsSnapshot,
    MetricsSpan, OutlineOf, Program, ProgramAnswer, Rules, Sample, Services, router,
};
use lictor_agent::{Agent, AgentOptions, CheckConcurrency, FileDefinitions, ScriptPolicy};

/// A leader of its own: applies and publishes, one command after the other.
struct Single {
    state: Mutex<(Catalog, ViewPublisher)>,
    cluster: ClusterStatus,
    /// Who asked for each write.
    principals: Arc<Mutex<Vec<Principal>>>,
}

impl Single {
    fn apply(&self, command: &Command) -> Reply {
        let mut state = self.state.lock().unwrap();
        let (catalog, publisher) = &mut *state;
        let revision = Revision(catalog.tables().applied.0 + 1);
        let (reply, changes) = apply(catalog, revision, Now(0), command);
        publisher.publish_changes(View::new(catalog.clone()), &changes);
        reply
    }

    fn note(&self, principal: &Principal) {
        self.principals.lock().unwrap().push(principal.clone());
    }
}

impl Proposer for Single {
    fn propose<'a>(
        &'a self,
        principal: &'a Principal,
        command: Command,
    ) -> ProposeFuture<'a, Reply> {
        self.note(principal);
        Box::pin(async move {
            match self.cluster.leader {
                Some(_) => Ok(self.apply(&command)),
                None => Err(ProposeError::NoLeader),
            }
        })
    }

    fn renew_session<'a>(
        &'a self,
        principal: &'a Principal,
        _session: SessionId,
    ) -> ProposeFuture<'a, ()> {
        self.note(principal);
        Box::pin(async { Ok(()) })
    }

    fn read_barrier(&self, _consistency: ReadConsistency) -> ProposeFuture<'_, ()> {
        let led = self.cluster.leader.map(|_| ()).ok_or(ProposeError::NoLeader);
        Box::pin(async move { led })
    }

    fn change_peers<'a>(
        &'a self,
        principal: &'a Principal,
        change: PeerChange,
    ) -> ProposeFuture<'a, ()> {
        self.note(principal);
        let refused = ProposeError::Peers(format!("{change:?}"));
        Box::pin(async move { Err(refused) })
    }

    fn cluster_status(&self) -> ClusterStatus {
        self.cluster.clone()
    }

    fn leader_contact(&self) -> LeaderContact {
        let (has_leader, last_contact) = (self.cluster.leader.is_some(), self.cluster.last_contact);
        LeaderContact { has_leader, last_contact, has_lease: false }
    }
}

/// A program that does nothing and has nothing to say.
struct Quiet {
    /// Who is seen; nobody stands for a bug that a handler may meet: `a_panic_is_a_500` asks for it.
    members: Vec<Member>,
    /// Gets the events that are fired here: there is no pool.
    agent: Agent,
}

impl Program for Quiet {
    fn reload(&self) -> ProgramAnswer<'_> {
        Box::pin(async { Ok(()) })
    }
    fn outline(&self, _: OutlineOf) -> ProgramAnswer<'_, ConfigOutline> {
        Box::pin(async { Ok(ConfigOutline::default()) })
    }
    fn leave(&self) -> ProgramAnswer<'_> {
        Box::pin(async { Ok(()) })
    }
    fn members(&self) -> Vec<Member> {
        assert!(!self.members.is_empty(), "no members");
        self.members.clone()
    }
    fn servers(&self) -> Vec<Member> {
        self.members.iter().filter_map(Member::to_wan_member).collect()
    }
    fn order_keys(&self, _: bool, _: KeyringOperation) -> KeyAnswers<'_> {
        Box::pin(async {
            let refusal = Some("Keyring is empty (encryption not enabled)".to_owned());
            let report = KeyringReport { keys: Vec::new(), refusal };
            vec![MemberKeyringReport { node: NodeName::new("n1").unwrap(), report }]
        })
    }
    fn join(&self, address: String, _: bool) -> ProgramAnswer<'_> {
        Box::pin(async move {
            if address == "10.0.0.2" { Ok(()) } else { Err("nobody answers".to_owned()) }
        })
    }
    fn force_leave(&self, _: NodeName, _: bool) -> ProgramAnswer<'_> {
        Box::pin(async { Ok(()) })
    }
    fn start_over(&self) -> ProgramAnswer<'_> {
        Box::pin(async { Err("this server is not waiting for an earlier cluster".to_owned()) })
    }
    fn fire_event(&self, event: UserEvent) -> ProgramAnswer<'_> {
        self.agent.handle_event(event);
        Box::pin(async { Ok(()) })
    }
    fn debug_config(&self) -> serde_json::Value {
        serde_json::Value::Null
    }
    fn stats(&self) -> BTreeMap<String, BTreeMap<String, String>> {
        BTreeMap::new()
    }
    fn metrics(&self, _: MetricsSpan) -> MetricsSnapshot {
        snapshot()
    }
    fn explain<'a>(
        &'a self,
        enquiry: &'a ExplainRequest,
        _: &'a Authorizer,
        _: Option<DnsPermissions>,
    ) -> Explained<'a> {
        Box::pin(async move { Err(format!("{enquiry:?}")) })
    }
    fn dns_settings(&self) -> DnsSettings {
        DnsSettings::default()
    }
    fn history(&self) -> Gathered<'_, HistoryLog> {
        let entries =
            [HistoryEntry::for_node(&NodeName::new("secret-db1").unwrap(), "failed")].into();
        Box::pin(async { (HistoryLog { since: Now(0), entries }, Vec::new()) })
    }
    fn missing_rules(&self, _: Principal) -> Gathered<'_, Vec<MissingRule>> {
        Box::pin(async { Default::default() })
    }
    fn host(&self) -> serde_json::Value {
        serde_json::json!({"Host": {"hostname": "secret"}})
    }
    fn monitor(&self, _: LogLevel, _: bool) -> Result<LogLines, String> {
        Err("no log".to_owned())
    }
    fn now(&self) -> Now {
        Now(0)
    }
}

/// A server to ask.
pub struct Server {
    pub router: Arc<Router>,
    /// Where to look without asking.
    pub reader: ViewReader,
    /// What its operator decided.
    pub rules: Arc<ArcSwap<Rules>>,
    /// Who asked for each write.
    pub principals: Arc<Mutex<Vec<Principal>>>,
    pub stop: CancellationToken,
}

pub fn server(pretty: bool, leader: Option<u64>) -> Server {
    server_with(pretty, leader, Arc::new(AclsDisabled), &[])
}

/// A server to whom tokens mean something, in a cluster of these nodes.
pub fn server_with(
    pretty: bool,
    leader: Option<u64>,
    tokens: Arc<dyn TokenResolver>,
    members: &[&str],
) -> Server {
    let cluster = ClusterStatus { leader, is_leader: leader.is_some(), ..ClusterStatus::default() };
    server_in(&cluster, tokens, members, |options| options.pretty = pretty)
}

/// A server that sees its cluster so, and for which an operator decided otherwise.
pub fn server_in(
    cluster: &ClusterStatus,
    tokens: Arc<dyn TokenResolver>,
    members: &[&str],
    decide: impl FnOnce(&mut ApiOptions),
) -> Server {
    server_of(cluster, tokens, members, (None, decide))
}

/// An agent that is no server, and passes requests on.
pub fn relaying_agent(relay: Arc<dyn Relay>, decide: impl FnOnce(&mut ApiOptions)) -> Server {
    server_of(&ClusterStatus::default(), Arc::new(AclsDisabled), &["n1"], (Some(relay), decide))
}

fn server_of(
    cluster: &ClusterStatus,
    tokens: Arc<dyn TokenResolver>,
    members: &[&str],
    (relay, decide): (Option<Arc<dyn Relay>>, impl FnOnce(&mut ApiOptions)),
) -> Server {
    let (publisher, reader) = view_channel();
    publisher.publish(View::new(Catalog::default()), []);
    let address = SocketAddr::from(([127, 0, 0, 1], 8300));
    let node = NodeName::new("n1").unwrap();
    let peers = vec![RaftPeer { id: 1, node: node.clone(), address, is_voter: true }];
    let cluster = ClusterStatus { peers, ..cluster.clone() };
    let state = Mutex::new((Catalog::default(), publisher));
    let principals = Arc::<Mutex<_>>::default();
    let propose = Arc::new(Single { state, cluster, principals: Arc::clone(&principals) });
    let mut options = ApiOptions {
        domain: "consul".to_owned(),
        page: lictor_config::UiSettings::new(false),
        node,
        node_id: "876bacbc-fc10-d865-ab0c-9d369d5ce926".to_owned(),
        datacenter: Datacenter::new("dc1").unwrap(),
        is_server: true,
        pretty: false,
        translate_wan_addrs: false,
        kv_value_bytes_max: 16,
        txn_bytes_max: 4_096,
        wait_default: Duration::from_secs(300),
        wait_max: Duration::from_secs(600),
        session_ttl_min: SESSION_TTL_MIN,
        primary_datacenter: None,
        discovery_stale_max: None,
        tells_coordinate: true,
        logs_missing_rules: false,
        answers_prometheus: true,
    };
    decide(&mut options);
    let agent = agent(&options.node, &options.datacenter);
    let members = members.iter().map(|name| member(name)).collect();
    let program = Arc::new(Quiet { members, agent: agent.clone() });
    let stop = CancellationToken::new();
    let rules = Arc::<ArcSwap<Rules>>::default();
    let services = Services {
        reader: reader.clone(),
        propose,
        agent,
        tokens,
        program,
        rules: Arc::clone(&rules),
        stop: stop.clone(),
        relay,
        datacenters: None,
    };
    Server { router: Arc::new(router(options, services)), reader, rules, principals, stop }
}

/// Somebody whom the gossip sees.
fn member(name: &str) -> Member {
    Member {
        name: NodeName::new(name).unwrap(),
        address: [127, 0, 0, 1].into(),
        port: 8301,
        tags: Arc::default(),
        status: MemberStatus::Alive,
    }
}

/// An agent that states nothing, with a catalog of its own, so that its writes do not count as ours.
fn agent(node: &NodeName, datacenter: &Datacenter) -> Agent {
    let (publisher, reader) = view_channel();
    let state = Mutex::new((Catalog::default(), publisher));
    let (cluster, principals) = (ClusterStatus::default(), Arc::default());
    let propose = Arc::new(Single { state, cluster, principals });
    let machine = NodeAttributes {
        id: String::new(),
        address: Address::new("127.0.0.1").unwrap(),
        tagged_addresses: BTreeMap::new(),
        meta: BTreeMap::new(),
    };
    let options = AgentOptions {
        node: node.clone(),
        node_info: machine,
        datacenter: datacenter.clone(),
        data_dir: None,
        script_policy: ScriptPolicy::Never,
        docker_host: String::new(),
        tls: lictor_base::tls::AgentTls::default(),
        check_output_bytes_max: 4096,
        discard_check_output: false,
        flap_hold: Duration::ZERO,
        check_concurrency: CheckConcurrency::MAX,
        check_update_interval: Duration::from_secs(300),
        runs_remote_jobs: false,
        seed: 1,
    };
    let files = FileDefinitions::default();
    Agent::start(options, files, reader, propose, CancellationToken::new()).unwrap()
}

impl Server {
    pub async fn ask(&self, line: &str) -> Response<Body> {
        let mut parts = line.splitn(3, ' ');
        let (method, uri) = (parts.next().unwrap(), parts.next().unwrap());
        let body = parts.next().unwrap_or_default().to_owned();
        let request = Request::builder().method(method).uri(uri).body(Body::from(body)).unwrap();
        self.send(request).await
    }

    pub async fn send(&self, request: Request<Body>) -> Response<Body> {
        self.send_from([127, 0, 0, 1], request).await
    }

    /// Sends a request that comes from an address.
    pub async fn send_from(&self, client: [u8; 4], request: Request<Body>) -> Response<Body> {
        self.router.respond(request, Caller { client: client.into(), agent: None }).await
    }
}

/// The whole response as text; a newline at its end is shown as `⏎`.
pub async fn show(response: Response<Body>) -> String {
    let (parts, body) = response.into_parts();
    let mut text = format!("{}\n", parts.status.as_u16());
    let mut headers: Vec<_> = parts.headers.iter().collect();
    headers.sort_by_key(|(name, _)| name.as_str());
    for (name, value) in headers {
        if name != "content-length" {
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

pub fn snapshot() -> MetricsSnapshot {
    let labels = vec![("path".to_owned(), "a\"b".to_owned())];
    let metric = |name: &str, value: f64| Metric { name: name.to_owned(), labels: vec![], value };
    MetricsSnapshot {
        timestamp: "2026-11-23 16:17:10 +0000 UTC".to_owned(),
        counters: vec![metric("consul.dns.stale-queries", 3.0)],
        gauges: vec![metric("consul.runtime.alloc_bytes", 1.5)],
        samples: vec![Sample {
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
