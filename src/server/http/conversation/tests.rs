//! Request coalescing: what clients receive, and how often the server looks for a change.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use axum::routing::get;
use axum::{Extension, Router};
use lictor_base::accept::Clients;
use lictor_base::model::limits::HTTP_HEAD_BYTES_MAX;
use lictor_base::model::number::Revision;
use lictor_control::api::Rules;
use lictor_control::api::read::wait_handle::{Expected, WaitHandle};
use lictor_state::acl::Authorizer;
use lictor_state::catalog::View;
use lictor_state::catalog::reply::Topic;
use lictor_state::cluster::Consistency;
use lictor_state::publish::{Publisher, Reader, publisher};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::server::http::CLIENT_METRICS;
use crate::server::http::conversation::coalesce::group::{Participant, RequestDigest};
use crate::server::http::conversation::coalesce::stream::SharedStream;
use crate::server::http::tests::TestApi;

/// A server with a number that clients wait for at `/watch`, as they do for a key.
struct Watched {
    hall: Hall,
    tasks: JoinSet<()>,
    /// What wakes who waits.
    publisher: Publisher,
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
        let (publisher, reader) = publisher();
        let sight = Arc::<Sight>::default();
        let router = Router::new().route("/watch", get(watch)).layer(Extension(reader));
        let router = router.layer(Extension(Arc::clone(&sight)));
        let clients = Arc::new(Clients::new(CLIENT_METRICS, 10_000, 10_000));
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
        let admission = self.hall.clients.enter(Whose::Socket).unwrap();
        self.tasks.spawn(converse(server, Whose::Socket, admission, self.hall.clone()));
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
    Extension(handle): Extension<Arc<WaitHandle>>,
    Extension(reader): Extension<Reader>,
    Extension(sight): Extension<Arc<Sight>>,
) -> String {
    let mut waiter = reader.waiter(vec![Topic::Nodes]);
    let look = || {
        sight.looks.fetch_add(1, Ordering::Relaxed);
        Revision(sight.number.load(Ordering::Relaxed))
    };
    let before = look();
    let changed = async {
        let expected = Expected { consistency: Consistency::Lease, seen: None };
        let mut now = before;
        while now == before {
            handle.changed(expected, now, &mut waiter).await;
            now = look();
        }
        handle.note_change(now);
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

/// Clients of equal queries that get the number: all of them, and in the same bytes.
async fn all_hear(clients: &mut [DuplexStream], expected: &str) {
    let first = hear(&mut clients[0]).await;
    assert!(first.starts_with("HTTP/1.1 200 OK\r\n") && first.ends_with(expected), "{first}");
    for client in &mut clients[1..] {
        assert_eq!(hear(client).await, first);
    }
}

#[tokio::test(start_paused = true)]
async fn one_looks_for_all_who_ask_the_same() {
    let mut watched = Watched::new();
    // More than are told at once.
    let mut clients = watched.ask_all(600).await;
    assert_eq!(watched.looks(), 600);
    for round in 1..=3 {
        // Once for whether there is news, once for the answer.
        assert_eq!(watched.change().await, 2);
        all_hear(&mut clients, &format!(" {round} news.")).await;
        for client in &mut clients {
            send(client, "").await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn one_that_is_alone_hears_the_same_words() {
    let mut watched = Watched::new();
    let mut alone = watched.ask("", 1_000).await;
    watched.change().await;
    let expected = hear(&mut alone).await;
    watched.sight.number.store(0, Ordering::Relaxed);
    let mut clients = watched.ask_all(3).await;
    watched.change().await;
    for client in &mut clients {
        assert_eq!(undated(&hear(client).await), undated(&expected));
    }
}

/// An answer without the time of its making.
fn undated(answer: &str) -> String {
    answer.lines().filter(|line| !line.starts_with("date: ")).collect()
}

#[tokio::test(start_paused = true)]
async fn the_next_one_looks_where_the_first_goes() {
    let mut watched = Watched::new();
    let mut clients = watched.ask_all(10).await;
    for gone in 1..=7 {
        // The first of them is awake; that the last one goes changes nothing.
        drop(clients.remove(0));
        drop(clients.pop());
        tokio::time::sleep(MOMENT).await;
        if gone == 4 {
            break;
        }
    }
    assert_eq!(watched.change().await, 2);
    all_hear(&mut clients, " 1 news.").await;
}

#[tokio::test(start_paused = true)]
async fn a_change_while_the_first_goes_is_not_lost() {
    let mut watched = Watched::new();
    let mut clients = watched.ask_all(5).await;
    drop(clients.remove(0));
    // Its task has not found out yet.
    watched.change().await;
    all_hear(&mut clients, " 1 news.").await;
}

#[tokio::test(start_paused = true)]
async fn each_waits_no_longer_than_its_own_time() {
    let mut watched = Watched::new();
    let mut first = watched.ask("", 1_000).await;
    tokio::time::sleep(WAIT / 2).await;
    let mut later = watched.ask_all(2).await;
    tokio::time::sleep(WAIT / 2).await;
    assert!(hear(&mut first).await.ends_with(" 0 late."));
    assert_eq!(watched.change().await, 2);
    all_hear(&mut later, " 1 news.").await;
}

#[tokio::test(start_paused = true)]
async fn who_sleeps_hears_when_its_time_is_over() {
    let mut watched = Watched::new();
    let mut clients = watched.ask_all(3).await;
    tokio::time::sleep(WAIT).await;
    for client in &mut clients {
        assert!(hear(client).await.ends_with(" 0 late."));
    }
}

#[tokio::test(start_paused = true)]
async fn another_head_is_another_question() {
    let mut watched = Watched::new();
    let mut clients = watched.ask_all(2).await;
    for header in ["X-Consul-Token: a\r\n", "X-Consul-Token: b\r\n", "Accept: */*\r\n"] {
        clients.push(watched.ask(header, 1_000).await);
    }
    // Four groups.
    assert_eq!(watched.change().await, 8);
    for client in &mut clients {
        assert!(hear(client).await.ends_with(" 1 news."));
    }
}

#[tokio::test(start_paused = true)]
async fn who_hangs_up_after_its_answer_waits_alone() {
    let mut watched = Watched::new();
    for (header, looks) in [
        ("", 2),
        ("Connection: Keep-Alive\r\n", 2),
        ("Connection: close\r\n", 4),
        ("Connection: keep-alive\r\nConnection: close\r\n", 4),
    ] {
        let mut clients = [watched.ask(header, 1_000).await, watched.ask(header, 1_000).await];
        assert_eq!(watched.change().await, looks, "{header}");
        for client in &mut clients {
            assert!(hear(client).await.ends_with(" news."));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn slow_readers_hear_all_of_it_and_delay_nobody() {
    let mut watched = Watched::new();
    // The first one tells the others.
    let mut slow = [watched.ask("", 1_000).await, watched.ask("", 1_000).await];
    let mut quick = watched.ask_all(3).await;
    watched.sight.padding.store(10_000, Ordering::Relaxed);
    // Nothing is read until all are told.
    watched.change().await;
    all_hear(&mut quick, " 1 news.").await;
    all_hear(&mut slow, " 1 news.").await;
    // As much as is not told, since each has to have room for its own.
    for client in slow.iter_mut().chain(&mut quick) {
        send(client, "").await;
    }
    watched.sight.padding.store(100_000, Ordering::Relaxed);
    assert_eq!(watched.change().await, 10);
    all_hear(&mut quick, " 2 news.").await;
    all_hear(&mut slow, " 2 news.").await;
}

#[tokio::test(start_paused = true)]
async fn what_is_sent_ahead_is_answered_after_what_was_told() {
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
async fn a_query_accepts_only_an_answer_that_it_would_make_itself() {
    let waits = Arc::<SharedWaits>::default();
    let (_publisher, reader) = publisher();
    let expected = Expected { consistency: Consistency::Lease, seen: Some(1) };
    let request = Request::get("/watch?index=1").body(()).unwrap();
    let rules = [Arc::new(Rules::default()), Arc::new(Rules::default())];
    let acls = [Authorizer::allow_all(), Authorizer::deny_all()];
    let (mut members, mut handles) = (Vec::new(), Vec::new());
    // The first one finds something in View 6, by the first rules and for somebody who may see all.
    for (looked_at, rule, acl) in [(5, 0, 0), (6, 0, 0), (7, 0, 0), (6, 1, 0), (6, 0, 1)] {
        let handle = Arc::<WaitHandle>::default();
        handle.note_rules(&rules[rule]);
        handle.note_authorizer(&acls[acl]);
        let mut waiter = reader.waiter(vec![Topic::Nodes]);
        let changed = handle.changed(expected, Revision(looked_at), &mut waiter);
        assert!(futures_util::poll!(std::pin::pin!(changed)).is_pending());
        let (client, server) = tokio::io::duplex(1_000);
        let stream = Arc::new(SharedStream::new(Patient::new(server, Arc::default())));
        let participant = Participant { handle: Arc::clone(&handle), client: stream.clone() };
        let digest = RequestDigest::of(&request).unwrap();
        members.push((waits.join(digest, expected, participant), stream, client));
        handles.push(handle);
    }
    handles[0].note_change(Revision(6));
    let mut members = members.into_iter();
    let others = members.next().unwrap().0.end_group();
    drop(others.answer(&"answer".into(), &handles[0].found_change().unwrap()).await);
    let is_answered = |stream: Arc<SharedStream<_>>| stream.take_back().unwrap().1.is_some();
    let answered: Vec<bool> = members.map(|(_, stream, _)| is_answered(stream)).collect();
    assert_eq!(answered, [true, false, false, false]);
}

#[tokio::test(start_paused = true)]
async fn a_stop_has_each_answer_for_itself() {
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
