//! Enforces the connection limits and answers DNS messages, for every transport except UDP.

use std::collections::BTreeMap;
use std::future::{Ready, ready};
use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::future::{BoxFuture, Either};
use lictor_base::model::limits::TLS_HANDSHAKE_TIMEOUT;
use lictor_dns::responder::{DnsTransport, DnsWorker, IncomingQuery};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::dns::handler::{DnsHandler, MessageOutcome};
use crate::dns::primary::DnsReplies;
use crate::dns::query_metrics::QueryMetrics;
use crate::dns::stream::close_reason::{CloseReason, TimeoutKind};
use crate::dns::stream::slots::{ConnectionSlot, ConnectionSlots};

/// The state shared by all connection-based DNS listeners.
pub(crate) struct DnsStreamService {
    handler: DnsHandler,
    state: Mutex<WorkerState>,
    slots: Arc<ConnectionSlots>,
    pub(super) stop: CancellationToken,
}

/// State reused across queries, locked only for the few microseconds of one answer. All connections
/// share it, so they also share the answer cache.
struct WorkerState {
    worker: DnsWorker,
    /// Query metrics for each transport. Those of an encrypted transport are only created on its
    /// first query.
    metrics_by_transport: BTreeMap<DnsTransport, QueryMetrics>,
}

/// The replies to a message, available either immediately or later.
type PendingReply = Either<Ready<DnsReplies>, BoxFuture<'static, DnsReplies>>;

impl DnsStreamService {
    pub(super) fn new(handler: &DnsHandler, slots: ConnectionSlots) -> Self {
        let responder = &handler.responder;
        let metrics_by_transport =
            [(DnsTransport::Tcp, responder.new_metrics(DnsTransport::Tcp))].into();
        let state = Mutex::new(WorkerState {
            worker: responder.new_recording_worker(),
            metrics_by_transport,
        });
        let slots = Arc::new(slots);
        let stop = CancellationToken::new();
        Self { handler: handler.clone(), state, slots, stop }
    }

    /// Reserves a slot under the connection limits for a new connection, or returns `None` if none
    /// is available.
    pub(super) fn try_admit_connection(&self, client: SocketAddr) -> Option<ConnectionSlot> {
        metrics::counter!("lictor.dns.tcp.accepted").increment(1);
        self.slots.try_acquire(client.ip())
    }

    /// Waits for a handshake to complete. The client has not sent a query yet, so the connection
    /// counts as idle and can be evicted.
    pub(super) async fn await_handshake<T>(
        &self,
        handshake: impl Future<Output = Result<T, CloseReason>>,
        slot: &ConnectionSlot,
    ) -> Result<T, CloseReason> {
        slot.mark_idle();
        tokio::select! {
            // Check shutdown and eviction before the handshake.
            biased;
            () = self.stop.cancelled() => Err(CloseReason::Stopped),
            () = slot.wait_for_eviction() => Err(CloseReason::Evicted),
            done = TimeoutKind::Handshake.with_timeout(TLS_HANDSHAKE_TIMEOUT, handshake) => done,
        }
    }

    /// Returns a future for the replies to a message. There are no replies if the message is not a
    /// query.
    pub(super) fn answer(
        &self,
        bytes: &[u8],
        transport: DnsTransport,
        source: SocketAddr,
    ) -> PendingReply {
        let incoming = IncomingQuery { bytes, transport, source };
        let snapshot = self.handler.responder.snapshot();
        let mut reply = Vec::with_capacity(USUAL_REPLY_BYTES);
        let WorkerState { worker, metrics_by_transport } = &mut *self.state.lock();
        let metrics = metrics_by_transport
            .entry(transport)
            .or_insert_with(|| self.handler.responder.new_metrics(transport));
        let started = metrics.start_batch_timer();
        match self.handler.handle(&snapshot, &incoming, worker, &mut reply) {
            MessageOutcome::Reply(stats) => {
                metrics.record_answer(&stats);
                metrics.record_batch_latency(started);
                Either::Left(ready(Some(reply).into()))
            }
            MessageOutcome::Deferred(replies) => Either::Right(replies),
            MessageOutcome::Overloaded => Either::Left(ready(DnsReplies::servfail(bytes))),
            MessageOutcome::Ignore => {
                metrics.record_dropped_query();
                Either::Left(ready(DnsReplies::default()))
            }
        }
    }
}

/// Most replies fit into a buffer of this size, which then need not grow record by record.
const USUAL_REPLY_BYTES: usize = 512;
