//! Agents that pass requests on to servers in this process, over connections that a test cuts or freezes.

use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use futures_util::future::join_all;
use lictor_api::fixture::{TestApi, relaying_test_api, render_response, test_api_in_cluster};
use lictor_api::router::{HttpService, ResponseFuture};
use lictor_api::{HttpCaller, HttpRules};
use lictor_base::accept::ConnectionLimiter;
use lictor_base::model::limits::HTTP_HEAD_BYTES_MAX;
use lictor_base::model::name::NodeName;
use lictor_cluster::remote::ServerRoute;
use lictor_cluster::rpc::fixture::{self, RpcTestNetwork, server_address};
use lictor_state::acl::AclsDisabled;
use lictor_state::cluster::ClusterStatus;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::server::http::{CLIENT_METRICS, Hall};

/// An agent, and the servers that it may ask.
struct Pool {
    agent: TestApi,
    network: RpcTestNetwork,
    route: ServerRoute,
    /// The RPC of each server, which ends with it.
    rpc: Vec<fixture::TestRpcServer>,
    /// Whether the first server sheds its client agents.
    shedding: watch::Sender<bool>,
}

impl Pool {
    /// Servers with these APIs, of which the first one is asked first.
    fn new(apis: Vec<Arc<dyn HttpService>>) -> Self {
        let (network, route) = (RpcTestNetwork::default(), ServerRoute::new(1));
        let (mut rpc, mut servers) = (Vec::new(), Vec::new());
        let shedding = watch::Sender::new(false);
        for (number, api) in (1..).zip(apis) {
            let requests = RelayedRequests::default();
            if number == 1 {
                requests.close_while(shedding.subscribe());
            }
            requests.open(api, HTTP_HEAD_BYTES_MAX, CancellationToken::new());
            rpc.push(network.start_server_with_http(number, Some(Arc::new(requests))));
            servers.push(server_address(number));
            route.set_servers(&servers);
        }
        let stop = CancellationToken::new();
        let relay = ServerRelay::new(network.dialer.clone(), route.clone(), HOLD, stop.clone());
        let mut agent = relaying_test_api(Arc::new(relay), |options| {
            options.node = NodeName::new("a1").unwrap();
        });
        agent.stop = stop;
        Self { agent, network, route, rpc, shedding }
    }

    /// One server, and the agent that asks it.
    fn of_one() -> (TestApi, Self) {
        let server = leader();
        let pool = Self::new(vec![server.router.clone()]);
        (server, pool)
    }

    async fn ask(&self, line: &str) -> String {
        render_response(self.agent.request(line).await).await
    }
}

/// A server that leads.
fn leader() -> TestApi {
    let cluster = ClusterStatus { leader: Some(1), is_leader: true, ..ClusterStatus::default() };
    test_api_in_cluster(&cluster, Arc::new(AclsDisabled), &["n1"], |options| {
        options.kv_value_bytes_max = 2 * 1024 * 1024;
    })
}

/// An API that gets requests and never answers.
#[derive(Default)]
struct Silent(Notify);

impl HttpService for Silent {
    fn respond(&self, _: Request, _: HttpCaller) -> ResponseFuture {
        self.0.notify_one();
        Box::pin(std::future::pending())
    }
}

async fn put(pool: &Pool, key: u32) -> String {
    pool.ask(&format!("PUT /v1/kv/{key} one")).await
}

/// Waits until so many queries wait at a server.
async fn waiting(server: &TestApi, count: usize) {
    while server.reader.waiter_count() != count {
        sleep(Duration::from_millis(1)).await;
    }
}

const HOLD: Duration = Duration::from_secs(7);

#[tokio::test(start_paused = true)]
async fn an_agent_answers_as_its_server_does() {
    let (_server, pool) = Pool::of_one();
    let asked_directly = leader();
    for line in [
        "PUT /v1/kv/a one",
        "GET /v1/kv/a",
        "GET /v1/kv/a?raw",
        "GET /v1/kv/none",
        "GET /v1/kv/?keys&pretty",
        "HEAD /v1/kv/a",
        "GET /v1/kv/a?index=x",
        "GET /v1/kv/%C3%BC?dc=elsewhere",
        r#"PUT /v1/txn [{"KV":{"Verb":"get","Key":"a"}}]"#,
        r#"PUT /v1/catalog/register {"Node":"n7","Address":"10.0.0.7","Service":{"Service":"web"}}"#,
        "PUT /v1/catalog/register {",
        "GET /v1/catalog/service/web?cached",
        "GET /v1/health/service/web?stale&filter=Node.Node==n7",
        "GET /v1/catalog/nodes?near=n7",
        "GET /v1/catalog/datacenters",
        "GET /v1/status/leader",
        "DELETE /v1/kv/a",
        "POST /v1/kv/a",
        "OPTIONS /v1/kv/a",
        "GET /v1/nothing",
        "GET /v1/agent/services",
    ] {
        let expected = render_response(asked_directly.request(line).await).await;
        assert_eq!(pool.ask(line).await, expected, "{line}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_blocking_query_wakes_and_ends_with_its_client() {
    let (server, pool) = Pool::of_one();
    pool.ask("PUT /v1/kv/a one").await;
    let index = server.request("GET /v1/kv/a").await.headers()["x-consul-index"].clone();
    let query = format!("GET /v1/kv/a?raw&index={}", index.to_str().unwrap());
    let changes = async {
        waiting(&server, 1).await;
        pool.ask("PUT /v1/kv/a two").await
    };
    let begun = Instant::now();
    let (woken, _) = tokio::join!(pool.ask(&query), changes);
    assert!(woken.ends_with("\ntwo"), "{woken}");
    assert!(begun.elapsed() < Duration::from_secs(1), "{:?}", begun.elapsed());
    let query = format!("GET /v1/kv/none?index={}", index.to_str().unwrap().len() + 1_000);
    assert!(timeout(Duration::from_secs(1), pool.ask(&query)).await.is_err());
    waiting(&server, 0).await;
}

#[tokio::test(start_paused = true)]
async fn thousands_of_queries_wait_on_few_connections() {
    let (server, pool) = Pool::of_one();
    pool.ask("PUT /v1/kv/first one").await;
    let queries = join_all((0..2_500).map(|_| pool.ask("GET /v1/kv/a?raw&index=1")));
    let change = async {
        waiting(&server, 2_500).await;
        assert_eq!(pool.network.dial_count(), 3);
        pool.ask("PUT /v1/kv/a one").await
    };
    let begun = Instant::now();
    let (answers, _) = tokio::join!(queries, change);
    assert!(begun.elapsed() < Duration::from_secs(1), "{:?}", begun.elapsed());
    assert!(answers.iter().all(|answer| answer.ends_with("\none")));
}

#[tokio::test(start_paused = true)]
async fn large_bodies_pass_both_ways() {
    let (_server, pool) = Pool::of_one();
    let value = "0123456789abcdef".repeat(1024 * 1024 / 16);
    assert!(pool.ask(&format!("PUT /v1/kv/large {value}")).await.ends_with("\ntrue"));
    let answer = pool.agent.request("GET /v1/kv/large?raw").await;
    assert_eq!(to_bytes(answer.into_body(), usize::MAX).await.unwrap(), value);
    // A client that does not read its answer holds up nobody.
    let _unread = pool.agent.request("GET /v1/kv/large?raw").await;
    assert!(pool.ask("GET /v1/kv/none").await.starts_with("404"));
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_passes_both_ways() {
    let (_server, pool) = Pool::of_one();
    pool.ask("PUT /v1/kv/a one").await;
    let saved = pool.agent.request("GET /v1/snapshot").await;
    assert_eq!(saved.status(), StatusCode::OK);
    let archive = to_bytes(saved.into_body(), usize::MAX).await.unwrap();
    pool.ask("PUT /v1/kv/a two").await;
    let restore = Request::put("/v1/snapshot").body(Body::from(archive)).unwrap();
    let restored = render_response(pool.agent.send(restore).await).await;
    assert!(restored.starts_with("200"), "{restored}");
    assert!(pool.ask("GET /v1/kv/a?raw").await.ends_with("\none"));
}

#[tokio::test(start_paused = true)]
async fn a_read_goes_to_another_server_where_a_write_does_not() {
    let (silent, server) = (Arc::new(Silent::default()), leader());
    let pool = Pool::new(vec![silent.clone(), server.router.clone()]);
    let breaks = |number| {
        let (pool, silent) = (&pool, &silent);
        async move {
            silent.0.notified().await;
            pool.network.cut(number);
        }
    };
    let (read, ()) = tokio::join!(pool.ask("GET /v1/kv/none"), breaks(1));
    assert!(read.starts_with("404"), "{read}");
    assert_eq!(pool.route.current(), Some(server_address(2)));
    pool.network.heal(1);
    pool.route.fail_over(server_address(2));
    let (write, ()) = tokio::join!(pool.ask("PUT /v1/kv/a one"), breaks(1));
    let lost = "the server was lost before it answered: a write may have been made or not, read before you repeat it";
    assert!(write.starts_with("500") && write.ends_with(lost), "{write}");
    // A write that no server got goes to the next one.
    pool.route.fail_over(server_address(2));
    assert!(pool.ask("PUT /v1/kv/a one").await.ends_with("\ntrue"));
}

#[tokio::test(start_paused = true)]
async fn writes_and_waiting_reads_leave_a_server_that_sheds_its_client_agents() {
    let (stalled, working) = (Arc::new(Silent::default()), leader());
    let pool = Pool::new(vec![stalled.clone(), working.router.clone()]);
    let write = async {
        stalled.0.notified().await;
        pool.shedding.send_replace(true);
        sleep(Duration::from_millis(10)).await;
        timeout(Duration::from_secs(1), put(&pool, 1)).await.unwrap()
    };
    let read = timeout(Duration::from_secs(10), pool.ask("GET /v1/kv/1?raw"));
    let (read, written) = tokio::join!(read, write);
    assert!(written.ends_with("true"), "{written}");
    assert!(read.unwrap().ends_with("\none"));
}

#[tokio::test(start_paused = true)]
async fn a_server_that_stops_answering_is_left() {
    let (frozen, server) = (leader(), leader());
    let pool = Pool::new(vec![frozen.router.clone(), server.router.clone()]);
    server.request("PUT /v1/kv/first one").await;
    let freezes = async {
        waiting(&frozen, 1).await;
        pool.network.freeze(1);
        let begun = Instant::now();
        waiting(&server, 1).await;
        assert!(begun.elapsed() < Duration::from_secs(5), "{:?}", begun.elapsed());
        server.request("PUT /v1/kv/a one").await;
        Instant::now()
    };
    let (answer, changed) = tokio::join!(pool.ask("GET /v1/kv/a?raw&index=1"), freezes);
    assert!(answer.ends_with("\none"), "{answer}");
    assert!(changed.elapsed() < Duration::from_secs(1), "{:?}", changed.elapsed());
}

#[tokio::test(start_paused = true)]
async fn without_servers_a_request_waits_for_one_and_not_for_ever() {
    let pool = Pool::new(Vec::new());
    let begun = Instant::now();
    let refused = "500\ncontent-type: text/plain; charset=utf-8\nNo known Consul servers";
    assert_eq!(pool.ask("PUT /v1/kv/a one").await, refused);
    assert_eq!(begun.elapsed(), HOLD);
    // What is about the agent alone needs none.
    assert!(pool.ask("GET /v1/agent/services").await.starts_with("200"));
    // One is known that cannot be reached.
    pool.route.set_servers(&[server_address(9)]);
    assert_eq!(pool.ask("PUT /v1/kv/a one").await, refused);
    assert_eq!(begun.elapsed(), 2 * HOLD);
    let server = leader();
    let starts = async {
        sleep(Duration::from_secs(3)).await;
        let requests = RelayedRequests::default();
        requests.open(server.router.clone(), HTTP_HEAD_BYTES_MAX, CancellationToken::new());
        pool.network.start_server_with_http(9, Some(Arc::new(requests)))
    };
    let (answer, _rpc) = tokio::join!(pool.ask("PUT /v1/kv/a one"), starts);
    assert!(answer.ends_with("\ntrue"), "{answer}");
}

#[tokio::test(start_paused = true)]
async fn a_stop_of_the_server_loses_no_request_and_one_of_the_agent_answers_what_waits() {
    let (first, second) = (leader(), leader());
    let pool = Pool::new(vec![first.router.clone(), second.router.clone()]);
    pool.ask("GET /v1/kv/none").await;
    let ((), answers) =
        tokio::join!(pool.rpc[0].stop(), join_all((0..100).map(|key| put(&pool, key))),);
    assert!(answers.iter().all(|answer| answer.ends_with("\ntrue")), "{answers:?}");
    let stops = async {
        waiting(&second, 1).await;
        pool.agent.stop.cancel();
        Instant::now()
    };
    let (answer, stopped) = tokio::join!(pool.ask("GET /v1/kv/none?index=1000&wait=60s"), stops);
    assert!(answer.starts_with("404"), "{answer}");
    assert!(stopped.elapsed() < Duration::from_secs(1));
}

#[tokio::test(start_paused = true)]
async fn the_server_takes_the_agent_for_the_one_that_was_asked() {
    let (server, pool) = Pool::of_one();
    pool.ask(r#"PUT /v1/catalog/register {"Node":"a1","Address":"10.0.0.7"}"#).await;
    let created = pool.ask(r#"PUT /v1/session/create {"Checks":[]}"#).await;
    assert!(created.starts_with("200"), "{created}");
    assert!(pool.ask("GET /v1/session/list").await.contains(r#""Node":"a1""#));
    // The rules of the agent's operator count, those of the server's do not.
    let block = |beginning: &str| {
        let blocked = vec![beginning.to_owned()];
        Arc::new(HttpRules { blocked_prefixes: blocked, ..HttpRules::default() })
    };
    server.rules.store(block("/v1/kv"));
    pool.agent.rules.store(block("/v1/catalog"));
    assert!(pool.ask("PUT /v1/kv/a one").await.starts_with("200"));
    assert!(pool.ask("GET /v1/catalog/nodes").await.starts_with("403"));
}

#[tokio::test(start_paused = true)]
async fn no_agent_asks_for_what_is_about_another_one_alone() {
    let server = leader();
    let agent =
        Some(Arc::new(lictor_api::relay::RelayingAgent::take_from_headers(&mut HeaderMap::new())));
    let caller = HttpCaller { client: [10, 0, 0, 7].into(), agent };
    let request = Request::put("/v1/agent/leave").body(Body::empty()).unwrap();
    let refused: Response = server.router.respond(request, caller).await;
    assert_eq!(refused.status(), StatusCode::FORBIDDEN);
}

/// Sends a request of HTTP/1.1 and reads until the answer ends so.
async fn exchange(client: &mut TcpStream, request: &str, end: &str) -> String {
    client.write_all(request.replace('\n', "\r\n").as_bytes()).await.unwrap();
    let mut answer = Vec::new();
    while !answer.ends_with(end.as_bytes()) {
        assert_ne!(client.read_buf(&mut answer).await.unwrap(), 0, "{answer:?}");
    }
    String::from_utf8(answer).unwrap()
}

#[tokio::test]
async fn clients_speak_http_1_with_the_agent() {
    let (server, pool) = Pool::of_one();
    pool.ask("PUT /v1/kv/first one").await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let clients = Arc::new(ConnectionLimiter::new(CLIENT_METRICS, 10, 10));
    let hall =
        Hall::new(pool.agent.router.clone(), &clients, HTTP_HEAD_BYTES_MAX, &pool.agent.stop);
    let mut tasks = JoinSet::new();
    tasks.spawn(hall.serve_tcp(listener));
    let mut reader = TcpStream::connect(address).await.unwrap();
    let mut writer = TcpStream::connect(address).await.unwrap();
    let missing = exchange(&mut reader, "GET /v1/kv/a HTTP/1.1\nHost: a\n\n", "\r\n\r\n").await;
    assert!(missing.starts_with("HTTP/1.1 404") && missing.contains("\r\nX-Consul-Index: "));
    let blocking = "GET /v1/kv/a?raw&index=1 HTTP/1.1\nHost: a\n\n";
    let changes = async {
        waiting(&server, 1).await;
        let put = "PUT /v1/kv/a HTTP/1.1\nHost: a\nContent-Length: 3\n\none";
        exchange(&mut writer, put, "true").await
    };
    let (woken, _) = tokio::join!(exchange(&mut reader, blocking, "one"), changes);
    assert!(woken.starts_with("HTTP/1.1 200") && woken.contains("\r\nContent-Length: 3\r\n"));
    // A server that refuses a body does not read it to its end, and the client hears that the connection ends.
    let large = format!(
        "PUT /v1/kv/a HTTP/1.1\nHost: a\nContent-Length: 4000000\n\n{}",
        "x".repeat(1_000_000)
    );
    let refused = exchange(&mut writer, &large, "kv_max_value_size`.").await;
    assert!(
        refused.starts_with("HTTP/1.1 413") && refused.contains("\r\nConnection: close\r\n"),
        "{refused}"
    );
    // A client that hangs up ends its query at the server.
    reader.write_all(b"GET /v1/kv/b?index=1000 HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
    waiting(&server, 1).await;
    drop(reader);
    waiting(&server, 0).await;
}
