//! A message of any connection → its replies: what the listeners of all transports but UDP share.

use std::collections::BTreeMap;
use std::future::{Ready, ready};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Either};
use lictor_base::model::limits::TLS_HANDSHAKE_TIMEOUT;
use lictor_base::model::lock::lock;
use lictor_dns::responder::{DnsTransport, DnsWorker, IncomingQuery, QueryDisposition};
use tokio_util::sync::CancellationToken;

use crate::server::dns::front::Front;
use crate::server::dns::meter::Meter;
use crate::server::dns::primary::Replies;
use crate::server::dns::stream::end::{ConnectionEnd, Late};
use crate::server::dns::stream::places::{Places, Seat};

/// What admits and answers all connections.
pub(in crate::server) struct StreamService {
    /// What answers are made of.
    front: Arc<Front>,
    /// What they are made with.
    desk: Mutex<Desk>,
    places: Arc<Places>,
    pub(super) stop: CancellationToken,
}

/// What is kept between two queries. Held for the few microseconds of one answer: connections share it, so
/// that what one of them asked is remembered for the others.
struct Desk {
    worker: DnsWorker,
    /// An encrypted transport has numbers from its first query on.
    meters: BTreeMap<DnsTransport, Meter>,
}

/// A reply that is there, or one that takes time.
type PendingReply = Either<Ready<Replies>, BoxFuture<'static, Replies>>;

impl StreamService {
    pub(super) fn new(front: &Arc<Front>, places: Places) -> Self {
        let meters = [(DnsTransport::Tcp, front.meter(DnsTransport::Tcp))].into();
        let desk = Mutex::new(Desk { worker: front.worker(), meters });
        let (places, stop) = (Arc::new(places), CancellationToken::new());
        Self { front: Arc::clone(front), desk, places, stop }
    }

    /// A place for a new connection, if there is one.
    pub(super) fn admit(&self, client: SocketAddr) -> Option<Seat> {
        metrics::counter!("lictor.dns.tcp.accepted").increment(1);
        self.places.take(client.ip())
    }

    /// Waits for a handshake. Its client has asked nothing yet, so it gives way like an idle one.
    pub(super) async fn shake_hands<T>(
        &self,
        handshake: impl Future<Output = Result<T, ConnectionEnd>>,
        seat: &Seat,
    ) -> Result<T, ConnectionEnd> {
        seat.rest();
        tokio::select! {
            // What ends the connection goes first.
            biased;
            () = self.stop.cancelled() => Err(ConnectionEnd::Stopped),
            () = seat.wanted() => Err(ConnectionEnd::GaveWay),
            done = Late::Handshake.after(TLS_HANDSHAKE_TIMEOUT, handshake) => done,
        }
    }

    /// The replies to a message, at once or later; none where it is no query.
    pub(super) fn answer(
        &self,
        bytes: &[u8],
        transport: DnsTransport,
        source: SocketAddr,
    ) -> PendingReply {
        let incoming = IncomingQuery { bytes, transport, source };
        let moment = self.front.moment();
        let mut reply = Vec::new();
        let Desk { worker, meters } = &mut *lock(&self.desk);
        let meter = meters.entry(transport).or_insert_with(|| self.front.meter(transport));
        let begun = meter.begin();
        match self.front.respond(&moment, &incoming, worker, &mut reply) {
            QueryDisposition::Reply(said) => {
                meter.count(&said);
                meter.end(begun);
                Either::Left(ready(Some(reply).into()))
            }
            QueryDisposition::Fetch(lacks) => {
                let reply =
                    Arc::clone(&self.front).complete(lacks, bytes.to_vec(), transport, source);
                Either::Right(reply.map(Replies::from).boxed())
            }
            QueryDisposition::ForPrimary => match self.front.begin_as_primary(&incoming) {
                Some(replies) => Either::Right(replies),
                None => Either::Left(ready(Replies::failure(bytes))),
            },
            QueryDisposition::Ignore => {
                meter.count_ignored();
                Either::Left(ready(Replies::default()))
            }
        }
    }
}
