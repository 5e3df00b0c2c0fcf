//! What the clients of blocking queries receive on their connections.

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

use crate::server::http::connection::serve_connection;
use crate::server::http::tests::TestApi;
use crate::server::http::{CLIENT_METRICS, Hall};

/// A server with a number that clients wait for at `/watch`, as they do for a key.
struct Watched {
    hall: Hall,
    tasks: JoinSet<()>,
    /// What wakes who waits.
    publisher: ViewPublisher,
    sight: Arc<Sight>,
}

#[derive(Default)]
struct Sight {
    number: AtomicU64,
    /// How often anybody looked at it.
    looks: AtomicUsize,
    /// How much is answered beside it.
    padding: AtomicUsize,
}

impl Watched {
    fn new() -> Self {
        let (publisher, reader) = view_channel();
        let sight = Arc::<Sight>::default();
        let router = Router::new().route("/watch", get(watch)).layer(Extension(reader));
        let router = router.layer(Extension(Arc::clone(&sight)));
        let clients = Arc::new(ConnectionLimiter::new(CLIENT_METRICS, 10_000, 10_000));
        let hall = Hall::new(
            Arc::new(TestApi(router)),
            &clients,
            HTTP_HEAD_BYTES_MAX,
            &CancellationToken::new(),
        );
        Self { hall, tasks: JoinSet::new(), publisher, sight }
    }

    /// A client that asked, and of whose answer so many bytes are on their way at one time.
    async fn ask(&mut self, header: &str, bytes: usize) -> DuplexStream {
        let (mut client, server) = tokio::io::duplex(bytes);
        let admission = self.hall.clients.try_acquire(PeerAddress::UnixSocket).unwrap();
        self.tasks.spawn(serve_connection(
            server,
            PeerAddress::UnixSocket,
            admission,
            self.hall.clone(),
        ));
        send(&mut client, header).await;
        client
    }

    /// Clients that ask the same, until all of them wait.
    async fn ask_all(&mut self, count: usize) -> Vec<DuplexStream> {
        let mut clients = Vec::new();
        for _ in 0..count {
            clients.push(self.ask("", 1_000).await);
        }
        clients
    }

    /// Changes the number. Returns how often anybody looked at it then.
    async fn change(&self) -> usize {
        let before = self.looks();
        self.sight.number.fetch_add(1, Ordering::Relaxed);
        self.publisher.publish(View::default(), [&Topic::Nodes]);
        tokio::time::sleep(MOMENT).await;
        self.looks() - before
    }

    fn looks(&self) -> usize {
        self.sight.looks.load(Ordering::Relaxed)
    }
}

/// Waits for the number to change, as the API does for a key.
async fn watch(
    Extension(reader): Extension<ViewReader>,
    Extension(sight): Extension<Arc<Sight>>,
) -> String {
    let mut waiter = reader.register_waiter(vec![Topic::Nodes]);
    let look = || {
        sight.looks.fetch_add(1, Ordering::Relaxed);
        Revision(sight.number.load(Ordering::Relaxed))
    };
    let before = look();
    let changed = async {
        while look() == before {
            waiter.changed().await;
        }
    };
    let is_late = tokio::time::timeout(WAIT, changed).await.is_err();
    let padding = "x".repeat(sight.padding.load(Ordering::Relaxed));
    format!("{padding} {} {}.", look().0, if is_late { "late" } else { "news" })
}

async fn send(client: &mut DuplexStream, header: &str) {
    let request = format!("GET /watch?index=1 HTTP/1.1\r\nHost: x\r\n{header}\r\n");
    client.write_all(request.as_bytes()).await.unwrap();
    tokio::time::sleep(MOMENT).await;
}

/// The whole of one answer, and nothing of the next.
async fn hear(client: &mut DuplexStream) -> String {
    let mut answer = Vec::new();
    while !answer.ends_with(b".") {
        let count = client.read_buf(&mut answer).await.unwrap();
        assert!(0 < count, "{}", String::from_utf8_lossy(&answer));
    }
    String::from_utf8(answer).unwrap()
}

/// Checks that each client gets an answer that ends with this text.
async fn all_hear(clients: &mut [DuplexStream], expected: &str) {
    for client in clients {
        let answer = hear(client).await;
        assert!(
            answer.starts_with("HTTP/1.1 200 OK\r\n") && answer.ends_with(expected),
            "{answer}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn query_of_a_closed_connection_ends() {
    let mut watched = Watched::new();
    let mut clients = watched.ask_all(10).await;
    clients.truncate(1);
    tokio::time::sleep(MOMENT).await;
    assert_eq!(watched.change().await, 2);
    all_hear(&mut clients, " 1 news.").await;
}

#[tokio::test(start_paused = true)]
async fn every_change_reaches_every_client() {
    let mut watched = Watched::new();
    let mut clients = watched.ask_all(60).await;
    for round in 1..=3 {
        // Once for whether there is news, once for the answer.
        assert_eq!(watched.change().await, 2 * clients.len());
        all_hear(&mut clients, &format!(" {round} news.")).await;
        for client in &mut clients {
            send(client, "").await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn each_waits_no_longer_than_its_own_time() {
    let mut watched = Watched::new();
    let mut first = watched.ask("", 1_000).await;
    tokio::time::sleep(WAIT / 2).await;
    let mut later = watched.ask_all(2).await;
    tokio::time::sleep(WAIT / 2).await;
    assert!(hear(&mut first).await.ends_with(" 0 late."));
    assert_eq!(watched.change().await, 4);
    all_hear(&mut later, " 1 news.").await;
}

#[tokio::test(start_paused = true)]
async fn expired_wait_returns() {
    let mut watched = Watched::new();
    let mut clients = watched.ask_all(3).await;
    tokio::time::sleep(WAIT).await;
    for client in &mut clients {
        assert!(hear(client).await.ends_with(" 0 late."));
    }
}

#[tokio::test(start_paused = true)]
async fn slow_readers_hear_all_of_it_and_delay_nobody() {
    let mut watched = Watched::new();
    let mut slow = [watched.ask("", 1_000).await, watched.ask("", 1_000).await];
    let mut quick = watched.ask_all(3).await;
    watched.sight.padding.store(10_000, Ordering::Relaxed);
    // Nothing is read until all are told.
    watched.change().await;
    all_hear(&mut quick, " 1 news.").await;
    all_hear(&mut slow, " 1 news.").await;
    for client in slow.iter_mut().chain(&mut quick) {
        send(client, "").await;
    }
    watched.sight.padding.store(100_000, Ordering::Relaxed);
    assert_eq!(watched.change().await, 10);
    all_hear(&mut quick, " 2 news.").await;
    all_hear(&mut slow, " 2 news.").await;
}

#[tokio::test(start_paused = true)]
async fn pipelined_requests_are_answered_in_order() {
    let mut watched = Watched::new();
    let mut clients = watched.ask_all(3).await;
    for client in &mut clients {
        // Two more, of which one is a part of a head still.
        send(client, "").await;
        client.write_all(b"GET /watch?index=1 HT").await.unwrap();
    }
    watched.change().await;
    all_hear(&mut clients, " 1 news.").await;
    tokio::time::sleep(MOMENT).await;
    watched.change().await;
    all_hear(&mut clients, " 2 news.").await;
    for client in &mut clients {
        client.write_all(b"TP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
    }
    tokio::time::sleep(MOMENT).await;
    watched.change().await;
    all_hear(&mut clients, " 3 news.").await;
}

#[tokio::test(start_paused = true)]
async fn answer_during_a_stop_closes_the_connection() {
    let mut watched = Watched::new();
    let mut clients = watched.ask_all(3).await;
    watched.sight.number.fetch_add(1, Ordering::Relaxed);
    watched.publisher.publish(View::default(), [&Topic::Nodes]);
    watched.hall.stop.cancel();
    for client in &mut clients {
        let answer = hear(client).await;
        assert!(answer.ends_with(" 1 news.") && answer.contains("Connection: close"), "{answer}");
    }
}

/// How long a handler waits.
const WAIT: Duration = Duration::from_secs(300);

/// Time enough for all that does not wait.
const MOMENT: Duration = Duration::from_millis(10);
