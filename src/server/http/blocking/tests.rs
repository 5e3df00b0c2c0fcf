//! Tests the responses that clients of blocking queries receive on their connections.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use axum::routing::get;
use axum::{Extension, Router};
use lictor_base::accept::{ConnectionLimiter, PeerAddress};
use lictor_base::model::limits::HTTP_HEAD_BYTES_MAX;
use lictor_base::model::number::Revision;
use lictor_state::catalog::View;
use lictor_state::catalog::reply::Topic;
use lictor_state::publish::{ViewPublisher, ViewReader, view_channel};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::http::connection::serve_connection;
use crate::http::tests::TestApi;
use crate::http::{CONNECTION_METRICS, HttpServerContext};

/// A server with a counter that clients watch at `/watch`, like a key in a blocking query.
struct WatchFixture {
    server: HttpServerContext,
    tasks: JoinSet<()>,
    /// Wakes the blocked handlers.
    publisher: ViewPublisher,
    state: Arc<WatchedState>,
}

#[derive(Default)]
struct WatchedState {
    number: AtomicU64,
    /// Number of times that a handler has read `number`.
    reads: AtomicUsize,
    /// Number of padding bytes in each response.
    padding: AtomicUsize,
}

impl WatchFixture {
    fn new() -> Self {
        let (publisher, reader) = view_channel();
        let state = Arc::<WatchedState>::default();
        let router = Router::new().route("/watch", get(watch)).layer(Extension(reader));
        let router = router.layer(Extension(Arc::clone(&state)));
        let clients = Arc::new(ConnectionLimiter::new(CONNECTION_METRICS, 10_000, 10_000));
        let server = HttpServerContext::new(
            Arc::new(TestApi(router)),
            &clients,
            HTTP_HEAD_BYTES_MAX,
            &CancellationToken::new(),
        );
        Self { server, tasks: JoinSet::new(), publisher, state }
    }

    /// Opens a connection with a `bytes`-sized buffer and sends a watch request on it.
    async fn start_watch(&mut self, header: &str, bytes: usize) -> DuplexStream {
        let (mut client, server) = tokio::io::duplex(bytes);
        let permit = self.server.limiter.try_acquire(PeerAddress::UnixSocket).unwrap();
        self.tasks.spawn(serve_connection(
            server,
            PeerAddress::UnixSocket,
            permit,
            self.server.clone(),
        ));
        send_request(&mut client, header).await;
        client
    }

    /// Opens `count` watches and returns once all of them are blocked.
    async fn start_watches(&mut self, count: usize) -> Vec<DuplexStream> {
        let mut clients = Vec::new();
        for _ in 0..count {
            clients.push(self.start_watch("", 1_000).await);
        }
        clients
    }

    /// Increments the counter and returns the number of handler reads that this caused.
    async fn publish_change(&self) -> usize {
        let before = self.reads();
        self.state.number.fetch_add(1, Ordering::Relaxed);
        self.publisher.publish_and_wake_topics(View::default(), [&Topic::Nodes]);
        tokio::time::sleep(SETTLE_TIME).await;
        self.reads() - before
    }

    fn reads(&self) -> usize {
        self.state.reads.load(Ordering::Relaxed)
    }
}

/// Waits for the counter to change, as the API does for a key.
async fn watch(
    Extension(reader): Extension<ViewReader>,
    Extension(state): Extension<Arc<WatchedState>>,
) -> String {
    let mut waiter = reader.register_waiter(vec![Topic::Nodes]);
    let read = || {
        state.reads.fetch_add(1, Ordering::Relaxed);
        Revision(state.number.load(Ordering::Relaxed))
    };
    let before = read();
    let changed = async {
        while read() == before {
            waiter.changed().await;
        }
    };
    let is_timed_out = tokio::time::timeout(WAIT, changed).await.is_err();
    let padding = "x".repeat(state.padding.load(Ordering::Relaxed));
    format!("{padding} {} {}.", read().0, if is_timed_out { "late" } else { "news" })
}

async fn send_request(client: &mut DuplexStream, header: &str) {
    let request = format!("GET /watch?index=1 HTTP/1.1\r\nHost: x\r\n{header}\r\n");
    client.write_all(request.as_bytes()).await.unwrap();
    tokio::time::sleep(SETTLE_TIME).await;
}

/// Reads exactly one complete response.
async fn read_response(client: &mut DuplexStream) -> String {
    let mut answer = Vec::new();
    while !answer.ends_with(b".") {
        let count = client.read_buf(&mut answer).await.unwrap();
        assert!(0 < count, "{}", String::from_utf8_lossy(&answer));
    }
    String::from_utf8(answer).unwrap()
}

/// Asserts that each client receives a 200 response that ends with `expected`.
async fn assert_all_receive(clients: &mut [DuplexStream], expected: &str) {
    for client in clients {
        let answer = read_response(client).await;
        assert!(
            answer.starts_with("HTTP/1.1 200 OK\r\n") && answer.ends_with(expected),
            "{answer}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn closing_connection_cancels_its_query() {
    let mut fixture = WatchFixture::new();
    let mut clients = fixture.start_watches(10).await;
    clients.truncate(1);
    tokio::time::sleep(SETTLE_TIME).await;
    assert_eq!(fixture.publish_change().await, 2);
    assert_all_receive(&mut clients, " 1 news.").await;
}

#[tokio::test(start_paused = true)]
async fn every_change_reaches_every_client() {
    let mut fixture = WatchFixture::new();
    let mut clients = fixture.start_watches(60).await;
    for round in 1..=3 {
        // Each handler reads twice: once to detect the change and once to build the response.
        assert_eq!(fixture.publish_change().await, 2 * clients.len());
        assert_all_receive(&mut clients, &format!(" {round} news.")).await;
        for client in &mut clients {
            send_request(client, "").await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn each_query_has_its_own_timeout() {
    let mut fixture = WatchFixture::new();
    let mut first = fixture.start_watch("", 1_000).await;
    tokio::time::sleep(WAIT / 2).await;
    let mut later = fixture.start_watches(2).await;
    tokio::time::sleep(WAIT / 2).await;
    assert!(read_response(&mut first).await.ends_with(" 0 late."));
    assert_eq!(fixture.publish_change().await, 4);
    assert_all_receive(&mut later, " 1 news.").await;
}

#[tokio::test(start_paused = true)]
async fn expired_wait_returns() {
    let mut fixture = WatchFixture::new();
    let mut clients = fixture.start_watches(3).await;
    tokio::time::sleep(WAIT).await;
    for client in &mut clients {
        assert!(read_response(client).await.ends_with(" 0 late."));
    }
}

#[tokio::test(start_paused = true)]
async fn slow_readers_get_full_response_and_block_nobody() {
    let mut fixture = WatchFixture::new();
    let mut slow = [fixture.start_watch("", 1_000).await, fixture.start_watch("", 1_000).await];
    let mut quick = fixture.start_watches(3).await;
    fixture.state.padding.store(10_000, Ordering::Relaxed);
    // No client reads until all handlers have been woken.
    fixture.publish_change().await;
    assert_all_receive(&mut quick, " 1 news.").await;
    assert_all_receive(&mut slow, " 1 news.").await;
    for client in slow.iter_mut().chain(&mut quick) {
        send_request(client, "").await;
    }
    fixture.state.padding.store(100_000, Ordering::Relaxed);
    assert_eq!(fixture.publish_change().await, 10);
    assert_all_receive(&mut quick, " 2 news.").await;
    assert_all_receive(&mut slow, " 2 news.").await;
}

#[tokio::test(start_paused = true)]
async fn pipelined_requests_are_answered_in_order() {
    let mut fixture = WatchFixture::new();
    let mut clients = fixture.start_watches(3).await;
    for client in &mut clients {
        // Pipeline two more requests, the second with an incomplete head.
        send_request(client, "").await;
        client.write_all(b"GET /watch?index=1 HT").await.unwrap();
    }
    fixture.publish_change().await;
    assert_all_receive(&mut clients, " 1 news.").await;
    tokio::time::sleep(SETTLE_TIME).await;
    fixture.publish_change().await;
    assert_all_receive(&mut clients, " 2 news.").await;
    for client in &mut clients {
        client.write_all(b"TP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
    }
    tokio::time::sleep(SETTLE_TIME).await;
    fixture.publish_change().await;
    assert_all_receive(&mut clients, " 3 news.").await;
}

#[tokio::test(start_paused = true)]
async fn response_during_shutdown_closes_connection() {
    let mut fixture = WatchFixture::new();
    let mut clients = fixture.start_watches(3).await;
    fixture.state.number.fetch_add(1, Ordering::Relaxed);
    fixture.publisher.publish_and_wake_topics(View::default(), [&Topic::Nodes]);
    fixture.server.stop.cancel();
    for client in &mut clients {
        let answer = read_response(client).await;
        assert!(answer.ends_with(" 1 news.") && answer.contains("Connection: close"), "{answer}");
    }
}

/// The handler's blocking timeout.
const WAIT: Duration = Duration::from_secs(300);

/// Long enough for all work that does not block to finish.
const SETTLE_TIME: Duration = Duration::from_millis(10);

#[test]
fn first_request_of_a_watch_does_not_block() {
    for (uri, expected) in
        [("/k?index=0&a", None), ("/k?index=", None), ("/k?index=10&a", Some("/k?a"))]
    {
        let stripped = super::strip_blocking_params(&uri.parse().unwrap());
        assert_eq!(stripped.map(|uri| uri.to_string()).as_deref(), expected);
    }
}
