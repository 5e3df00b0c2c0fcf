//! Servers and an agent in one process, on virtual time.

mod old_servers;

mod prefetch;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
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
use lictor_state::catalog::{Catalog, Command, ExcerptKey, Reply, View};
use lictor_state::cluster::{
    ProposeError, Proposer as _, RpcCall, RpcError, RpcFuture, RpcMethod, RpcTransport,
};
use lictor_state::publish::{ViewPublisher, ViewReader, view_channel};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::*;

/// Two servers of one cluster, and the network to them.
struct World {
    catalog: Mutex<Catalog>,
    servers: BTreeMap<SocketAddr, Server>,
    calls: AtomicUsize,
    /// How long ago the servers heard a leader.
    age: Mutex<Duration>,
    /// What servers say of writes that they do not take.
    orders: Mutex<BTreeMap<SocketAddr, Result<ProposeError, RpcError>>>,
    /// Whether the servers have a version without prefetching.
    ignores_prefetch: AtomicBool,
    answer_bytes: AtomicUsize,
}

struct Server {
    publisher: ViewPublisher,
    reader: ViewReader,
    is_up: watch::Sender<bool>,
}

/// An agent that runs.
struct Agent {
    held: HeldCatalog,
    stop: CancellationToken,
    tasks: JoinSet<()>,
}

fn address(number: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, number], 8300))
}

fn service(name: &str) -> ExcerptKey {
    ExcerptKey::Service(ServiceName::new(name).unwrap())
}

fn node(name: &str) -> ExcerptKey {
    ExcerptKey::Node(NodeName::new(name).unwrap())
}

impl World {
    fn new() -> Arc<Self> {
        let server = |number| {
            let ((publisher, reader), is_up) = (view_channel(), watch::Sender::new(true));
            publisher.replace(View::new(Catalog::default()));
            (address(number), Server { publisher, reader, is_up })
        };
        let servers = BTreeMap::from([server(1), server(2)]);
        Arc::new(Self {
            catalog: Mutex::default(),
            servers,
            calls: AtomicUsize::new(0),
            age: Mutex::default(),
            orders: Mutex::default(),
            ignores_prefetch: AtomicBool::new(false),
            answer_bytes: AtomicUsize::new(0),
        })
    }

    /// Applies a Command at all servers.
    fn apply(&self, command: serde_json::Value) -> Revision {
        let command: Command = serde_json::from_value(command).unwrap();
        let mut catalog = self.catalog.lock().unwrap();
        // The log begins with the names of the servers.
        let revision = Revision(catalog.tables().applied.0.max(1) + 1);
        let (reply, changes) = apply(&mut catalog, revision, Now(0), &command);
        assert_eq!(reply, Reply::Done(revision));
        for server in self.servers.values() {
            server.publisher.publish_changes(View::new(catalog.clone()), &changes);
        }
        revision
    }

    /// Puts a token in place, whose secret is `secret`.
    fn token(&self, secret: &str, is_local: bool) {
        self.apply(serde_json::json!({
            "op": "acl_token_set", "accessor": format!("{secret:0>8}-0000-0000-0000-000000000001"),
            "secret": secret, "is_local": is_local,
        }));
    }

    /// Registers an instance, whose check says `status`.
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

    fn set_up(&self, is_up: bool) {
        for server in self.servers.values() {
            server.is_up.send_replace(is_up);
        }
    }

    fn call_count(&self) -> usize {
        self.calls.load(Ordering::Relaxed)
    }

    /// Starts an agent that knows both servers.
    fn agent(self: &Arc<Self>, file: Option<PathBuf>, now: Now) -> Agent {
        self.agent_by(RpcMethod::Subscribe, vec![node("own")], file, now)
    }

    fn agent_by(
        self: &Arc<Self>,
        method: RpcMethod,
        always: Vec<ExcerptKey>,
        file: Option<PathBuf>,
        now: Now,
    ) -> Agent {
        let route = ServerRoute::new(1);
        route.set_servers(&[address(1), address(2)]);
        let options = HeldOptions { always, file, method, now };
        let held = HeldCatalog::new(Arc::new(Network(Arc::clone(self))), route, options);
        let (stop, mut tasks) = (CancellationToken::new(), JoinSet::new());
        tasks.spawn(held.clone().run(stop.clone()));
        Agent { held, stop, tasks }
    }
}

struct Network(Arc<World>);

impl Network {
    /// What a server makes of a write.
    fn order(&self, to: SocketAddr) -> Result<Bytes, RpcError> {
        let said = match self.0.orders.lock().unwrap().get(&to).cloned() {
            Some(refused) => Err(refused?),
            None => Ok(serde_json::json!({"reply": {"Done": 2}, "revision": 0})),
        };
        Ok(rmp_serde::to_vec_named(&said).unwrap().into())
    }
}

impl RpcTransport for Network {
    fn call(&self, to: SocketAddr, call: RpcCall) -> RpcFuture<'_> {
        let audience = match call.method {
            RpcMethod::Subscribe => Audience::Datacenter,
            RpcMethod::SubscribeCrossDc => Audience::Abroad,
            RpcMethod::ClientRequest => return Box::pin(std::future::ready(self.order(to))),
            other => panic!("{other:?}"),
        };
        self.0.calls.fetch_add(1, Ordering::Relaxed);
        let server = &self.0.servers[&to];
        let age = || *self.0.age.lock().unwrap();
        let mut request: message::FollowRequest = decode(&call.body).unwrap();
        request.prefetch.take_if(|_| self.0.ignores_prefetch.load(Ordering::Relaxed));
        let body = encode(&request);
        Box::pin(async move {
            let mut is_up = server.is_up.subscribe();
            let gone = async { drop(is_up.wait_for(|is_up| !is_up).await) };
            tokio::select! {
                biased;
                () = gone => {
                    let reason = "it is gone".to_owned();
                    Err(RpcError::Unanswered { to, reason })
                }
                answer = answer_follower(&server.reader, audience, &body, age) => {
                    let bytes = answer.as_ref().map_or(0, Bytes::len);
                    assert!(bytes <= RPC_BODY_BYTES_MAX);
                    self.0.answer_bytes.fetch_add(bytes, Ordering::Relaxed);
                    answer
                }
                () = sleep(call.timeout) => panic!("a server answers in time"),
            }
        })
    }
}

impl Agent {
    fn show(&self) -> String {
        let view = self.held.reader().load_full();
        let mut shown = String::new();
        for entry in view.services() {
            let covered = if view.covers_service(entry.name.folded()) { "" } else { " (in part)" };
            write!(shown, "{}{covered}:", entry.name).unwrap();
            for ((node, _), instance) in &entry.instances {
                write!(shown, " {node} {}", instance.status()).unwrap();
            }
            shown.push('\n');
        }
        shown
    }

    #[expect(clippy::needless_pass_by_value, reason = "a table of cases")]
    fn check(&self, expected: Expect) {
        expected.assert_eq(&self.show());
    }

    /// Ends it without a last word.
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

/// Time enough for news to arrive. The clock is virtual.
async fn settle() {
    sleep(Duration::from_secs(1)).await;
}

#[tokio::test(start_paused = true)]
async fn what_was_asked_for_once_is_kept_up_to_date() {
    let world = World::new();
    world.register("n1", "web", "passing");
    let agent = world.agent(None, Now(0));
    assert_eq!(agent.held.follow(&service("web")).await, Ok(Followed::Held));
    agent.check(expect![[r#"
        web: n1 passing
    "#]]);
    world.register("n1", "web", "critical");
    world.register("n2", "web", "passing");
    world.register("n2", "db", "passing");
    settle().await;
    agent.check(expect![[r#"
        web: n1 critical n2 passing
    "#]]);
    world.deregister("n1", "web");
    world.deregister("n2", "web");
    settle().await;
    agent.check(expect![]);
    // That it is gone is known too.
    assert!(agent.held.is_held(&service("web")));
    let calls = world.call_count();
    sleep(Duration::from_secs(250)).await;
    assert_eq!(world.call_count(), calls, "nobody polls");
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_node_and_a_service_on_it_are_followed_together() {
    let world = World::new();
    world.register("own", "web", "passing");
    world.register("own", "db", "passing");
    let agent = world.agent(None, Now(0));
    settle().await;
    agent.check(expect![[r#"
        db (in part): own passing
        web (in part): own passing
    "#]]);
    assert_eq!(agent.held.follow(&service("web")).await, Ok(Followed::Held));
    world.register("own", "web", "warning");
    world.register("n1", "web", "passing");
    settle().await;
    agent.check(expect![[r#"
        db (in part): own passing
        web: n1 passing own warning
    "#]]);
    // The agent compares its own checks with these.
    let view = agent.held.reader().load_full();
    assert!(view.node("own").unwrap().checks.values().all(|check| check.output == "as ever"));
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn names_that_do_not_exist_leave_nothing_behind() {
    let world = World::new();
    let agent = world.agent(None, Now(0));
    settle().await;
    for number in 0..10_000 {
        let key = service(&format!("made-up-{number}"));
        assert_eq!(agent.held.follow(&key).await, Ok(Followed::Absent));
        assert!(!agent.held.is_held(&key));
    }
    assert_eq!(agent.held.shared.state.lock().unwrap().excerpts.revisions().count(), 1);
    assert_eq!(agent.held.asked_count(), 0);
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn without_servers_what_is_held_ages_and_stays() {
    let world = World::new();
    world.register("n1", "web", "passing");
    let agent = world.agent(None, Now(0));
    assert_eq!(agent.held.follow(&service("web")).await, Ok(Followed::Held));
    settle().await;
    assert_eq!(agent.held.age(), Duration::ZERO);
    world.set_up(false);
    sleep(Duration::from_secs(60)).await;
    assert_eq!(agent.held.age().as_secs(), 60);
    let unknown = agent.held.follow(&service("db")).await.unwrap_err();
    expect!["no server answers: no answer from 10.0.0.2:8300: it is gone"]
        .assert_eq(&unknown.to_string());
    world.register("n2", "web", "passing");
    agent.check(expect![[r#"
        web: n1 passing
    "#]]);
    world.set_up(true);
    sleep(Duration::from_secs(2)).await;
    assert_eq!(agent.held.age(), Duration::ZERO);
    agent.check(expect![[r#"
        web: n1 passing n2 passing
    "#]]);
    world.set_up(false);
    sleep(Duration::from_secs(10)).await;
    world.set_up(true);
    sleep(Duration::from_secs(2)).await;
    assert_eq!(agent.held.age(), Duration::ZERO, "they say so, though nothing changed");
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_agent_that_holds_nothing_holds_nothing_old() {
    let world = World::new();
    world.set_up(false);
    let agent = world.agent(None, Now(1_797_971_206_000));
    sleep(Duration::from_secs(3)).await;
    assert_eq!(agent.held.age().as_secs(), 3);
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_agent_that_starts_without_servers_knows_what_it_knew() {
    let (world, folder) = (World::new(), tempfile::tempdir().unwrap());
    let file = Some(folder.path().join("catalog"));
    world.register("n1", "web", "passing");
    let agent = world.agent(file.clone(), Now(1_000_000));
    assert_eq!(agent.held.follow(&service("web")).await, Ok(Followed::Held));
    settle().await;
    agent.stop().await;
    world.set_up(false);
    let agent = world.agent(file.clone(), Now(1_061_000));
    assert_eq!(agent.held.follow(&service("web")).await, Ok(Followed::Held));
    assert_eq!(agent.held.age().as_secs(), 60);
    agent.check(expect![[r#"
        web: n1 passing
    "#]]);
    agent.stop().await;
    // An agent that was killed knows what it had heard a second before, and how old it is.
    world.set_up(true);
    let agent = world.agent(file.clone(), Now(1_070_000));
    world.register("n2", "web", "warning");
    assert_eq!(agent.held.follow(&service("db")).await, Ok(Followed::Absent));
    settle().await;
    world.set_up(false);
    settle().await;
    agent.kill().await;
    let agent = world.agent(file.clone(), Now(1_101_000));
    agent.check(expect![[r#"
        web: n1 passing n2 warning
    "#]]);
    assert_eq!(agent.held.age().as_secs(), 30);
    agent.stop().await;
    // A damaged file is as good as none.
    let path = file.clone().unwrap();
    let mut bytes = fs_err::read(&path).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs_err::write(&path, bytes).unwrap();
    let agent = world.agent(file, Now(1_061_000));
    assert!(!agent.held.is_held(&service("web")));
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn what_nobody_asks_for_is_let_go() {
    let world = World::new();
    world.register("own", "web", "passing");
    world.register("own", "db", "passing");
    let agent = world.agent(None, Now(0));
    for key in [service("web"), service("db")] {
        assert_eq!(agent.held.follow(&key).await, Ok(Followed::Held));
    }
    for _ in 0..10 {
        sleep(Duration::from_secs(3_600)).await;
        assert!(agent.held.is_held(&service("web")));
    }
    assert!(!agent.held.is_held(&service("db")));
    assert!(agent.held.is_held(&node("own")));
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_write_is_seen_by_who_made_it() {
    let world = World::new();
    let agent = world.agent(None, Now(0));
    settle().await;
    let revision = world.register("own", "web", "passing");
    assert_eq!(agent.held.refresh(&node("own"), revision).await, Ok(Followed::Held));
    agent.check(expect![[r#"
        web (in part): own passing
    "#]]);
    // One that changes nothing is as good as any.
    let revision = world.register("own", "web", "passing");
    assert_eq!(agent.held.refresh(&node("own"), revision).await, Ok(Followed::Held));
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn agent_that_sees_an_instance_go_sees_the_one_that_took_its_place() {
    let world = World::new();
    world.register("own", "web", "passing");
    let agent = world.agent(None, Now(0));
    assert_eq!(agent.held.follow(&service("web")).await, Ok(Followed::Held));
    settle().await;
    // The news of the others is late.
    agent.stop.cancel();
    world.register("n1", "web", "passing");
    let revision = world.deregister("own", "web");
    assert_eq!(agent.held.refresh(&node("own"), revision).await, Ok(Followed::Held));
    agent.check(expect![[r#"
        web: n1 passing
    "#]]);
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn another_datacenter_learns_of_tokens_that_count_in_all_and_of_nothing_else() {
    let world = World::new();
    world.register("n1", "web", "passing");
    world.token("a1", false);
    world.token("b1", true);
    let other = world.agent_by(RpcMethod::SubscribeCrossDc, Vec::new(), None, Now(0));
    settle().await;
    assert_eq!(world.call_count(), 0, "nobody asked about anything");
    let token = |secret: &str| ExcerptKey::Token(SecretHash::from_secret(secret));
    let grants = |secret: &str| {
        other.held.reader().load().grants_for_secret(SecretHash::from_secret(secret)).is_some()
    };
    assert_eq!(other.held.follow(&token("a1")).await, Ok(Followed::Held));
    assert!(grants("a1"));
    for hidden in [token("b1"), token("c1"), token("anonymous"), service("web"), node("n1")] {
        assert_eq!(other.held.follow(&hidden).await, Ok(Followed::Absent), "{hidden:?}");
    }
    world.set_up(false);
    settle().await;
    assert!(grants("a1"), "what is known goes on");
    world.set_up(true);
    settle().await;
    world.apply(serde_json::json!({
        "op": "acl_token_delete", "id": "000000a1-0000-0000-0000-000000000001",
    }));
    settle().await;
    assert!(!grants("a1"));
    other.stop().await;
}

/// The proof that a restarted agent needs no pool: its route knows no server.
#[tokio::test(start_paused = true)]
async fn an_agent_that_starts_again_knows_where_servers_were() {
    let (world, folder) = (World::new(), tempfile::tempdir().unwrap());
    let file = Some(folder.path().join("held"));
    let agent = world.agent(file.clone(), Now(0));
    settle().await;
    agent.kill().await;
    let route = ServerRoute::new(2);
    let options = HeldOptions {
        always: vec![node("own")],
        file,
        method: RpcMethod::Subscribe,
        now: Now(1_000),
    };
    let held = HeldCatalog::new(Arc::new(Network(Arc::clone(&world))), route.clone(), options);
    assert_eq!(route.servers(), [address(1), address(2)]);
    world.register("n1", "web", "passing");
    assert_eq!(held.follow(&service("web")).await, Ok(Followed::Held));
}

/// Whatever an agent holds, a change costs what it says.
#[tokio::test(start_paused = true)]
async fn a_change_writes_no_more_than_it_says() {
    let (world, folder) = (World::new(), tempfile::tempdir().unwrap());
    let path = folder.path().join("held");
    for number in 0..1_000 {
        world.register(&format!("n{number}"), "web", "passing");
    }
    let agent = world.agent(Some(path.clone()), Now(0));
    assert_eq!(agent.held.follow(&service("web")).await, Ok(Followed::Held));
    settle().await;
    let sizes = || {
        let size = |path: PathBuf| fs_err::metadata(path).map_or(0, |file| file.len());
        (size(path.clone()), size(path.with_extension("log")))
    };
    let before = sizes();
    assert!(100_000 < before.0 + before.1, "{before:?}");
    world.register("n7", "web", "warning");
    settle().await;
    let after = sizes();
    assert!(after.0 == before.0 && after.1 < before.1 + 30_000, "{before:?} {after:?}");
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn what_one_server_does_not_take_another_one_does() {
    let world = World::new();
    world.register("own", "web", "passing");
    let agent = world.agent(None, Now(0));
    settle().await;
    let own = NodeName::new("own").unwrap();
    let servers = RemoteServers::new(agent.held.clone(), own, Vec::new, Duration::from_secs(7));
    let write = || async {
        let command = serde_json::json!({"op": "kv_set", "key": "a", "value": [49]});
        let command = serde_json::from_value(command).unwrap();
        servers.propose(&Principal::Agent, command).await
    };
    for refusal in [
        Err(RpcError::Refused("this agent is about to stop".to_owned())),
        Ok(ProposeError::Stopping),
    ] {
        // Whichever is asked first.
        for server in [1, 2] {
            world.orders.lock().unwrap().insert(address(server), refusal.clone());
            let begun = Instant::now();
            assert!(matches!(write().await, Ok(Reply::Done(_))), "{refusal:?}");
            assert!(begun.elapsed() < Duration::from_secs(1));
            world.orders.lock().unwrap().clear();
        }
    }
    // A write that may have been taken is nobody's to repeat.
    let lost = RpcError::Unanswered { to: address(1), reason: "it is gone".to_owned() };
    let fates = [1, 2].map(|server| (address(server), Err(lost.clone())));
    world.orders.lock().unwrap().extend(fates);
    assert_eq!(write().await, Err(ProposeError::Unknown));
    // Both refuse: the reason is told once the time is over.
    let stops = [1, 2].map(|server| (address(server), Ok(ProposeError::Stopping)));
    world.orders.lock().unwrap().extend(stops);
    let begun = Instant::now();
    assert_eq!(write().await, Err(ProposeError::Stopping));
    assert_eq!(begun.elapsed().as_secs(), 7);
    agent.stop().await;
}
