//! Tests HTTP forwarding to in-process servers, over links that can be cut or frozen.

use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use futures_util::future::join_all;
use lictor_api::fixture::{
    TestApi, client_agent_test_api, render_response, test_api_with_cluster_status,
};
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
use crate::http::{CONNECTION_METRICS, HttpServerContext};

/// A client agent and the servers that it forwards requests to.
struct RelayHarness {
    agent: TestApi,
    network: RpcTestNetwork,
    route: ServerRoute,
    /// The RPC servers, which run until they are dropped.
    rpc: Vec<fixture::TestRpcServer>,
    /// Makes the first server refuse forwarded requests while true.
    shedding: watch::Sender<bool>,
}

impl RelayHarness {
    /// Starts one server for each API. The agent tries the first one first.
    fn new(apis: Vec<Arc<dyn HttpService>>) -> Self {
        let network = RpcTestNetwork::default();
        let route = ServerRoute::new(1);
        let mut rpc = Vec::new();
        let mut servers = Vec::new();
        let shedding = watch::Sender::new(false);
        for (number, api) in (1..).zip(apis) {
            let requests = RelayHandler::default();
            if number == 1 {
                requests.set_disk_unavailable_signal(shedding.subscribe());
            }
            requests.open(api, HTTP_HEAD_BYTES_MAX, CancellationToken::new());
            rpc.push(network.start_server_with_http(number, Some(Arc::new(requests))));
            servers.push(server_address(number));
            route.set_servers(&servers);
        }
        let stop = CancellationToken::new();
        let relay =
            ServerRelay::new(network.dialer.clone(), route.clone(), HOLD_TIMEOUT, stop.clone());
        let mut agent = client_agent_test_api(Arc::new(relay), |options| {
            options.node = NodeName::new("a1").unwrap();
        });
        agent.stop = stop;
        Self { agent, network, route, rpc, shedding }
    }

    fn with_one_server() -> (TestApi, Self) {
        let server = leader_server();
        let harness = Self::new(vec![server.router.clone()]);
        (server, harness)
    }

    async fn request(&self, line: &str) -> String {
        render_response(self.agent.request(line).await).await
    }
}

/// Creates the API of a server that is the leader.
fn leader_server() -> TestApi {
    let cluster = ClusterStatus { leader: Some(1), is_leader: true, ..ClusterStatus::default() };
    test_api_with_cluster_status(&cluster, Arc::new(AclsDisabled), &["n1"], |options| {
        options.kv_value_bytes_max = 2 * 1024 * 1024;
    })
}

/// An API that accepts requests but never responds.
#[derive(Default)]
struct HangingApi(Notify);

impl HttpService for HangingApi {
    fn respond(&self, _: Request, _: HttpCaller) -> ResponseFuture {
        self.0.notify_one();
        Box::pin(std::future::pending())
    }
}

async fn put_key(harness: &RelayHarness, key: u32) -> String {
    harness.request(&format!("PUT /v1/kv/{key} one")).await
}

/// Waits until exactly `count` queries are blocked on the server.
async fn wait_for_blocking_queries(server: &TestApi, count: usize) {
    while server.reader.blocking_query_count() != count {
        sleep(Duration::from_millis(1)).await;
    }
}

const HOLD_TIMEOUT: Duration = Duration::from_secs(7);

#[tokio::test(start_paused = true)]
async fn relayed_responses_match_direct_ones() {
    let (_server, harness) = RelayHarness::with_one_server();
    let direct = leader_server();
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
        let expected = render_response(direct.request(line).await).await;
        // The first `?cached` read misses the client agent's own cache.
        let expected = expected.replace("\nage: 0", "").replace("x-cache: HIT", "x-cache: MISS");
        assert_eq!(harness.request(line).await, expected, "{line}");
    }
}

#[tokio::test(start_paused = true)]
async fn blocking_query_wakes_and_is_cancelled_with_client() {
    let (server, harness) = RelayHarness::with_one_server();
    harness.request("PUT /v1/kv/a one").await;
    let index = server.request("GET /v1/kv/a").await.headers()["x-consul-index"].clone();
    let query = format!("GET /v1/kv/a?raw&index={}", index.to_str().unwrap());
    let changes = async {
        wait_for_blocking_queries(&server, 1).await;
        harness.request("PUT /v1/kv/a two").await
    };
    let started = Instant::now();
    let (woken, _) = tokio::join!(harness.request(&query), changes);
    assert!(woken.ends_with("\ntwo"), "{woken}");
    assert!(started.elapsed() < Duration::from_secs(1), "{:?}", started.elapsed());
    let query = format!("GET /v1/kv/none?index={}", index.to_str().unwrap().len() + 1_000);
    assert!(timeout(Duration::from_secs(1), harness.request(&query)).await.is_err());
    wait_for_blocking_queries(&server, 0).await;
}

#[tokio::test(start_paused = true)]
async fn blocking_queries_share_few_connections() {
    let (server, harness) = RelayHarness::with_one_server();
    harness.request("PUT /v1/kv/first one").await;
    let queries = join_all((0..2_500).map(|_| harness.request("GET /v1/kv/a?raw&index=1")));
    let change = async {
        wait_for_blocking_queries(&server, 2_500).await;
        assert_eq!(harness.network.dial_count(), 3);
        harness.request("PUT /v1/kv/a one").await
    };
    let started = Instant::now();
    let (responses, _) = tokio::join!(queries, change);
    assert!(started.elapsed() < Duration::from_secs(1), "{:?}", started.elapsed());
    assert!(responses.iter().all(|response| response.ends_with("\none")));
}

#[tokio::test(start_paused = true)]
async fn large_bodies_are_relayed_both_ways() {
    let (_server, harness) = RelayHarness::with_one_server();
    let value = "0123456789abcdef".repeat(1024 * 1024 / 16);
    assert!(harness.request(&format!("PUT /v1/kv/large {value}")).await.ends_with("\ntrue"));
    let response = harness.agent.request("GET /v1/kv/large?raw").await;
    assert_eq!(to_bytes(response.into_body(), usize::MAX).await.unwrap(), value);
    // A client that does not read its response does not block other requests.
    let _unread = harness.agent.request("GET /v1/kv/large?raw").await;
    assert!(harness.request("GET /v1/kv/none").await.starts_with("404"));
}

#[tokio::test(start_paused = true)]
async fn aborted_upload_is_not_blamed_on_the_server() {
    let servers = [leader_server(), leader_server()];
    let harness = RelayHarness::new(servers.iter().map(|it| it.router.clone() as _).collect());
    let chunks = futures_util::stream::iter([Ok("abc"), Err("aborted")]);
    let request = Request::put("/v1/kv/a").body(Body::from_stream(chunks)).unwrap();
    assert_eq!(harness.agent.send(request).await.status(), StatusCode::BAD_REQUEST);
    assert_eq!(harness.route.current(), Some(server_address(1)));
    assert!(harness.request("GET /v1/kv/a").await.starts_with("404"));
}

#[tokio::test(start_paused = true)]
async fn snapshot_is_relayed_both_ways() {
    let (_server, harness) = RelayHarness::with_one_server();
    harness.request("PUT /v1/kv/a one").await;
    let saved = harness.agent.request("GET /v1/snapshot").await;
    assert_eq!(saved.status(), StatusCode::OK);
    let archive = to_bytes(saved.into_body(), usize::MAX).await.unwrap();
    harness.request("PUT /v1/kv/a two").await;
    let restore = Request::put("/v1/snapshot").body(Body::from(archive)).unwrap();
    let restored = render_response(harness.agent.send(restore).await).await;
    assert!(restored.starts_with("200"), "{restored}");
    assert!(harness.request("GET /v1/kv/a?raw").await.ends_with("\none"));
}

#[tokio::test(start_paused = true)]
async fn read_is_retried_after_disconnect_but_write_is_not() {
    let hanging = Arc::new(HangingApi::default());
    let server = leader_server();
    let harness = RelayHarness::new(vec![hanging.clone(), server.router.clone()]);
    let breaks = |number| {
        let harness = &harness;
        let hanging = &hanging;
        async move {
            hanging.0.notified().await;
            harness.network.cut_link(number);
        }
    };
    let (read, ()) = tokio::join!(harness.request("GET /v1/kv/none"), breaks(1));
    assert!(read.starts_with("404"), "{read}");
    assert_eq!(harness.route.current(), Some(server_address(2)));
    harness.network.restore_link(1);
    harness.route.fail_over(server_address(2));
    let (write, ()) = tokio::join!(harness.request("PUT /v1/kv/a one"), breaks(1));
    let lost = "the connection to the server was lost before it responded: a write may or may not have been applied, read before you retry";
    assert!(write.starts_with("500") && write.ends_with(lost), "{write}");
    // A write that no server received is retried on the next server.
    harness.route.fail_over(server_address(2));
    assert!(harness.request("PUT /v1/kv/a one").await.ends_with("\ntrue"));
}

#[tokio::test(start_paused = true)]
async fn requests_fail_over_from_shedding_server() {
    let stalled = Arc::new(HangingApi::default());
    let working = leader_server();
    let harness = RelayHarness::new(vec![stalled.clone(), working.router.clone()]);
    let write = async {
        stalled.0.notified().await;
        harness.shedding.send_replace(true);
        sleep(Duration::from_millis(10)).await;
        timeout(Duration::from_secs(1), put_key(&harness, 1)).await.unwrap()
    };
    let read = timeout(Duration::from_secs(10), harness.request("GET /v1/kv/1?raw"));
    let (read, written) = tokio::join!(read, write);
    assert!(written.ends_with("true"), "{written}");
    assert!(read.unwrap().ends_with("\none"));
}

#[tokio::test(start_paused = true)]
async fn frozen_server_causes_failover() {
    let frozen = leader_server();
    let server = leader_server();
    let harness = RelayHarness::new(vec![frozen.router.clone(), server.router.clone()]);
    server.request("PUT /v1/kv/first one").await;
    let freezes = async {
        wait_for_blocking_queries(&frozen, 1).await;
        harness.network.freeze_link(1);
        let started = Instant::now();
        wait_for_blocking_queries(&server, 1).await;
        assert!(started.elapsed() < Duration::from_secs(5), "{:?}", started.elapsed());
        server.request("PUT /v1/kv/a one").await;
        Instant::now()
    };
    let (response, changed) = tokio::join!(harness.request("GET /v1/kv/a?raw&index=1"), freezes);
    assert!(response.ends_with("\none"), "{response}");
    assert!(changed.elapsed() < Duration::from_secs(1), "{:?}", changed.elapsed());
}

#[tokio::test(start_paused = true)]
async fn concurrent_requests_try_a_silent_server_only_once() {
    let servers = [leader_server(), leader_server()];
    let harness = RelayHarness::new(servers.iter().map(|it| it.router.clone() as _).collect());
    harness.network.cut_link(1);
    let started = Instant::now();
    for response in join_all((0..20).map(|key| put_key(&harness, key))).await {
        assert!(response.ends_with("\ntrue"), "{response}");
    }
    assert!(started.elapsed() < Duration::from_secs(1), "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn backlog_of_expiring_requests_does_not_prevent_a_failover() {
    for returning in [1, 2] {
        let servers = [leader_server(), leader_server()];
        let harness = &RelayHarness::new(servers.iter().map(|it| it.router.clone() as _).collect());
        harness.network.cut_link(1);
        harness.network.cut_link(2);
        let requests = (0..30).map(|second| async move {
            sleep(Duration::from_secs(second.into())).await;
            put_key(harness, second).await
        });
        let returns = async {
            sleep(Duration::from_secs(15)).await;
            harness.network.restore_link(returning);
        };
        let (responses, ()) = tokio::join!(join_all(requests), returns);
        for response in &responses[15..] {
            assert!(response.ends_with("\ntrue"), "server {returning}: {response}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn request_stops_connecting_to_an_address_that_is_no_longer_a_server() {
    let (_server, harness) = RelayHarness::with_one_server();
    harness.network.cut_link(9);
    harness.route.set_servers(&[server_address(9)]);
    let moves = async {
        // By now, the timeout of an attempt has grown to several seconds.
        sleep(Duration::from_secs(4)).await;
        harness.route.set_servers(&[server_address(1)]);
        Instant::now()
    };
    let (response, moved) = tokio::join!(put_key(&harness, 1), moves);
    assert!(response.ends_with("\ntrue"), "{response}");
    assert!(moved.elapsed() < Duration::from_millis(500), "{:?}", moved.elapsed());
}

#[tokio::test(start_paused = true)]
async fn cached_read_of_a_recovered_datacenter_does_not_wait_for_its_old_index() {
    let lost = leader_server();
    let recovered = leader_server();
    let harness = RelayHarness::new(vec![lost.router.clone(), recovered.router.clone()]);
    // A server forwards such a read, because it has no cache of responses.
    let rules = HttpRules { allows_cached: false, ..HttpRules::default() };
    harness.agent.rules.store(Arc::new(rules));
    let fails = async {
        wait_for_blocking_queries(&lost, 1).await;
        harness.network.cut_link(1);
        Instant::now()
    };
    let read = harness.request("GET /v1/health/service/db?cached&dc=dc1&index=1000&wait=300s");
    let (response, failed) = tokio::join!(read, fails);
    assert!(response.starts_with("200"), "{response}");
    assert!(failed.elapsed() < Duration::from_secs(10), "{:?}", failed.elapsed());
}

#[tokio::test(start_paused = true)]
async fn request_waits_for_server_until_hold_timeout() {
    let harness = RelayHarness::new(Vec::new());
    let started = Instant::now();
    let refused = "500\ncontent-type: text/plain; charset=utf-8\nNo known Consul servers";
    assert_eq!(harness.request("PUT /v1/kv/a one").await, refused);
    assert_eq!(started.elapsed(), HOLD_TIMEOUT);
    // Agent-local endpoints work without a server.
    assert!(harness.request("GET /v1/agent/services").await.starts_with("200"));
    // The request also times out if the only known server is unreachable.
    harness.route.set_servers(&[server_address(9)]);
    assert_eq!(harness.request("PUT /v1/kv/a one").await, refused);
    assert_eq!(started.elapsed(), 2 * HOLD_TIMEOUT);
    let server = leader_server();
    let starts = async {
        sleep(Duration::from_secs(3)).await;
        let requests = RelayHandler::default();
        requests.open(server.router.clone(), HTTP_HEAD_BYTES_MAX, CancellationToken::new());
        harness.network.start_server_with_http(9, Some(Arc::new(requests)))
    };
    let (response, _rpc) = tokio::join!(harness.request("PUT /v1/kv/a one"), starts);
    assert!(response.ends_with("\ntrue"), "{response}");
}

#[tokio::test(start_paused = true)]
async fn server_or_agent_shutdown_loses_no_request() {
    let first = leader_server();
    let second = leader_server();
    let harness = RelayHarness::new(vec![first.router.clone(), second.router.clone()]);
    harness.request("GET /v1/kv/none").await;
    let ((), responses) =
        tokio::join!(harness.rpc[0].stop(), join_all((0..100).map(|key| put_key(&harness, key))),);
    assert!(responses.iter().all(|response| response.ends_with("\ntrue")), "{responses:?}");
    let stops = async {
        wait_for_blocking_queries(&second, 1).await;
        harness.agent.stop.cancel();
        Instant::now()
    };
    let (response, stopped) =
        tokio::join!(harness.request("GET /v1/kv/none?index=1000&wait=60s"), stops);
    assert!(response.starts_with("404"), "{response}");
    assert!(stopped.elapsed() < Duration::from_secs(1));
}

#[tokio::test(start_paused = true)]
async fn server_uses_node_and_rules_of_relaying_agent() {
    let (server, harness) = RelayHarness::with_one_server();
    harness.request(r#"PUT /v1/catalog/register {"Node":"a1","Address":"10.0.0.7"}"#).await;
    let created = harness.request(r#"PUT /v1/session/create {"Checks":[]}"#).await;
    assert!(created.starts_with("200"), "{created}");
    assert!(harness.request("GET /v1/session/list").await.contains(r#""Node":"a1""#));
    // The forwarding agent's HTTP rules apply, and the server's rules do not.
    let block = |prefix: &str| {
        let blocked = vec![prefix.to_owned()];
        Arc::new(HttpRules { blocked_prefixes: blocked, ..HttpRules::default() })
    };
    server.rules.store(block("/v1/kv"));
    harness.agent.rules.store(block("/v1/catalog"));
    assert!(harness.request("PUT /v1/kv/a one").await.starts_with("200"));
    assert!(harness.request("GET /v1/catalog/nodes").await.starts_with("403"));
}

#[tokio::test(start_paused = true)]
async fn relayed_request_to_agent_endpoint_is_forbidden() {
    let server = leader_server();
    let agent =
        Some(Arc::new(lictor_api::relay::RelayingAgent::take_from_headers(&mut HeaderMap::new())));
    let caller = HttpCaller { client: [10, 0, 0, 7].into(), loopback_port: None, agent };
    let request = Request::put("/v1/agent/leave").body(Body::empty()).unwrap();
    let refused: Response = server.router.respond(request, caller).await;
    assert_eq!(refused.status(), StatusCode::FORBIDDEN);
}

/// Sends an HTTP/1.1 request, and reads until the response ends with `end`.
async fn http1_round_trip(client: &mut TcpStream, request: &str, end: &str) -> String {
    client.write_all(request.replace('\n', "\r\n").as_bytes()).await.unwrap();
    let mut response = Vec::new();
    while !response.ends_with(end.as_bytes()) {
        assert_ne!(client.read_buf(&mut response).await.unwrap(), 0, "{response:?}");
    }
    String::from_utf8(response).unwrap()
}

#[tokio::test]
async fn http1_clients_are_relayed() {
    let (server, harness) = RelayHarness::with_one_server();
    harness.request("PUT /v1/kv/first one").await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let limiter = Arc::new(ConnectionLimiter::new(CONNECTION_METRICS, 10, 10));
    let context = HttpServerContext::new(
        harness.agent.router.clone(),
        &limiter,
        HTTP_HEAD_BYTES_MAX,
        &harness.agent.stop,
    );
    let mut tasks = JoinSet::new();
    tasks.spawn(context.serve_tcp(listener));
    let mut reader = TcpStream::connect(address).await.unwrap();
    let mut writer = TcpStream::connect(address).await.unwrap();
    let missing =
        http1_round_trip(&mut reader, "GET /v1/kv/a HTTP/1.1\nHost: a\n\n", "\r\n\r\n").await;
    assert!(missing.starts_with("HTTP/1.1 404") && missing.contains("\r\nX-Consul-Index: "));
    let blocking = "GET /v1/kv/a?raw&index=1 HTTP/1.1\nHost: a\n\n";
    let changes = async {
        wait_for_blocking_queries(&server, 1).await;
        let put = "PUT /v1/kv/a HTTP/1.1\nHost: a\nContent-Length: 3\n\none";
        http1_round_trip(&mut writer, put, "true").await
    };
    let (woken, _) = tokio::join!(http1_round_trip(&mut reader, blocking, "one"), changes);
    assert!(woken.starts_with("HTTP/1.1 200") && woken.contains("\r\nContent-Length: 3\r\n"));
    // The server rejects an oversized body without reading all of it, so the client gets
    // `Connection: close`.
    let large = format!(
        "PUT /v1/kv/a HTTP/1.1\nHost: a\nContent-Length: 4000000\n\n{}",
        "x".repeat(1_000_000)
    );
    let refused = http1_round_trip(&mut writer, &large, "kv_max_value_size`.").await;
    assert!(
        refused.starts_with("HTTP/1.1 413") && refused.contains("\r\nConnection: close\r\n"),
        "{refused}"
    );
    // When a client disconnects, its blocking query is cancelled on the server.
    reader.write_all(b"GET /v1/kv/b?index=1000 HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
    wait_for_blocking_queries(&server, 1).await;
    drop(reader);
    wait_for_blocking_queries(&server, 0).await;
}

#[tokio::test(start_paused = true)]
async fn blocking_query_is_repeated_at_a_server_that_has_a_leader() {
    let cut_off = leader_server();
    let healthy = leader_server();
    let harness = RelayHarness::new(vec![cut_off.router.clone(), healthy.router.clone()]);
    let started = Instant::now();
    let changed = async {
        let response = harness.request("GET /v1/kv/a?raw&index=1").await;
        assert!(response.ends_with("\nnew"), "{response}");
        assert!(started.elapsed() < Duration::from_secs(10), "{:?}", started.elapsed());
    };
    let unchanged = async {
        let response = harness.request("GET /v1/kv/b?index=9&wait=20s").await;
        assert!(response.starts_with("404"), "{response}");
        assert!((19..22).contains(&started.elapsed().as_secs()), "{:?}", started.elapsed());
    };
    let partition = async {
        wait_for_blocking_queries(&cut_off, 2).await;
        cut_off.isolate();
        healthy.request("PUT /v1/kv/a old").await;
        healthy.request("PUT /v1/kv/a new").await;
    };
    tokio::join!(changed, unchanged, partition);
}

#[tokio::test(start_paused = true)]
async fn blocking_query_fails_within_ten_seconds_if_no_server_has_a_leader() {
    let servers = [leader_server(), leader_server(), leader_server()];
    let harness = RelayHarness::new(servers.iter().map(|it| it.router.clone() as _).collect());
    let partition = async {
        wait_for_blocking_queries(&servers[0], 1).await;
        servers.iter().for_each(TestApi::isolate);
        Instant::now()
    };
    let (response, started) = tokio::join!(harness.request("GET /v1/kv/a?index=9"), partition);
    assert!(response.ends_with("No cluster leader"), "{response}");
    assert!(!response.contains(NO_LEADER_HEADER), "{response}");
    assert!(started.elapsed() < Duration::from_secs(10), "{:?}", started.elapsed());
}

struct OverloadedApi;

impl HttpService for OverloadedApi {
    fn respond(&self, _: Request, _: HttpCaller) -> ResponseFuture {
        Box::pin(async { Response::builder().status(429).body(Body::empty()).unwrap() })
    }
}

#[tokio::test(start_paused = true)]
async fn request_that_gets_429_is_repeated_until_the_hold_timeout() {
    let server = leader_server();
    let started = Instant::now();
    let harness = RelayHarness::new(vec![Arc::new(OverloadedApi), server.router.clone()]);
    assert!(put_key(&harness, 1).await.starts_with("200"));
    assert_eq!(started.elapsed().as_secs(), 0);
    let harness = RelayHarness::new(vec![Arc::new(OverloadedApi)]);
    assert!(harness.request("GET /v1/operator/autopilot/health").await.starts_with("429"));
    assert!(put_key(&harness, 1).await.starts_with("429"));
    assert_eq!(started.elapsed().as_secs(), HOLD_TIMEOUT.as_secs());
}
