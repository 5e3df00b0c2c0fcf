//! Tests the catalog cache against fake servers in the same process, with a paused clock.

mod stale_servers;

mod prefetch;

mod large_services;

mod mismatch;

mod upgrade;

mod pinned;

mod eviction;

mod cluster_switch;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use expect_test::{Expect, expect};
use lictor_base::model::limits::RPC_BODY_BYTES_MAX;
use lictor_base::model::name::{NodeName, ServiceName};
use lictor_base::model::number::Revision;
use lictor_base::model::principal::Principal;
use lictor_base::model::time::Now;
use lictor_state::acl::stored::SecretHash;
use lictor_state::catalog::apply::apply;
use lictor_state::catalog::command::{CommitRestore, StageRestorePart};
use lictor_state::catalog::digest::Digest;
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::{
    Catalog, Command, CommandLevel, Excerpt, ExcerptKey, Reply, View, backup,
};
use lictor_state::cluster::{
    ProposeError, Proposer as _, RpcCall, RpcError, RpcFuture, RpcMethod, RpcTransport,
};
use lictor_state::publish::{ViewPublisher, ViewReader, view_channel};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::*;

/// A fake cluster of two servers.
struct FakeCluster {
    catalog: Mutex<Catalog>,
    servers: BTreeMap<SocketAddr, FakeServer>,
    calls: AtomicUsize,
    /// The time since the servers' last contact with the leader.
    age: Mutex<Duration>,
    /// The error with which each server rejects writes, if any.
    write_errors: Mutex<BTreeMap<SocketAddr, Result<ProposeError, RpcError>>>,
    /// The pause between prefetched pages that busy servers add.
    prefetch_pause: Mutex<Duration>,
    digest_filter: Mutex<Option<DigestFilter>>,
    /// Whether the servers reject the digest of each request, although their updates match.
    rejects_digests: AtomicBool,
    response_bytes: AtomicUsize,
    request_bytes: AtomicUsize,
}

/// Changes or removes each digest in transit.
type DigestFilter = fn(Digest) -> Option<Digest>;

struct FakeServer {
    publisher: ViewPublisher,
    reader: ViewReader,
    is_up: watch::Sender<bool>,
    shared: SharedSubscriberState,
}

struct TestClientAgent {
    cache: CatalogCache,
    stop: CancellationToken,
    tasks: JoinSet<()>,
}

fn server_address(number: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, number], 8300))
}

fn service_key(name: &str) -> ExcerptKey {
    ExcerptKey::Service(ServiceName::new(name).unwrap())
}

fn node_key(name: &str) -> ExcerptKey {
    ExcerptKey::Node(NodeName::new(name).unwrap())
}

impl FakeCluster {
    fn new() -> Arc<Self> {
        let server = |number| {
            let (publisher, reader) = view_channel();
            let is_up = watch::Sender::new(true);
            publisher.publish_and_wake_all(View::new(Catalog::default()));
            (
                server_address(number),
                FakeServer { publisher, reader, is_up, shared: SharedSubscriberState::default() },
            )
        };
        let servers = BTreeMap::from([server(1), server(2)]);
        Arc::new(Self {
            catalog: Mutex::default(),
            servers,
            calls: AtomicUsize::new(0),
            age: Mutex::default(),
            write_errors: Mutex::default(),
            prefetch_pause: Mutex::default(),
            digest_filter: Mutex::default(),
            rejects_digests: AtomicBool::new(false),
            response_bytes: AtomicUsize::new(0),
            request_bytes: AtomicUsize::new(0),
        })
    }

    /// Applies a command on all servers.
    fn apply(&self, command: serde_json::Value) -> Revision {
        self.apply_command(&serde_json::from_value(command).unwrap())
    }

    fn apply_command(&self, command: &Command) -> Revision {
        let mut catalog = self.catalog.lock();
        // Start at revision 2, because the first entry of a real Raft log is the list of servers.
        let revision = Revision(catalog.table_revisions().applied.0.max(1) + 1);
        let (reply, changes) = apply(&mut catalog, revision, Now(0), command);
        assert_eq!(reply, Reply::Done(revision));
        for server in self.servers.values() {
            server.publisher.publish_changes(View::new(catalog.clone()), &changes);
        }
        revision
    }

    /// Creates or updates a token with the given secret.
    fn set_token(&self, secret: &str, is_local: bool) {
        self.apply(serde_json::json!({
            "op": "acl_token_set", "accessor": format!("{secret:0>8}-0000-0000-0000-000000000001"),
            "secret": secret, "is_local": is_local,
        }));
    }

    fn revoke_token(&self, secret: &str) {
        let accessor = format!("{secret:0>8}-0000-0000-0000-000000000001");
        self.apply(serde_json::json!({"op": "acl_token_delete", "id": accessor}));
    }

    /// Registers an instance with one check in the given status.
    fn register(&self, node: &str, service: &str, status: &str) -> Revision {
        self.apply(serde_json::json!({
            "op": "register", "node": node, "machine": {"address": "10.0.0.9"},
            "service": {"id": service, "name": service},
            "checks": [{"id": service, "status": status, "output": "as ever", "service_id": service}],
        }))
    }

    fn deregister(&self, node: &str, service: &str) -> Revision {
        let target = serde_json::json!({"service": service});
        self.apply(serde_json::json!({"op": "deregister", "node": node, "target": target}))
    }

    fn set_servers_up(&self, is_up: bool) {
        for server in self.servers.values() {
            server.is_up.send_replace(is_up);
        }
    }

    fn call_count(&self) -> usize {
        self.calls.load(Ordering::Relaxed)
    }

    /// Starts a client agent that is configured with both servers.
    fn start_agent(self: &Arc<Self>, file: Option<PathBuf>, now: Now) -> TestClientAgent {
        self.start_agent_with(RpcMethod::Subscribe, vec![node_key("own")], file, now)
    }

    fn start_agent_with(
        self: &Arc<Self>,
        method: RpcMethod,
        pinned: Vec<ExcerptKey>,
        file: Option<PathBuf>,
        now: Now,
    ) -> TestClientAgent {
        let route = ServerRoute::new(1);
        route.set_servers(&[server_address(1), server_address(2)]);
        let options = CatalogCacheOptions { pinned, file, method, now };
        let cache = CatalogCache::new(Arc::new(FakeTransport(Arc::clone(self))), route, options);
        let stop = CancellationToken::new();
        let mut tasks = JoinSet::new();
        tasks.spawn(cache.clone().run(stop.clone()));
        TestClientAgent { cache, stop, tasks }
    }
}

struct FakeTransport(Arc<FakeCluster>);

impl FakeTransport {
    /// Returns the configured write error of server `to`, or a successful reply.
    fn respond_to_write(&self, to: SocketAddr) -> Result<Bytes, RpcError> {
        let result = match self.0.write_errors.lock().get(&to).cloned() {
            Some(refused) => Err(refused?),
            None => Ok(serde_json::json!({"reply": {"Done": 2}, "revision": 0})),
        };
        Ok(rmp_serde::to_vec_named(&result).unwrap().into())
    }
}

impl RpcTransport for FakeTransport {
    fn call(&self, to: SocketAddr, call: RpcCall) -> RpcFuture<'_> {
        let subscriber = match call.method {
            RpcMethod::Subscribe => SubscriberKind::LocalDc,
            RpcMethod::SubscribeCrossDc => SubscriberKind::RemoteDc,
            RpcMethod::ClientRequest => {
                return Box::pin(std::future::ready(self.respond_to_write(to)));
            }
            other => panic!("{other:?}"),
        };
        self.0.calls.fetch_add(1, Ordering::Relaxed);
        let server = &self.0.servers[&to];
        let status = move || {
            let age = *self.0.age.lock();
            let is_leader = to == server_address(1) && age.is_zero();
            PublisherStatus { age, is_leader, wants_new_call: false }
        };
        let mut request: message::SubscribeRequest = decode_message(&call.body).unwrap();
        self.0.request_bytes.fetch_add(call.body.len(), Ordering::Relaxed);
        let filter = self.0.digest_filter.lock().unwrap_or(Some);
        request.digest = request.digest.and_then(filter);
        if self.0.rejects_digests.load(Ordering::Relaxed) {
            request.digest = request.digest.map(|it| it + it);
        }
        let body = encode_message(&request);
        Box::pin(async move {
            let mut is_up = server.is_up.subscribe();
            let gone = async { drop(is_up.wait_for(|is_up| !is_up).await) };
            tokio::select! {
                biased;
                () = gone => {
                    let reason = "it is gone".to_owned();
                    Err(RpcError::Unanswered { to, reason })
                }
                answer = handle_subscription(&server.reader, &server.shared, subscriber, &body, status) => {
                    let bytes = answer.as_ref().map_or(0, Bytes::len);
                    assert!(bytes <= RPC_BODY_BYTES_MAX);
                    self.0.response_bytes.fetch_add(bytes, Ordering::Relaxed);
                    let mut response: message::SubscribeResponse = decode_message(&answer?)?;
                    response.prefetch_pause += *self.0.prefetch_pause.lock();
                    filter_digests(&mut response, filter);
                    Ok(encode_message(&response))
                }
                () = sleep(call.timeout) => panic!("the server did not respond in time"),
            }
        })
    }
}

fn filter_digests(response: &mut message::SubscribeResponse, filter: DigestFilter) {
    for (_, bytes) in &mut response.changed {
        let excerpt: Excerpt = decode_message(bytes).unwrap();
        *bytes = encode_message(&Excerpt { digest: excerpt.digest.and_then(filter), ..excerpt });
    }
    if let Some(page) = &mut response.prefetch {
        page.digest = page.digest.and_then(filter);
    }
}

impl TestClientAgent {
    fn set_own_token(&self, secret: &'static str) {
        let list = Box::new(|| vec![SecretHash::from_secret(secret)]);
        self.cache.set_own_tokens(OwnTokens { list, are_required: true });
    }

    fn format_services(&self) -> String {
        let view = self.cache.reader().load_full();
        let mut output = String::new();
        let nodes = view.catalog_of_nodes();
        let names: BTreeSet<_> =
            view.services().chain(nodes.services()).map(|it| &it.name).collect();
        for name in names {
            let is_cached = view.can_answer_for_service(name.folded());
            let catalog: &Catalog = if is_cached { &view } else { &nodes };
            let Some(entry) = catalog.service(name.folded()) else { continue };
            write!(output, "{name}{}:", if is_cached { "" } else { " (in part)" }).unwrap();
            for ((node, _), instance) in &entry.instances {
                write!(output, " {node} {}", instance.status()).unwrap();
            }
            output.push('\n');
        }
        output
    }

    #[expect(clippy::needless_pass_by_value, reason = "keeps the test cases short")]
    fn assert_services(&self, expected: Expect) {
        expected.assert_eq(&self.format_services());
    }

    /// Aborts the agent's tasks without a final write of the cache file.
    async fn kill(mut self) {
        self.tasks.shutdown().await;
    }

    async fn stop(mut self) {
        self.stop.cancel();
        while let Some(ended) = self.tasks.join_next().await {
            ended.unwrap();
        }
    }
}

/// Advances the paused clock far enough for updates to arrive.
async fn wait_for_updates() {
    sleep(Duration::from_secs(1)).await;
}

#[tokio::test(start_paused = true)]
async fn subscribed_service_stays_up_to_date() {
    let cluster = FakeCluster::new();
    cluster.register("n1", "web", "passing");
    let agent = cluster.start_agent(None, Now(0));
    assert_eq!(agent.cache.subscribe(&service_key("web")).await, Ok(SubscribeOutcome::Cached));
    agent.assert_services(expect![[r#"
        web: n1 passing
    "#]]);
    cluster.register("n1", "web", "critical");
    cluster.register("n2", "web", "passing");
    cluster.register("n2", "db", "passing");
    wait_for_updates().await;
    agent.assert_services(expect![[r#"
        web: n1 critical n2 passing
    "#]]);
    cluster.deregister("n1", "web");
    cluster.deregister("n2", "web");
    wait_for_updates().await;
    agent.assert_services(expect![]);
    // The service stays cached even though it has no instances left.
    assert!(agent.cache.is_cached(&service_key("web")));
    let calls = cluster.call_count();
    sleep(Duration::from_secs(250)).await;
    assert_eq!(cluster.call_count(), calls, "the agent does not poll");
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn snapshot_restore_requests_one_full_sync() {
    let cluster = FakeCluster::new();
    cluster.register("own", "web", "passing");
    let bytes = backup::encode(&cluster.catalog.lock()).into();
    let agent = cluster.start_agent(None, Now(0));
    let mut waiter = agent.cache.reader().register_waiter(vec![Topic::Restore]);
    let mut is_sync_requested =
        async || timeout(Duration::from_secs(1), waiter.changed()).await.is_ok();
    cluster.register("own", "db", "passing");
    assert!(!is_sync_requested().await);

    let restore = "r1".to_owned();
    let part = StageRestorePart { restore: restore.clone(), number: 0, bytes };
    cluster.apply_command(&Command::StagePart(part));
    cluster.apply_command(&Command::Restore(CommitRestore {
        restore,
        parts: 1,
        grace: None,
        level: CommandLevel::FLOOR,
        keeps_check_history: true,
        keeps_check_settings: true,
        has_failovers: false,
        revives_tokens: false,
        source: None,
    }));
    assert!(is_sync_requested().await);
    agent.assert_services(expect![[r#"
        web (in part): own passing
    "#]]);

    cluster.register("own", "db", "passing");
    assert!(!is_sync_requested().await);
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn node_and_service_excerpts_are_kept_apart() {
    let cluster = FakeCluster::new();
    cluster.register("own", "web", "passing");
    cluster.register("own", "db", "passing");
    let agent = cluster.start_agent(None, Now(0));
    wait_for_updates().await;
    agent.assert_services(expect![[r#"
        db (in part): own passing
        web (in part): own passing
    "#]]);
    assert_eq!(agent.cache.subscribe(&service_key("web")).await, Ok(SubscribeOutcome::Cached));
    cluster.register("own", "web", "warning");
    cluster.register("n1", "web", "passing");
    wait_for_updates().await;
    agent.assert_services(expect![[r#"
        db (in part): own passing
        web: n1 passing own warning
    "#]]);
    // The local node's checks keep their output, because the agent compares its own checks with
    // them.
    let view = agent.cache.reader().load_full();
    assert!(view.node("own").unwrap().checks.values().all(|check| check.output == "as ever"));
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn nonexistent_names_are_not_cached() {
    let cluster = FakeCluster::new();
    let agent = cluster.start_agent(None, Now(0));
    wait_for_updates().await;
    for number in 0..10_000 {
        let key = service_key(&format!("made-up-{number}"));
        assert_eq!(agent.cache.subscribe(&key).await, Ok(SubscribeOutcome::Absent));
        assert!(!agent.cache.is_cached(&key));
    }
    assert_eq!(agent.cache.shared.state.lock().excerpts.revisions().count(), 1);
    assert_eq!(agent.cache.in_flight_count(), 0);
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn cache_ages_but_survives_outage() {
    let cluster = FakeCluster::new();
    cluster.register("n1", "web", "passing");
    let agent = cluster.start_agent(None, Now(0));
    assert_eq!(agent.cache.subscribe(&service_key("web")).await, Ok(SubscribeOutcome::Cached));
    wait_for_updates().await;
    assert_eq!(agent.cache.time_since_last_confirmation(), Duration::ZERO);
    cluster.set_servers_up(false);
    sleep(Duration::from_secs(60)).await;
    assert_eq!(agent.cache.time_since_last_confirmation().as_secs(), 60);
    let unknown = agent.cache.subscribe(&service_key("db")).await.unwrap_err();
    expect!["no server answers: no answer from 10.0.0.2:8300: it is gone"]
        .assert_eq(&unknown.to_string());
    cluster.register("n2", "web", "passing");
    agent.assert_services(expect![[r#"
        web: n1 passing
    "#]]);
    cluster.set_servers_up(true);
    sleep(Duration::from_secs(2)).await;
    assert_eq!(agent.cache.time_since_last_confirmation(), Duration::ZERO);
    agent.assert_services(expect![[r#"
        web: n1 passing n2 passing
    "#]]);
    cluster.set_servers_up(false);
    sleep(Duration::from_secs(10)).await;
    cluster.set_servers_up(true);
    sleep(Duration::from_secs(2)).await;
    assert_eq!(
        agent.cache.time_since_last_confirmation(),
        Duration::ZERO,
        "the age resets even though nothing changed"
    );
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn empty_cache_starts_with_zero_age() {
    let cluster = FakeCluster::new();
    cluster.set_servers_up(false);
    let agent = cluster.start_agent(None, Now(1_797_971_206_000));
    sleep(Duration::from_secs(3)).await;
    assert_eq!(agent.cache.time_since_last_confirmation().as_secs(), 3);
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn cache_is_restored_from_file_without_servers() {
    let cluster = FakeCluster::new();
    let dir = tempfile::tempdir().unwrap();
    let file = Some(dir.path().join("catalog"));
    cluster.register("n1", "web", "passing");
    let agent = cluster.start_agent(file.clone(), Now(1_000_000));
    assert_eq!(agent.cache.subscribe(&service_key("web")).await, Ok(SubscribeOutcome::Cached));
    wait_for_updates().await;
    agent.stop().await;
    cluster.set_servers_up(false);
    let agent = cluster.start_agent(file.clone(), Now(1_061_000));
    assert_eq!(agent.cache.subscribe(&service_key("web")).await, Ok(SubscribeOutcome::Cached));
    assert_eq!(agent.cache.time_since_last_confirmation().as_secs(), 60);
    agent.assert_services(expect![[r#"
        web: n1 passing
    "#]]);
    agent.stop().await;
    // After a crash, the agent restores both the updates from a second earlier and the cache's age.
    cluster.set_servers_up(true);
    let agent = cluster.start_agent(file.clone(), Now(1_070_000));
    cluster.register("n2", "web", "warning");
    assert_eq!(agent.cache.subscribe(&service_key("db")).await, Ok(SubscribeOutcome::Absent));
    wait_for_updates().await;
    cluster.set_servers_up(false);
    wait_for_updates().await;
    agent.kill().await;
    let agent = cluster.start_agent(file.clone(), Now(1_101_000));
    agent.assert_services(expect![[r#"
        web: n1 passing n2 warning
    "#]]);
    assert_eq!(agent.cache.time_since_last_confirmation().as_secs(), 30);
    agent.stop().await;
    // A corrupt cache file is treated as missing.
    let path = file.clone().unwrap();
    let mut bytes = fs_err::read(&path).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs_err::write(&path, bytes).unwrap();
    let agent = cluster.start_agent(file, Now(1_061_000));
    assert!(!agent.cache.is_cached(&service_key("web")));
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn idle_excerpts_are_evicted_if_they_are_prefetched() {
    let cluster = FakeCluster::new();
    cluster.register("own", "web", "passing");
    cluster.register("own", "db", "passing");
    let agent = cluster.start_agent(None, Now(0));
    for key in [service_key("web"), service_key("db")] {
        assert_eq!(agent.cache.subscribe(&key).await, Ok(SubscribeOutcome::Cached));
    }
    sleep(Duration::from_hours(5)).await;
    assert!(
        agent.cache.is_cached(&service_key("web")) && agent.cache.is_cached(&service_key("db"))
    );
    agent.cache.configure_prefetch(prefetch::scope_with_limit(100));
    for _ in 0..5 {
        sleep(Duration::from_secs(3_600)).await;
        assert!(agent.cache.is_cached(&service_key("web")));
    }
    assert!(!agent.cache.is_cached(&service_key("db")));
    assert!(agent.cache.is_cached(&node_key("own")));
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn refresh_gives_read_your_writes() {
    let cluster = FakeCluster::new();
    let agent = cluster.start_agent(None, Now(0));
    wait_for_updates().await;
    let revision = cluster.register("own", "web", "passing");
    assert_eq!(
        agent.cache.fetch_at_least_revision(&node_key("own"), revision).await,
        Ok(SubscribeOutcome::Cached)
    );
    agent.assert_services(expect![[r#"
        web (in part): own passing
    "#]]);
    // Refreshing also succeeds after a write that changes nothing.
    let revision = cluster.register("own", "web", "passing");
    assert_eq!(
        agent.cache.fetch_at_least_revision(&node_key("own"), revision).await,
        Ok(SubscribeOutcome::Cached)
    );
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn changes_are_batched_only_while_the_server_is_busy() {
    let cluster = FakeCluster::new();
    let agent = cluster.start_agent(None, Now(0));
    wait_for_updates().await;
    let mut waiter = agent.cache.reader().register_waiter(vec![Topic::Checks]);
    let mut time_changes = async |count| {
        let started = Instant::now();
        for status in ["passing", "critical"].into_iter().cycle().take(count) {
            cluster.register("own", "web", status);
            waiter.changed().await;
        }
        started.elapsed()
    };
    assert_eq!(time_changes(100).await, Duration::ZERO);
    assert!(Duration::from_millis(500) < time_changes(2_600).await);
    sleep(Duration::from_secs(5)).await;
    assert_eq!(time_changes(100).await, Duration::ZERO);
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn own_write_updates_the_cached_services_that_it_affects() {
    let cluster = FakeCluster::new();
    cluster.register("own", "web", "passing");
    cluster.register("n1", "db", "passing");
    let agent = cluster.start_agent(None, Now(0));
    for name in ["web", "db"] {
        assert_eq!(agent.cache.subscribe(&service_key(name)).await, Ok(SubscribeOutcome::Cached));
    }
    wait_for_updates().await;
    // Stop the background subscription, so that only the write can deliver the update.
    agent.stop.cancel();
    cluster.register("own", "web", "warning");
    cluster.register("own", "db", "passing");
    let own = NodeName::new("own").unwrap();
    let servers = RemoteProposer::new(agent.cache.clone(), own, Vec::new, Duration::from_secs(7));
    let command =
        serde_json::json!({"op": "register", "node": "own", "service": {"id": "db", "name": "db"}});
    servers.propose(&Principal::Agent, serde_json::from_value(command).unwrap()).await.unwrap();
    assert_eq!(agent.format_services(), "db: n1 passing own passing\nweb: own warning\n");
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn remote_datacenter_sees_only_global_tokens() {
    let cluster = FakeCluster::new();
    cluster.register("n1", "web", "passing");
    cluster.set_token("a1", false);
    cluster.set_token("b1", true);
    let other = cluster.start_agent_with(RpcMethod::SubscribeCrossDc, Vec::new(), None, Now(0));
    wait_for_updates().await;
    assert_eq!(cluster.call_count(), 0, "an agent without subscriptions makes no calls");
    let token = |secret: &str| ExcerptKey::Token(SecretHash::from_secret(secret));
    let grants = |secret: &str| {
        other.cache.reader().load().grants_for_secret(SecretHash::from_secret(secret)).is_some()
    };
    assert_eq!(other.cache.subscribe(&token("a1")).await, Ok(SubscribeOutcome::Cached));
    assert!(grants("a1"));
    for hidden in [token("b1"), token("c1"), token("anonymous"), service_key("web"), node_key("n1")]
    {
        assert_eq!(
            other.cache.subscribe(&hidden).await,
            Ok(SubscribeOutcome::Absent),
            "{hidden:?}"
        );
    }
    cluster.set_servers_up(false);
    wait_for_updates().await;
    assert!(grants("a1"), "a cached token stays valid during an outage");
    cluster.set_servers_up(true);
    wait_for_updates().await;
    cluster.apply(serde_json::json!({
        "op": "acl_token_delete", "id": "000000a1-0000-0000-0000-000000000001",
    }));
    wait_for_updates().await;
    assert!(!grants("a1"));
    other.stop().await;
}

/// A restarted agent reaches the servers at the addresses in its cache file, without the gossip
/// pool.
#[tokio::test(start_paused = true)]
async fn server_addresses_survive_restart() {
    let cluster = FakeCluster::new();
    let dir = tempfile::tempdir().unwrap();
    let file = Some(dir.path().join("held"));
    let agent = cluster.start_agent(file.clone(), Now(0));
    wait_for_updates().await;
    agent.kill().await;
    let route = ServerRoute::new(2);
    let options = CatalogCacheOptions {
        pinned: vec![node_key("own")],
        file,
        method: RpcMethod::Subscribe,
        now: Now(1_000),
    };
    let cache =
        CatalogCache::new(Arc::new(FakeTransport(Arc::clone(&cluster))), route.clone(), options);
    assert_eq!(route.servers(), [server_address(1), server_address(2)]);
    cluster.register("n1", "web", "passing");
    assert_eq!(cache.subscribe(&service_key("web")).await, Ok(SubscribeOutcome::Cached));
}

/// The bytes written for a change depend on the size of the change, not on the size of the cache.
#[tokio::test(start_paused = true)]
async fn small_change_appends_small_log_entry() {
    let cluster = FakeCluster::new();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("held");
    for number in 0..1_000 {
        cluster.register(&format!("n{number}"), "web", "passing");
    }
    let agent = cluster.start_agent(Some(path.clone()), Now(0));
    assert_eq!(agent.cache.subscribe(&service_key("web")).await, Ok(SubscribeOutcome::Cached));
    wait_for_updates().await;
    let sizes = || {
        let size = |path: PathBuf| fs_err::metadata(path).map_or(0, |file| file.len());
        (size(path.clone()), size(path.with_extension("log")))
    };
    let before = sizes();
    assert!(100_000 < before.0 + before.1, "{before:?}");
    cluster.register("n7", "web", "warning");
    wait_for_updates().await;
    let after = sizes();
    assert!(after.0 == before.0 && after.1 < before.1 + 30_000, "{before:?} {after:?}");
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn refused_write_is_retried_on_another_server() {
    let cluster = FakeCluster::new();
    cluster.register("own", "web", "passing");
    let agent = cluster.start_agent(None, Now(0));
    wait_for_updates().await;
    let local_node = NodeName::new("own").unwrap();
    let servers =
        RemoteProposer::new(agent.cache.clone(), local_node, Vec::new, Duration::from_secs(7));
    let write = || async {
        let command = serde_json::json!({"op": "kv_set", "key": "a", "value": [49]});
        let command = serde_json::from_value(command).unwrap();
        servers.propose(&Principal::Agent, command).await
    };
    for refusal in [
        Err(RpcError::Refused("this agent is about to stop".to_owned())),
        Ok(ProposeError::Stopping),
    ] {
        // Let each server fail in turn, because either may be tried first.
        for server in [1, 2] {
            cluster.write_errors.lock().insert(server_address(server), refusal.clone());
            let started = Instant::now();
            assert!(matches!(write().await, Ok(Reply::Done(_))), "{refusal:?}");
            assert!(started.elapsed() < Duration::from_secs(1));
            cluster.write_errors.lock().clear();
        }
    }
    // A write that may have been applied must not be retried.
    let lost = RpcError::Unanswered { to: server_address(1), reason: "it is gone".to_owned() };
    let errors = [1, 2].map(|server| (server_address(server), Err(lost.clone())));
    cluster.write_errors.lock().extend(errors);
    assert_eq!(write().await, Err(ProposeError::Unknown));
    // If both servers refuse the write, their error is returned once the proposer's `hold_timeout`
    // has expired.
    let stops = [1, 2].map(|server| (server_address(server), Ok(ProposeError::Stopping)));
    cluster.write_errors.lock().extend(stops);
    let started = Instant::now();
    assert_eq!(write().await, Err(ProposeError::Stopping));
    assert_eq!(started.elapsed().as_secs(), 7);
    agent.stop().await;
}
