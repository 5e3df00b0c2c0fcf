//! DNS over TCP: listeners and their connections, around the same `respond` as UDP (RFC 7766, RFC 9210).
//!
//! Invariants
//! - A connection costs others nothing: it has a place among a bounded number, no buffer while it waits, and
//!   a bound on every queue and every wait. [`mod@connection`] says which.
//! - All messages that have arrived are answered, many replies in one write, each as soon as it is made and
//!   so in any order (RFC 7766 §6.2.1.1, §7).
//! - Who comes while all places are taken gets that of a connection that waits for its client;
//!   [`mod@places`] says why.
//! - A stop takes no further connection or query, and sends the answers that are under way.
//!
//! hickory's listener is not used: it answers one query of a connection at a time and writes replies anew, has no
//! bound on connections, and tries again at once where no file descriptor is left. Nor is its stream of
//! messages (`hickory_net::tcp::TcpStream`): that takes two reads and one write a message, drops replies that a
//! slow reader leaves queued, and does not tell a half message from silence. Framing is `tokio_util`'s.

mod connection;

mod places;

use std::future::{Ready, ready};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Either};
use lictor_base::accept::{accept_all, drain};
use lictor_base::model::lock::lock;
use lictor_names::dns::{Incoming, Outgoing, Transport, Worker};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use self::connection::ConnectionEnd;
use self::places::{Places, Seat};
use crate::server::dns::front::Front;
use crate::server::dns::meter::Meter;
use crate::server::dns::primary::Replies;

/// Starts to answer on listeners, at most `connections_max` clients at one time, of which half may be one client's.
/// Dropping the result ends it, connections included.
pub(in crate::server) fn start(
    listeners: Vec<TcpListener>,
    front: &Arc<Front>,
    connections_max: usize,
) -> StreamServer {
    let places = Arc::new(Places::new(connections_max, connections_max.div_ceil(2)));
    let stop = CancellationToken::new();
    let desk = Desk { worker: front.worker(), meter: front.meter(Transport::Tcp) };
    let answers = Arc::new(StreamAnswers { front: Arc::clone(front), desk: Mutex::new(desk) });
    let mut tasks = JoinSet::new();
    for listener in listeners {
        tasks.spawn(serve(listener, Arc::clone(&answers), Arc::clone(&places), stop.clone()));
    }
    StreamServer { tasks, stop }
}

/// Serves one connection that is no socket, in a server of its own, and says how it ended; for `tests/fuzz`, which
/// makes up what comes.
#[doc(hidden)]
pub async fn serve_alone<S, A>(stream: S, answer: A) -> String
where
    S: AsyncRead + AsyncWrite + Unpin,
    A: Fn(&[u8]) -> Option<Vec<u8>>,
{
    let places = Arc::new(Places::new(1, 1));
    let Some(seat) = places.take(Ipv4Addr::LOCALHOST.into()) else { return String::new() };
    let answer = |bytes: &[u8]| ready(answer(bytes));
    connection::serve(stream, answer, &seat, &CancellationToken::new()).await.to_string()
}

#[must_use = "listeners answer until `stop`"]
pub(in crate::server) struct StreamServer {
    /// One a listener; each owns its connections.
    tasks: JoinSet<()>,
    stop: CancellationToken,
}

impl StreamServer {
    /// Takes no more connections and queries, and waits for the answers that are under way.
    pub(in crate::server) async fn stop(mut self) {
        self.stop.cancel();
        while self.tasks.join_next().await.is_some() {}
    }
}

/// Serves one listener until `stop`, then its connections to their end.
async fn serve(
    listener: TcpListener,
    answers: Arc<StreamAnswers>,
    places: Arc<Places>,
    stop: CancellationToken,
) {
    let mut connections = JoinSet::new();
    accept_all(&listener, "DNS", &mut connections, &stop, |connections, stream, client| {
        metrics::counter!("lictor.dns.tcp.accepted").increment(1);
        // Without a place the connection is closed here, and the client may try again.
        if let Some(seat) = places.take(client.ip()) {
            let answers = Arc::clone(&answers);
            connections.spawn(converse(stream, client, answers, seat, stop.clone()));
        }
    })
    .await;
    drop(listener);
    if !drain(&mut connections).await {
        tracing::info!("DNS connections were cut off that did not take their answers");
    }
}

/// A reply that is there, or one that takes time.
type PendingReply = Either<Ready<Replies>, BoxFuture<'static, Replies>>;

/// What answers all connections.
struct StreamAnswers {
    /// What answers are made of.
    front: Arc<Front>,
    /// What they are made with.
    desk: Mutex<Desk>,
}

/// What is kept between two queries. Held for the few microseconds of one answer: connections share it, so
/// that what one of them asked is remembered for the others.
struct Desk {
    worker: Worker,
    meter: Meter,
}

impl StreamAnswers {
    /// The reply to a message, at once or later; nothing where none is due.
    fn make(&self, bytes: &[u8], source: SocketAddr) -> PendingReply {
        let incoming = Incoming { bytes, transport: Transport::Tcp, source };
        let moment = self.front.moment();
        let mut reply = Vec::new();
        let mut desk = lock(&self.desk);
        let Desk { worker, meter } = &mut *desk;
        let begun = meter.begin();
        let outgoing = self.front.respond(&moment, &incoming, worker, &mut reply);
        match outgoing {
            Outgoing::Reply(said) => {
                meter.count(&said);
                meter.end(begun);
                Either::Left(ready(Some(reply).into()))
            }
            Outgoing::Fetch(lacks) => {
                let front = Arc::clone(&self.front);
                Either::Right(
                    front
                        .complete(lacks, bytes.to_vec(), Transport::Tcp, source)
                        .map(Replies::from)
                        .boxed(),
                )
            }
            Outgoing::ForPrimary => match self.front.begin_as_primary(&incoming) {
                Some(replies) => Either::Right(replies),
                None => Either::Left(ready(Replies::default())),
            },
            Outgoing::Ignore => {
                meter.count_ignored();
                Either::Left(ready(Replies::default()))
            }
        }
    }
}

async fn converse(
    stream: TcpStream,
    client: SocketAddr,
    answers: Arc<StreamAnswers>,
    seat: Seat,
    stop: CancellationToken,
) {
    // Replies that are ready leave at once; waiting for more of them is done here.
    let _ = stream.set_nodelay(true);
    let answer = |bytes: &[u8]| answers.make(bytes, client);
    let end = connection::serve(stream, answer, &seat, &stop).await;
    match &end {
        ConnectionEnd::Late(late) => {
            metrics::counter!("lictor.dns.tcp.timeouts", "waited_for" => late.word()).increment(1);
        }
        ConnectionEnd::Burden => metrics::counter!("lictor.dns.tcp.burdens").increment(1),
        ConnectionEnd::Closed
        | ConnectionEnd::Malformed
        | ConnectionEnd::GaveWay
        | ConnectionEnd::Stopped
        | ConnectionEnd::Failed(_) => {}
    }
    tracing::debug!(%client, %end, "a DNS connection ended");
}
