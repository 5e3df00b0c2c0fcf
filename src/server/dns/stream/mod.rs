//! Serves DNS over connection-based transports: TCP (RFC 7766, RFC 9210), TLS, [HTTPS](mod@https)
//! and [QUIC](mod@quic).
//!
//! All of them call the same `respond` as UDP. HTTPS and QUIC use one stream per query (see
//! [`mod@multiplexed`]).
//!
//! Invariants:
//! - One connection cannot starve the others. It occupies one of a limited number of slots, has no
//!   buffer while idle, and has a limit on every queue and every wait (see [`mod@connection`]).
//! - Every received message is answered. Replies are batched into one write and sent as soon as
//!   they are ready, possibly out of order (RFC 7766 §6.2.1.1, §7).
//! - If all slots are taken, a new connection evicts an idle one (see [`mod@slots`]).
//! - All transports share the slots. A connection takes a slot before its handshake, and can be
//!   evicted during the handshake.
//! - On shutdown, no new connections or queries are accepted, and in-flight answers are still sent.
//!
//! hickory's listener is not used, because it answers one query per connection at a time,
//! re-encodes replies, has no connection limit, and retries without a pause when file descriptors
//! run out. Its message stream (`hickory_net::tcp::TcpStream`) is not used either: it needs two
//! reads and one write per message, drops the replies queued for a slow reader, and cannot
//! distinguish a partial message from an idle connection. Framing uses `tokio_util`.

mod service;

mod connection;

mod close_reason;

mod slots;

mod multiplexed;

mod https;

mod quic;

use std::future::ready;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use futures_util::TryFutureExt as _;
use lictor_base::accept::{accept_until_stopped, wait_for_connections_to_close};
use lictor_base::tls::AgentTls;
use lictor_dns::responder::DnsTransport;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use self::close_reason::CloseReason;
pub(crate) use self::quic::QuicListener;
pub(crate) use self::service::DnsStreamService;
use self::slots::{ConnectionSlot, ConnectionSlots};
use crate::dns::handler::DnsHandler;

/// A listener for DNS over TLS or DNS over QUIC. DNS over HTTPS shares the HTTP API's listener
/// instead.
pub(crate) enum EncryptedListener {
    Tls(TcpListener, AgentTls),
    Quic(QuicListener),
}

/// Starts serving DNS on the listeners. At most `connections_max` connections are open at once, and
/// one client may use half of them.
///
/// Dropping the returned server closes the listeners and all connections.
pub(crate) fn start_listeners(
    plain: Vec<TcpListener>,
    encrypted: Vec<EncryptedListener>,
    handler: &DnsHandler,
    connections_max: usize,
) -> StreamServer {
    let slots = ConnectionSlots::new(connections_max, connections_max.div_ceil(2));
    let service = Arc::new(DnsStreamService::new(handler, slots));
    let mut tasks = JoinSet::new();
    for listener in plain {
        tasks.spawn(serve_listener(listener, None, Arc::clone(&service)));
    }
    for listener in encrypted {
        let service = Arc::clone(&service);
        let (address, network) = match &listener {
            EncryptedListener::Tls(listener, _) => (listener.local_addr(), "tls"),
            EncryptedListener::Quic(listener) => (listener.local_addr(), "quic"),
        };
        tracing::info!(address = address.ok().map(display), network, "Started DNS server");
        match listener {
            EncryptedListener::Tls(listener, tls) => {
                tasks.spawn(serve_listener(listener, Some(tls), service))
            }
            EncryptedListener::Quic(listener) => tasks.spawn(listener.serve(service)),
        };
    }
    StreamServer { tasks, service }
}

/// Serves a single in-memory connection and returns the reason why it closed. Used by `tests/fuzz`.
#[doc(hidden)]
pub async fn serve_single_connection<S, A>(stream: S, answer: A) -> String
where
    S: AsyncRead + AsyncWrite + Unpin,
    A: Fn(&[u8]) -> Option<Vec<u8>>,
{
    let slots = Arc::new(ConnectionSlots::new(1, 1));
    let Some(slot) = slots.try_acquire(Ipv4Addr::LOCALHOST.into()) else { return String::new() };
    let answer = |bytes: &[u8]| ready(answer(bytes));
    connection::serve(stream, answer, &slot, &CancellationToken::new()).await.to_string()
}

#[must_use = "listeners answer until `stop`"]
pub(crate) struct StreamServer {
    /// One task per listener. Each task owns the tasks of its connections.
    tasks: JoinSet<()>,
    pub(super) service: Arc<DnsStreamService>,
}

impl StreamServer {
    /// Stops accepting connections and queries, and waits for in-flight answers.
    pub(crate) async fn stop(mut self) {
        self.service.stop.cancel();
        while self.tasks.join_next().await.is_some() {}
    }
}

/// Accepts connections on one listener until shutdown, then drains the open connections.
async fn serve_listener(
    listener: TcpListener,
    tls: Option<AgentTls>,
    service: Arc<DnsStreamService>,
) {
    let mut connections = JoinSet::new();
    accept_until_stopped(
        &listener,
        "DNS",
        &mut connections,
        &service.stop,
        |connections, stream, client| {
            // If the connection limits are reached and no idle connection can be evicted, close the
            // new connection. The client may retry.
            if let Some(slot) = service.try_admit_connection(client) {
                let tls = tls.clone();
                let service = Arc::clone(&service);
                connections.spawn(async move {
                    serve_tcp_connection(stream, tls, client, &service, &slot)
                        .await
                        .log_and_count(client);
                });
            }
        },
    )
    .await;
    drop(listener);
    drain_connections_and_log(connections).await;
}

async fn drain_connections_and_log(mut connections: JoinSet<()>) {
    if !wait_for_connections_to_close(&mut connections).await {
        tracing::info!("closed DNS connections whose clients did not read their answers");
    }
}

async fn serve_tcp_connection(
    stream: TcpStream,
    tls: Option<AgentTls>,
    client: SocketAddr,
    service: &DnsStreamService,
    slot: &ConnectionSlot,
) -> CloseReason {
    // Disable Nagle's algorithm, because the connection loop already batches replies.
    let _ = stream.set_nodelay(true);
    let answer = |transport| move |bytes: &[u8]| service.answer(bytes, transport, client);
    let Some(tls) = tls else {
        return connection::serve(stream, answer(DnsTransport::Tcp), slot, &service.stop).await;
    };
    // Box the future, so that plaintext connections do not reserve memory for the TLS state.
    Box::pin(async {
        match service.await_handshake(tls.accept_dns(stream).err_into(), slot).await {
            Ok(stream) => {
                connection::serve(stream, answer(DnsTransport::Tls), slot, &service.stop).await
            }
            Err(end) => end,
        }
    })
    .await
}

#[cfg(test)]
mod tests;
