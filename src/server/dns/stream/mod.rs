//! DNS over connections, around the same `respond` as UDP: TCP (RFC 7766, RFC 9210), TLS, [HTTPS](mod@https) and
//! [QUIC](mod@quic). The last two have a stream for each query ([`mod@multiplexed`]).
//!
//! Invariants
//! - A connection costs others nothing: it has a place among a bounded number, no buffer while it waits, and
//!   a bound on every queue and every wait. [`mod@connection`] says which.
//! - All messages that have arrived are answered, many replies in one write, each as soon as it is made and
//!   so in any order (RFC 7766 §6.2.1.1, §7).
//! - Who comes while all places are taken gets that of a connection that waits for its client;
//!   [`mod@slots`] says why.
//! - All transports share the places. A connection takes one before its handshake, and gives way during it.
//! - A stop takes no further connection or query, and sends the answers that are under way.
//!
//! hickory's listener is not used: it answers one query of a connection at a time and writes replies anew, has no
//! bound on connections, and tries again at once where no file descriptor is left. Nor is its stream of
//! messages (`hickory_net::tcp::TcpStream`): that takes two reads and one write a message, drops replies that a
//! slow reader leaves queued, and does not tell a half message from silence. Framing is `tokio_util`'s.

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
use lictor_base::accept::{accept_until_stopped, drain_connections};
use lictor_base::tls::AgentTls;
use lictor_dns::responder::DnsTransport;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use self::close_reason::CloseReason;
pub(in crate::server) use self::quic::QuicListener;
pub(in crate::server) use self::service::DnsStreamService;
use self::slots::{ConnectionSlot, ConnectionSlots};
use crate::server::dns::responder::DnsResponder;

/// A port of its own for encrypted DNS.
pub(in crate::server) enum EncryptedListener {
    Tls(TcpListener, AgentTls),
    Quic(QuicListener),
}

/// Starts to answer on listeners, at most `connections_max` clients at one time, of which half may be one client's.
/// Dropping the result ends it, connections included.
pub(in crate::server) fn start_listeners(
    plain: Vec<TcpListener>,
    encrypted: Vec<EncryptedListener>,
    responder: &Arc<DnsResponder>,
    connections_max: usize,
) -> StreamServer {
    let slots = ConnectionSlots::new(connections_max, connections_max.div_ceil(2));
    let (service, mut tasks) = (Arc::new(DnsStreamService::new(responder, slots)), JoinSet::new());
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

/// Serves one connection that is no socket, in a server of its own, and says how it ended; for `tests/fuzz`, which
/// makes up what comes.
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
pub(in crate::server) struct StreamServer {
    /// One a listener; each owns its connections.
    tasks: JoinSet<()>,
    pub(super) service: Arc<DnsStreamService>,
}

impl StreamServer {
    /// Takes no more connections and queries, and waits for the answers that are under way.
    pub(in crate::server) async fn stop(mut self) {
        self.service.stop.cancel();
        while self.tasks.join_next().await.is_some() {}
    }
}

/// Serves one listener until the stop, then its connections to their end.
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
            // Without a place the connection is closed here, and the client may try again.
            if let Some(slot) = service.admit(client) {
                let (tls, service) = (tls.clone(), Arc::clone(&service));
                connections.spawn(async move {
                    serve_tcp_connection(stream, tls, client, &service, &slot).await.report(client);
                });
            }
        },
    )
    .await;
    drop(listener);
    drain_and_log(connections).await;
}

async fn drain_and_log(mut connections: JoinSet<()>) {
    if !drain_connections(&mut connections).await {
        tracing::info!("DNS connections were cut off that did not take their answers");
    }
}

async fn serve_tcp_connection(
    stream: TcpStream,
    tls: Option<AgentTls>,
    client: SocketAddr,
    service: &DnsStreamService,
    slot: &ConnectionSlot,
) -> CloseReason {
    // Replies that are ready leave at once; waiting for more of them is done here.
    let _ = stream.set_nodelay(true);
    let answer = |transport| move |bytes: &[u8]| service.answer(bytes, transport, client);
    let Some(tls) = tls else {
        return connection::serve(stream, answer(DnsTransport::Tcp), slot, &service.stop).await;
    };
    // In a box, so that connections in clear text keep no room for TLS.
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
