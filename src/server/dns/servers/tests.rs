//! Tests DNS on a client agent, with a server in the same process.

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use expect_test::{Expect, expect};
use futures_util::FutureExt as _;
use hickory_proto::op::Message;
use lictor_base::model::config::dns::DnsConfig;
use lictor_base::model::config::forward::ForwardConfig;
use lictor_base::model::limits::EXCERPT_INSTANCES_MAX;
use lictor_base::model::name::{Datacenter, NodeName, ServiceName};
use lictor_base::model::number::Revision;
use lictor_base::model::report::explanation::ExplainRequest;
use lictor_base::model::time::Now;
use lictor_cluster::remote::{
    CatalogCache, CatalogCacheOptions, ServerRoute, SubscriberKind, handle_subscription,
};
use lictor_dns::forward::{Forwarder, ForwarderHost};
use lictor_dns::responder::{self, DnsTransport, IncomingQuery, QueryOptions, text};
use lictor_dns::zone::ZoneSet;
use lictor_state::acl::{AclsDisabled, Authorizer};
use lictor_state::catalog::apply::apply;
use lictor_state::catalog::{Catalog, Command, ExcerptKey, Reply, View};
use lictor_state::cluster::{RpcCall, RpcError, RpcFuture, RpcMethod, RpcTransport as Calls};
use lictor_state::publish::{ViewPublisher, ViewReader, view_channel};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::cluster::datacenters::DatacenterRouter;
use crate::dns::DnsCatalog;
use crate::dns::explain::explain_query;
use crate::dns::handler::DnsHandler;
use crate::dns::responder::DnsResponder;

/// An in-process server that a test agent reaches through `LoopbackTransport`.
pub(in crate::dns) struct TestServer {
    catalog: Mutex<Catalog>,
    publisher: ViewPublisher,
    reader: ViewReader,
    handler: DnsHandler,
    pub(in crate::dns) is_up: watch::Sender<bool>,
    calls: AtomicUsize,
}

pub(in crate::dns) fn dns_config(datacenter: &str, node: &str) -> DnsConfig {
    DnsConfig::new(Datacenter::new(datacenter).unwrap(), NodeName::new(node).unwrap())
}

pub(in crate::dns) fn new_handler(catalog: DnsCatalog, config: DnsConfig) -> DnsHandler {
    // The future is ready immediately, because there are no recursor host names to resolve.
    let forwarder =
        Forwarder::new(&ForwardConfig::default(), ForwarderHost::default()).now_or_never();
    let forwarder = forwarder.unwrap().unwrap();
    let tokens = Arc::new(AclsDisabled);
    let forwarder = Arc::new(forwarder);
    let mut rng = fastrand::Rng::with_seed(1);
    let responder =
        DnsResponder::new(catalog, tokens, config, ZoneSet::default(), forwarder, &mut rng);
    DnsHandler::new(responder, &mut rng)
}

impl TestServer {
    fn new() -> Arc<Self> {
        Self::with_datacenters("dc1", None)
    }

    /// Creates a server in `datacenter`, with an optional router to other datacenters.
    pub(in crate::dns) fn with_datacenters(
        datacenter: &str,
        others: Option<DatacenterRouter>,
    ) -> Arc<Self> {
        let (publisher, reader) = view_channel();
        let handler = new_handler(
            DnsCatalog::Local(reader.clone(), others, None),
            dns_config(datacenter, "s1"),
        );
        let catalog = Mutex::default();
        let is_up = watch::Sender::new(true);
        let server =
            Self { catalog, publisher, reader, handler, is_up, calls: AtomicUsize::new(0) };
        server.apply(serde_json::json!({"op": "reap_tombstones", "revision": 0}));
        Arc::new(server)
    }

    pub(in crate::dns) fn apply(&self, command: serde_json::Value) {
        let command: Command = serde_json::from_value(command).unwrap();
        let mut catalog = self.catalog.lock();
        let revision = Revision(catalog.table_revisions().applied.0.max(1) + 1);
        let (reply, changes) = apply(&mut catalog, revision, Now(0), &command);
        assert_eq!(reply, Reply::Done(revision));
        self.publisher.publish_changes(View::new(catalog.clone()), &changes);
    }

    fn register(&self, node: &str, address: &str, service: &str) {
        self.apply(serde_json::json!({
            "op": "register", "node": node, "machine": {"address": address},
            "service": {"id": service, "name": service},
        }));
    }
}

pub(in crate::dns) struct LoopbackTransport(pub(in crate::dns) Arc<TestServer>);

impl Calls for LoopbackTransport {
    fn call(&self, to: SocketAddr, call: RpcCall) -> RpcFuture<'_> {
        let server = &self.0;
        server.calls.fetch_add(1, Ordering::Relaxed);
        let mut is_up = server.is_up.subscribe();
        let answer = async move {
            match call.method {
                RpcMethod::Subscribe => {
                    handle_subscription(
                        &server.reader,
                        &lictor_cluster::remote::SharedSubscriberState::default(),
                        SubscriberKind::LocalDc,
                        &call.body,
                        Default::default,
                    )
                    .await
                }
                RpcMethod::Resolve => server.handler.answer_forwarded_query(&call.body).await,
                method => panic!("{method:?}"),
            }
        };
        Box::pin(async move {
            tokio::select! {
                biased;
                _ = is_up.wait_for(|is_up| !is_up) => {
                    Err(RpcError::Unanswered { to, reason: "it is gone".to_owned() })
                }
                answer = answer => answer,
            }
        })
    }
}

/// A client agent with a DNS responder.
pub(in crate::dns) struct TestAgent {
    handler: DnsHandler,
    stop: CancellationToken,
    tasks: JoinSet<()>,
}

impl TestAgent {
    pub(in crate::dns) fn start(server: &Arc<TestServer>) -> Self {
        Self::start_with_config(server, dns_config("dc1", "own"))
    }

    pub(in crate::dns) fn start_with_config(server: &Arc<TestServer>, config: DnsConfig) -> Self {
        let route = ServerRoute::new(1);
        route.set_servers(&[SocketAddr::from(([10, 0, 0, 1], 8300))]);
        let always = vec![
            ExcerptKey::Node(NodeName::new("own").unwrap()),
            ExcerptKey::Service(ServiceName::new("consul").unwrap()),
        ];
        let options = CatalogCacheOptions {
            pinned: always,
            file: None,
            method: RpcMethod::Subscribe,
            now: Now(0),
        };
        let cache =
            CatalogCache::new(Arc::new(LoopbackTransport(Arc::clone(server))), route, options);
        let stop = CancellationToken::new();
        let mut tasks = JoinSet::new();
        tasks.spawn(cache.clone().run(stop.clone()));
        let handler = new_handler(DnsCatalog::Cached(cache), config);
        Self { handler, stop, tasks }
    }

    /// Sends the comma-separated `questions` and compares a transcript of the answers, which also
    /// shows whether a server was needed.
    ///
    /// The `.dns` test files check that the rest of each message is the same as on a server.
    pub(in crate::dns) async fn check(&self, questions: &str, expected: Expect) {
        let mut output = String::new();
        for question in questions.split(", ") {
            let (name, qtype) = question.split_once(' ').unwrap();
            let (suffix, reply) = self.query(name, qtype, &QueryOptions::default()).await;
            writeln!(output, "{question}{suffix}").unwrap();
            let reply = text::normalize_for_comparison(&text::format_message(&reply));
            let is_relevant =
                |line: &&str| ["status", "ede", "answer"].iter().any(|word| line.starts_with(word));
            for line in reply.lines().filter(is_relevant) {
                writeln!(output, "  {}", line.split(", flags").next().unwrap()).unwrap();
            }
        }
        expected.assert_eq(&output);
    }

    async fn query(
        &self,
        name: &str,
        qtype: &str,
        options: &QueryOptions,
    ) -> (&'static str, Vec<u8>) {
        let bytes = responder::build_query(name, qtype, options, 7).unwrap();
        let transport = DnsTransport::Udp;
        let source = SocketAddr::from(([127, 0, 0, 1], 5353));
        let incoming = IncomingQuery { bytes: &bytes, transport, source };
        let (reply, is_deferred) = self.handler.exchange(&incoming).await.unwrap();
        (if is_deferred { " asks a server" } else { "" }, reply)
    }

    /// Returns the number of instances that the explanation of `web.service.consul` lists.
    async fn count_explained_instances(&self) -> usize {
        let request = ExplainRequest {
            name: "web.service.consul".to_owned(),
            qtype: "A".to_owned(),
            transport: DnsTransport::Udp,
            udp_size: None,
            dnssec_ok: false,
            client: [127, 0, 0, 1].into(),
        };
        let viewer = Authorizer::allow_all();
        let explanation = explain_query(&self.handler.responder, &request, &viewer, None).await;
        explanation.unwrap().unwrap().names[0].instances.len()
    }

    pub(in crate::dns) async fn stop(mut self) {
        self.stop.cancel();
        while self.tasks.join_next().await.is_some() {}
    }
}

#[tokio::test(start_paused = true)]
async fn only_first_query_contacts_a_server() {
    let server = TestServer::new();
    server.register("n1", "10.0.0.1", "web");
    let agent = TestAgent::start(&server);
    agent
        .check(
            "web.service.consul A",
            expect![[r#"
        web.service.consul A asks a server
          status NOERROR
          answer web.service.consul. 0 IN A 10.0.0.1
    "#]],
        )
        .await;
    sleep(Duration::from_secs(1)).await;
    let calls = server.calls.load(Ordering::Relaxed);
    agent
        .check(
            "web.service.consul A, v1.web.service.consul A",
            expect![[r#"
        web.service.consul A
          status NOERROR
          answer web.service.consul. 0 IN A 10.0.0.1
        v1.web.service.consul A
          status NXDOMAIN
          ede 0 Other: 0 of 1 instances carry the tag
    "#]],
        )
        .await;
    assert_eq!(server.calls.load(Ordering::Relaxed), calls);
    server.register("n2", "10.0.0.2", "web");
    sleep(Duration::from_secs(1)).await;
    agent
        .check(
            "web.service.consul SRV",
            expect![[r#"
        web.service.consul SRV
          status NOERROR
          answer web.service.consul. 0 IN SRV 1 1 0 n1.node.dc1.consul.
          answer web.service.consul. 0 IN SRV 1 1 0 n2.node.dc1.consul.
    "#]],
        )
        .await;
    // Node `n1` was cached as part of the service's data, but the agent has not subscribed to the
    // node itself. A name that does not exist needs a server until it is frequent.
    let questions = "n1.node.consul A, none.service.consul A, none.service.consul A";
    agent
        .check(
            questions,
            expect![[r#"
        n1.node.consul A asks a server
          status NOERROR
          answer n1.node.consul. 0 IN A 10.0.0.1
        none.service.consul A asks a server
          status NXDOMAIN
          ede 0 Other: no such service
        none.service.consul A asks a server
          status NXDOMAIN
          ede 0 Other: no such service
    "#]],
        )
        .await;
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn outage_serves_stale_answers_and_never_nxdomain() {
    let server = TestServer::new();
    server.register("n1", "10.0.0.1", "web");
    server.apply(serde_json::json!({
        "op": "prepared_query_create", "id": "11111111-0000-0000-0000-000000000000",
        "name": "best", "service": {"service": "web"}, "dns_ttl": "9s",
    }));
    let agent = TestAgent::start(&server);
    let questions = "web.service.consul A, best.query.consul A, 1.0.0.10.in-addr.arpa PTR, \
        worst.query.consul A";
    agent
        .check(
            questions,
            expect![[r#"
        web.service.consul A asks a server
          status NOERROR
          answer web.service.consul. 0 IN A 10.0.0.1
        best.query.consul A asks a server
          status NOERROR
          answer best.query.consul. 9 IN A 10.0.0.1
        1.0.0.10.in-addr.arpa PTR asks a server
          status NOERROR
          answer 1.0.0.10.in-addr.arpa. 0 IN PTR n1.node.dc1.consul.
        worst.query.consul A asks a server
          status NXDOMAIN
    "#]],
        )
        .await;
    server.is_up.send_replace(false);
    sleep(Duration::from_secs(60)).await;
    agent
        .check(
            questions,
            expect![[r#"
                web.service.consul A
                  status NOERROR
                  ede 3 Stale Answer: current as of 60 s ago
                  answer web.service.consul. 0 IN A 10.0.0.1
                best.query.consul A asks a server
                  status NOERROR
                  ede 3 Stale Answer: current as of 60 s ago
                  answer best.query.consul. 0 IN A 10.0.0.1
                1.0.0.10.in-addr.arpa PTR asks a server
                  status NOERROR
                  ede 3 Stale Answer: current as of 60 s ago
                  answer 1.0.0.10.in-addr.arpa. 0 IN PTR n1.node.dc1.consul.
                worst.query.consul A asks a server
                  status SERVFAIL
                  ede 23 Network Error: the name is not cached, and no server has answered
            "#]],
        )
        .await;
    agent
        .check(
            "db.service.consul A, n1.node.consul A",
            expect![[r#"
        db.service.consul A asks a server
          status SERVFAIL
          ede 23 Network Error: the name is not cached, and no server has answered
        n1.node.consul A asks a server
          status NOERROR
          ede 3 Stale Answer: current as of 60 s ago
          answer n1.node.consul. 0 IN A 10.0.0.1
    "#]],
        )
        .await;
    server.register("n2", "10.0.0.2", "db");
    server.is_up.send_replace(true);
    // The answers stay stale until the subscription is open again.
    sleep(Duration::from_secs(5)).await;
    agent
        .check(
            "n2.node.consul A",
            expect![[r#"
        n2.node.consul A asks a server
          status NOERROR
          answer n2.node.consul. 0 IN A 10.0.0.2
    "#]],
        )
        .await;
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn oversized_service_is_resolved_by_a_server_or_from_its_last_answer() {
    let server = TestServer::new();
    for number in 0..=EXCERPT_INSTANCES_MAX {
        // All instances share one address, so that the answer is short.
        server.register(&format!("n{number}"), "10.0.0.1", "web");
    }
    server.register("own", "10.0.0.1", "web");
    let agent = TestAgent::start(&server);
    agent
        .check(
            "web.service.consul A, web.service.consul A",
            expect![[r#"
        web.service.consul A asks a server
          status NOERROR
          answer web.service.consul. 0 IN A 10.0.0.1
        web.service.consul A asks a server
          status NOERROR
          answer web.service.consul. 0 IN A 10.0.0.1
    "#]],
        )
        .await;
    server.is_up.send_replace(false);
    sleep(Duration::from_secs(60)).await;
    agent
        .check(
            "web.service.consul A",
            expect![[r#"
        web.service.consul A asks a server
          status NOERROR
          ede 3 Stale Answer: current as of 60 s ago
          answer web.service.consul. 0 IN A 10.0.0.1
    "#]],
        )
        .await;
    assert_eq!(agent.count_explained_instances().await, 0);
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn explanation_lists_no_part_of_a_service_that_is_not_cached() {
    let server = TestServer::new();
    server.register("own", "10.0.0.1", "web");
    server.register("n2", "10.0.0.2", "web");
    let agent = TestAgent::start(&server);
    sleep(Duration::from_secs(1)).await;
    for (is_up, count) in [(false, 0), (true, 2)] {
        server.is_up.send_replace(is_up);
        sleep(Duration::from_secs(60)).await;
        assert_eq!(agent.count_explained_instances().await, count);
    }
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn large_forwarded_answers_are_retained_with_their_addresses() {
    let server = TestServer::new();
    server.apply(serde_json::json!({
        "op": "prepared_query_create", "id": "11111111-0000-0000-0000-000000000000",
        "name": "", "template": {"kind": "name_prefix_match"}, "service": {"service": "web"},
    }));
    // The SRV records alone fill the largest message.
    for number in 0..1_000_u16 {
        let [high, low] = number.to_be_bytes();
        server.register(&format!("n{number:040}"), &format!("10.0.{high}.{low}"), "web");
    }
    let agent = TestAgent::start(&server);
    let query = async |name: &str, edns| {
        let options = QueryOptions { edns, ..QueryOptions::default() };
        let reply = agent.query(&format!("{name}.query.consul"), "SRV", &options).await.1;
        let reply = Message::from_vec(&reply).unwrap();
        assert_eq!(reply.additionals.len(), reply.answers.len(), "{name}");
        (reply.answers.len(), reply.metadata.truncation)
    };
    for is_up in [true, false] {
        server.is_up.send_replace(is_up);
        for name in (0..20).map(|number| format!("q{number:02}")) {
            assert_eq!(query(&name, QueryOptions::default().edns).await, (12, true));
        }
        assert_eq!(query("q00", None).await, (3, false));
    }
    agent.stop().await;
}
