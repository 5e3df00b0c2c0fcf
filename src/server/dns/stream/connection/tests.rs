use std::fmt::Write as _;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::{BoxFuture, ready};
use lictor_base::model::limits::DNS_TCP_BUFFERED_BYTES_MAX;
use tokio::io::{AsyncReadExt, duplex, split};
use tokio::time::sleep;
use tokio_util::io::InspectWriter;

use super::*;
use crate::dns::stream::slots::ConnectionSlots;

/// One step of a test script: a client action or an external event.
enum ClientStep {
    /// Sends these messages in one write.
    Query(&'static [&'static str]),
    /// Sends bytes without adding a length prefix.
    Raw(Vec<u8>),
    /// Sleeps for this many seconds.
    Sleep(u64),
    Finish,
    Stop,
    /// Opens another connection, which evicts this one because the connection limit is reached.
    Evict,
}

use ClientStep::{Evict, Finish, Query, Raw, Sleep, Stop};

/// Echoes a message. A leading digit delays the reply by that many seconds, and a leading `!` marks
/// a message that is not a query.
fn echo(message: &[u8]) -> BoxFuture<'static, Option<Vec<u8>>> {
    let reply = Some(message.to_vec());
    match message.first() {
        None | Some(b'!') => Box::pin(ready(None)),
        Some(digit) if digit.is_ascii_digit() => {
            let time = Duration::from_secs(u64::from(digit - b'0'));
            Box::pin(async move {
                sleep(time).await;
                reply
            })
        }
        Some(_) => Box::pin(ready(reply)),
    }
}

/// Prepends the two-byte length prefix to a message.
fn framed(message: &[u8]) -> Vec<u8> {
    [&u16::try_from(message.len()).unwrap().to_be_bytes()[..], message].concat()
}

/// Runs a script and returns a transcript of the replies and the close reason, each with its time
/// in seconds.
async fn run_script(steps: Vec<ClientStep>) -> String {
    let (client, server) = duplex(1 << 20);
    let limiter = Arc::new(ConnectionSlots::new(8, 1));
    let slot = limiter.try_acquire(LOCALHOST).unwrap();
    let started = Instant::now();
    let stop = CancellationToken::new();
    let (mut reader, mut writer) = split(client);
    let stopped = stop.clone();
    let act = async move {
        let mut others = Vec::new();
        for step in steps {
            match step {
                // Write errors are ignored, because the script may continue after the server has
                // closed the connection.
                Query(messages) => {
                    let bytes: Vec<u8> =
                        messages.iter().flat_map(|m| framed(m.as_bytes())).collect();
                    let _ = writer.write_all(&bytes).await;
                }
                Raw(bytes) => drop(writer.write_all(&bytes).await),
                Sleep(seconds) => sleep(Duration::from_secs(seconds)).await,
                Finish => writer.shutdown().await.unwrap(),
                Stop => stop.cancel(),
                Evict => others.push(limiter.try_acquire(LOCALHOST).unwrap()),
            }
        }
        // Return the writer, so that the client's side stays open while the test observes the
        // connection.
        (writer, others)
    };
    let observe = async move {
        let mut transcript = String::new();
        while let Ok(length) = reader.read_u16().await {
            let mut reply = vec![0; usize::from(length)];
            reader.read_exact(&mut reply).await.unwrap();
            let text = match reply.len() {
                0..30 => String::from_utf8(reply).unwrap(),
                length => format!("{length} bytes"),
            };
            writeln!(transcript, "{}s {text}", started.elapsed().as_secs()).unwrap();
        }
        transcript
    };
    let end = async {
        let end = serve(server, echo, &slot, &stopped).await;
        (started.elapsed().as_secs(), end)
    };
    let (_client, mut transcript, (second, end)) = tokio::join!(act, observe, end);
    write!(transcript, "{second}s {end}").unwrap();
    transcript
}

async fn check(steps: Vec<ClientStep>, expected: &[&str]) {
    assert_eq!(run_script(steps).await, expected.join("\n"));
}

#[tokio::test(start_paused = true)]
async fn every_query_is_answered() {
    let closed = "0s the client closed it";
    check(vec![Finish], &[closed]).await;
    check(vec![Query(&["a", "b", "c"]), Finish], &["0s a", "0s b", "0s c", closed]).await;
    let pieces = framed(b"piecewise").into_iter().map(|byte| Raw(vec![byte]));
    check(pieces.chain([Finish]).collect(), &["0s piecewise", closed]).await;
    let largest = vec![b'x'; 65_535];
    check(vec![Raw(framed(&largest)), Finish], &["0s 65535 bytes", closed]).await;
    let many = framed(b"x").repeat(20_000);
    let mut expected = vec!["0s x"; 20_000];
    expected.push(closed);
    check(vec![Raw(many), Finish], &expected).await;
}

#[tokio::test(start_paused = true)]
async fn replies_are_sent_as_soon_as_ready() {
    check(
        vec![Query(&["2a", "1b", "c"]), Sleep(1), Query(&["d"])],
        &["0s c", "1s 1b", "1s d", "2s 2a", "12s no query arrived"],
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn in_flight_queries_are_answered_before_close() {
    let malformed = "2s the message was not a query";
    let stops = "2s the server stops";
    check(vec![Query(&["2a", "b"]), Finish], &["0s b", "2s 2a", "2s the client closed it"]).await;
    check(vec![Query(&["2a", "!", "b"])], &["2s 2a", malformed]).await;
    check(vec![Query(&["2a"]), Raw(vec![0]), Finish], &["2s 2a", malformed]).await;
    check(vec![Query(&["2a"]), Sleep(1), Stop, Query(&["b"])], &["2s 2a", stops]).await;
}

#[tokio::test(start_paused = true)]
async fn malformed_message_closes_connection() {
    let malformed = "0s the message was not a query";
    check(vec![Raw(vec![0, 0])], &[malformed]).await;
    check(vec![Query(&["a", "!", "b"])], &["0s a", malformed]).await;
    check(vec![Raw(vec![0]), Finish], &[malformed]).await;
    check(vec![Raw(vec![0, 9]), Finish], &[malformed]).await;
    check(vec![Raw(vec![0, 9, 1]), Finish], &[malformed]).await;
    check(vec![Query(&["a"]), Raw(vec![0, 9, 1]), Finish], &["0s a", malformed]).await;
    // The first two bytes, `GE`, are read as a message length of 18,245.
    let http = b"GET / HTTP/1.1\r\n\r\n".to_vec();
    check(vec![Raw(http)], &["5s timed out waiting for the rest of a message"]).await;
}

#[tokio::test(start_paused = true)]
async fn idle_connection_times_out() {
    check(vec![], &["10s no query arrived"]).await;
    check(vec![Sleep(9), Query(&["a"])], &["9s a", "19s no query arrived"]).await;
    // The connection is not idle while the client waits for an answer.
    let slow = vec![Query(&["9a"]), Sleep(5), Query(&["9b"])];
    check(slow, &["9s 9a", "14s 9b", "24s no query arrived"]).await;
}

#[tokio::test(start_paused = true)]
async fn partial_message_times_out() {
    let late = "5s timed out waiting for the rest of a message";
    let byte = || [Raw(vec![0]), Sleep(1)];
    check((0..60).flat_map(|_| byte()).collect(), &["1s the message was not a query"]).await;
    let slow = framed(&[b'x'; 100]).into_iter().flat_map(|byte| [Raw(vec![byte]), Sleep(1)]);
    check(slow.collect(), &[late]).await;
    check(vec![Query(&["a"]), Raw(vec![0, 9])], &["0s a", late]).await;
    // The timeout restarts for each message.
    let again = vec![Raw(vec![0]), Sleep(4), Raw(vec![1, b'a', 0]), Sleep(4), Raw(vec![1, b'b'])];
    check(again, &["4s a", "8s b", "18s no query arrived"]).await;
}

#[tokio::test(start_paused = true)]
async fn idle_connection_is_evicted() {
    let crowd = |first| vec![Query(first), Sleep(1), Evict];
    check(crowd(&["a"]), &["0s a", "1s evicted for a new connection"]).await;
    let half = vec![Query(&["a"]), Raw(vec![0]), Sleep(1), Evict];
    check(half, &["0s a", "1s evicted for a new connection"]).await;
}

#[tokio::test(start_paused = true)]
async fn idle_timeout_shrinks_under_load() {
    let (_client, server) = duplex(64);
    let limiter = Arc::new(ConnectionSlots::new(4, 4));
    let slots: Vec<_> = (0..3).filter_map(|_| limiter.try_acquire(LOCALHOST)).collect();
    let started = Instant::now();
    let end = serve(server, echo, &slots[0], &CancellationToken::new()).await;
    assert!(matches!(end, CloseReason::Timeout(TimeoutKind::Idle)), "{end}");
    assert_eq!(started.elapsed().as_secs(), 2);
}

#[tokio::test(start_paused = true)]
async fn connection_over_buffer_limit_is_closed() {
    let limiter = Arc::new(ConnectionSlots::new(8, 8));
    let [other, slot] = [(), ()].map(|()| limiter.try_acquire(LOCALHOST).unwrap());
    assert!(other.try_set_buffered_bytes(DNS_TCP_BUFFERED_BYTES_MAX));
    let (mut client, server) = duplex(1 << 17);
    let act = async {
        let mut reply = vec![0; framed(b"small").len()];
        client.write_all(&framed(b"small")).await.unwrap();
        client.read_exact(&mut reply).await.unwrap();
        assert_eq!(reply, framed(b"small"));
        let _ = client.write_all(&framed(&vec![b'x'; 60_000])[..50_000]).await;
    };
    let stop = CancellationToken::new();
    let (end, ()) = tokio::join!(serve(server, echo, &slot, &stop), act);
    assert!(matches!(end, CloseReason::Overloaded), "{end}");
}

/// Sends `bytes` without ever reading. Returns the number of messages answered, the elapsed seconds
/// and the close reason.
async fn run_without_reading(bytes: Vec<u8>, buffer_bytes: usize) -> (usize, u64, CloseReason) {
    let (mut client, server) = duplex(buffer_bytes);
    let answered = AtomicUsize::new(0);
    let count = |message: &[u8]| {
        answered.fetch_add(1, Ordering::Relaxed);
        echo(message)
    };
    let started = Instant::now();
    let end = async {
        let slot = Arc::new(ConnectionSlots::new(8, 8)).try_acquire(LOCALHOST).unwrap();
        serve(server, count, &slot, &CancellationToken::new()).await
    };
    // The client keeps its side open until the server closes the connection.
    let (_, end) = tokio::join!(client.write_all(&bytes), end);
    (answered.load(Ordering::Relaxed), started.elapsed().as_secs(), end)
}

#[tokio::test(start_paused = true)]
async fn client_that_does_not_read_times_out() {
    let (answered, second, end) =
        run_without_reading(framed(&[b'x'; 998]).repeat(10_000), 1_000).await;
    assert!(matches!(end, CloseReason::Timeout(TimeoutKind::Write)), "{end}");
    assert_eq!(second, 10);
    // The reply queue may exceed its limit by one reply, and one more reply fits in the pipe.
    assert!(answered <= DNS_TCP_QUEUED_BYTES_MAX / 1_000 + 2, "{answered}");
}

#[tokio::test(start_paused = true)]
async fn in_flight_queries_are_limited() {
    let messages = [framed(b"9").repeat(DNS_TCP_IN_FLIGHT_MAX), framed(b"!")].concat();
    let transcript = run_script(vec![Raw(messages)]).await;
    // The malformed message is only read once an in-flight answer has finished.
    assert!(transcript.ends_with("9s the message was not a query"), "{transcript}");
    assert_eq!(transcript.lines().count(), DNS_TCP_IN_FLIGHT_MAX + 1);
}

#[tokio::test(start_paused = true)]
async fn pipelined_replies_share_one_write() {
    let (mut client, server) = duplex(1 << 16);
    let writes = AtomicUsize::new(0);
    let server = InspectWriter::new(server, |_: &[u8]| {
        writes.fetch_add(1, Ordering::Relaxed);
    });
    client.write_all(&framed(b"query").repeat(200)).await.unwrap();
    client.shutdown().await.unwrap();
    let slot = Arc::new(ConnectionSlots::new(8, 8)).try_acquire(LOCALHOST).unwrap();
    serve(server, echo, &slot, &CancellationToken::new()).await;
    let mut replies = Vec::new();
    client.read_to_end(&mut replies).await.unwrap();
    assert_eq!(replies, framed(b"query").repeat(200));
    assert_eq!(writes.load(Ordering::Relaxed), 1);
}

const LOCALHOST: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
