//! Tests that clients that block, disconnect, stall or send without end do not affect other
//! clients.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use nix::sys::signal::Signal;
use serde_json::Value;

use crate::harness::{HttpConnection, TestAgent, wait_until};

/// Returns the number of catalog waiters: blocking queries plus the agent's internal tasks.
fn blocked_query_count(agent: &TestAgent) -> usize {
    let agent_self: Value =
        serde_json::from_str(&agent.http_ok("GET", "/v1/agent/self", "")).unwrap();
    agent_self["Stats"]["catalog"]["blocking_queries"].as_str().unwrap().parse().unwrap()
}

fn wait_for_blocked_queries(agent: &TestAgent, count: usize) {
    wait_until(&format!("{count} queries are blocked"), || blocked_query_count(agent) == count);
}

/// Sends a raw HTTP request and returns the stream without reading the response.
fn send_request(agent: &TestAgent, request: &str) -> TcpStream {
    let mut stream = TcpStream::connect(agent.http).unwrap();
    stream.set_read_timeout(Some(READ_TIMEOUT)).unwrap();
    stream.write_all(request.replace('\n', "\r\n").as_bytes()).unwrap();
    stream
}

/// Starts `count` blocking queries, each on its own key and connection.
fn start_blocking_queries(agent: &TestAgent, count: usize) -> Vec<TcpStream> {
    let block = |n| {
        send_request(agent, &format!("GET /v1/kv/k{n}?index=1000&wait=10m HTTP/1.1\nHost: x\n\n"))
    };
    (0..count).map(block).collect()
}

fn read_until_closed(mut stream: TcpStream) -> String {
    let mut response = Vec::new();
    stream.read_to_end(&mut response).unwrap();
    String::from_utf8(response).unwrap()
}

#[test]
fn shutdown_answers_blocking_queries() {
    let agent = TestAgent::dev().start();
    let streams = start_blocking_queries(&agent, 50);
    wait_for_blocked_queries(&agent, 50);
    agent.signal(Signal::SIGTERM);
    for stream in streams {
        let response = read_until_closed(stream);
        assert!(
            response.starts_with("HTTP/1.1 404") && response.contains("X-Consul-Index"),
            "{response}"
        );
    }
    let (status, log) = agent.wait();
    assert_eq!(status.code(), Some(0), "{log}");
    assert!(!log.contains("cut off"), "{log}");
}

#[test]
fn rpc_max_conns_per_client_is_enforced() {
    let agent = TestAgent::dev().args(["-hcl", "limits { rpc_max_conns_per_client = 1 }"]).start();
    let members: Value =
        serde_json::from_str(&agent.http_ok("GET", "/v1/agent/members", "")).unwrap();
    let port: u16 = members[0]["Tags"]["port"].as_str().unwrap().parse().unwrap();
    let open = || TcpStream::connect(("127.0.0.1", port)).unwrap();
    let _first = open();
    let mut second = open();
    second.write_all(b"\xFFlictor>").unwrap();
    second.set_read_timeout(Some(READ_TIMEOUT)).unwrap();
    let mut refusal = Vec::new();
    second.read_to_end(&mut refusal).unwrap();
    let refusal = String::from_utf8_lossy(&refusal);
    assert!(refusal.contains("limits.rpc_max_conns_per_client"), "{refusal}");
}

#[test]
fn refused_rpc_uses_bind_address_and_both_sides_log_it() {
    let server = TestAgent::dev().args(["-hcl", "limits { rpc_max_conns_per_client = 1 }"]).start();
    let client = server.client_agent("c1").args(["-bind", "127.0.0.7"]).start();
    // The client agent's catalog subscription uses one connection, so this request needs a second
    // one.
    let mut connection = HttpConnection::open(client.http).unwrap();
    connection.send("GET", "/v1/kv/a", "").unwrap();
    let line =
        server.wait_for_line("refusing RPC connections; raise `limits.rpc_max_conns_per_client`");
    assert!(line.contains("client=127.0.0.7 "), "{line}");
    let line = client.wait_for_line("a server refused an RPC connection");
    assert!(line.contains("limits.rpc_max_conns_per_client"), "{line}");
}

#[test]
fn disconnect_cancels_blocking_query() {
    let agent = TestAgent::dev().args(["-hcl", "limits { http_max_conns_per_client = 0 }"]).start();
    let streams = start_blocking_queries(&agent, 300);
    wait_for_blocked_queries(&agent, 300);
    drop(streams);
    wait_for_blocked_queries(&agent, 0);
}

/// Returns the number of KV GET requests that have completed or been cancelled.
fn kv_request_count(agent: &TestAgent) -> usize {
    let text = agent.http_ok("GET", "/v1/agent/metrics?format=prometheus", "");
    let count = text.lines().find_map(|line| line.strip_prefix("consul_http_GET_v1_kv___count "));
    count.map_or(0, |count| count.parse().unwrap())
}

#[test]
fn identical_blocking_queries_get_same_response() {
    let agent = TestAgent::dev().args(["-hcl", "limits { http_max_conns_per_client = 0 }"]).start();
    agent.http_ok("PUT", "/v1/kv/same", "1");
    let mut first = HttpConnection::open(agent.http).unwrap();
    let index = first.exchange("GET", "/v1/kv/same", "").unwrap().index.unwrap();
    let path = |index: u64| format!("/v1/kv/same?raw&wait=10m&index={index}");
    let mut clients: Vec<_> = (0..300).map(|_| HttpConnection::open(agent.http).unwrap()).collect();
    for one in &mut clients {
        one.send("GET", &path(index), "").unwrap();
    }
    wait_for_blocked_queries(&agent, 300);
    // Identical queries share one lookup. Disconnect clients twice, since either batch may include
    // the one that performs it.
    drop(clients.drain(..50));
    wait_for_blocked_queries(&agent, 250);
    drop(clients.drain(..50));
    agent.http_ok("PUT", "/v1/kv/same", "2");
    let responses: Vec<_> = clients.iter_mut().map(|one| one.read_response().unwrap()).collect();
    assert!(responses.iter().all(|response| *response == responses[0]), "{responses:?}");
    assert_eq!((responses[0].status, &*responses[0].body), (200, &b"2"[..]));
    let newer = responses[0].index.unwrap();
    assert!(index < newer, "{index} {newer}");
    // Reuse the connections. Every request is counted in the metrics, even if its response was
    // shared.
    for one in &mut clients {
        one.send("GET", &path(newer), "").unwrap();
    }
    // Answered queries stay registered as waiters briefly, and are only counted after that, so
    // poll.
    let counts = || (blocked_query_count(&agent), kv_request_count(&agent));
    wait_until("200 queries are blocked and 301 counted", || counts() == (200, 1 + 300));
    drop(clients);
    wait_until("the closed queries are counted", || counts() == (0, 1 + 300 + 200));
}

#[test]
fn slow_senders_do_not_delay_other_clients() {
    let agent = TestAgent::dev().start();
    let starts = [
        "PUT /v1/kv/slow HTTP/1.1\nHost: x\nContent-Length: 100\n\nhalf",
        "PUT /v1/kv/slow HTTP/1.1\nHost: x\nTransfer-Encoding: chunked\n\n3\nabc\n",
        "PUT /v1/catalog/register HTTP/1.1\nHost: x\nContent-Length: 100\n\n{",
        "GET /v1/status/lea",
    ];
    let slow: Vec<_> =
        (0..20).flat_map(|_| starts.map(|start| send_request(&agent, start))).collect();
    for n in 0..20 {
        agent.http_ok("PUT", &format!("/v1/kv/quick{n}"), "x");
    }
    assert_eq!(agent.http("GET", "/v1/kv/slow", b"").0, 404);
    drop(slow);
}

#[test]
fn endless_body_is_rejected_at_the_limit() {
    let agent = TestAgent::dev().start();
    let mut stream =
        send_request(&agent, "PUT /v1/kv/big HTTP/1.1\nHost: x\nTransfer-Encoding: chunked\n\n");
    let chunk = [b"10000\r\n".as_slice(), &vec![b'x'; 0x1_0000], b"\r\n"].concat();
    // The server closes the connection mid-body; how much was sent does not matter.
    wait_until("the server closes the connection", || {
        (0..1_000).any(|_| stream.write_all(&chunk).is_err())
    });
    agent.http_ok("PUT", "/v1/kv/big", "small");
}

#[test]
fn client_still_sending_receives_rejection() {
    let agent = TestAgent::dev().start();
    let body = "x".repeat(3_000_000);
    for _ in 0..20 {
        let head = format!("PUT /v1/kv/big HTTP/1.1\nHost: x\nContent-Length: {}\n\n", body.len());
        let mut stream = send_request(&agent, &head);
        stream.write_all(body.as_bytes()).unwrap();
        let response = read_until_closed(stream);
        assert!(response.starts_with("HTTP/1.1 413"), "{response}");
        let head = format!("GET / HTTP/1.1\nHost: x\nX: {body}\n\n");
        let response = read_until_closed(send_request(&agent, &head));
        assert!(response.starts_with("HTTP/1.1 431"), "{response}");
    }
}

#[test]
fn unusual_but_valid_requests_are_answered() {
    let agent = TestAgent::dev().start();
    let leader = "/v1/status/leader";
    for request in [
        format!("GET {leader} HTTP/1.0\n\n"),
        format!("GET http://elsewhere:1{leader} HTTP/1.1\nHost: x\nConnection: close\n\n"),
        format!("GET {leader}?{} HTTP/1.1\nHost: x\nConnection: close\n\n", "a=b&".repeat(10_000)),
        format!("GET {leader} HTTP/1.1\nHost: x\nX: {}\nConnection: close\n\n", "x".repeat(60_000)),
    ] {
        let response = read_until_closed(send_request(&agent, &request));
        assert!(response.split(' ').nth(1) == Some("200"), "{}: {response}", &request[..60]);
    }
}

#[test]
fn pipelined_requests_are_answered_in_order() {
    let agent = TestAgent::dev().start();
    let one = |n| format!("GET /v1/kv/?keys&separator=x{n} HTTP/1.1\nHost: x\n\n");
    let last = "GET /v1/agent/nothing HTTP/1.1\nHost: x\nConnection: close\n\n";
    let all: String = (0..50).map(one).collect::<String>() + last;
    let response = read_until_closed(send_request(&agent, &all));
    assert_eq!(response.matches("HTTP/1.1 200").count(), 50, "{response}");
    let (_, end) = response.rsplit_once("HTTP/1.1 ").unwrap();
    assert!(end.starts_with("404"), "{end}");
}

#[test]
fn expect_100_continue_is_answered() {
    let agent = TestAgent::dev().start();
    let head = |length| {
        format!(
            "PUT /v1/kv/e HTTP/1.1\nHost: x\nExpect: 100-continue\nConnection: close\nContent-Length: {length}\n\n"
        )
    };
    let mut stream = send_request(&agent, &head(3));
    let mut interim = [0; 25];
    stream.read_exact(&mut interim).unwrap();
    assert_eq!(&interim, b"HTTP/1.1 100 Continue\r\n\r\n");
    stream.write_all(b"abc").unwrap();
    let response = read_until_closed(stream);
    assert!(response.starts_with("HTTP/1.1 200") && response.ends_with("true\n"), "{response}");
    // An oversized body is rejected before the client sends any of it.
    let response = read_until_closed(send_request(&agent, &head(3_000_000)));
    assert!(response.starts_with("HTTP/1.1 413"), "{response}");
}

/// Only a hanging test reaches this timeout.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
