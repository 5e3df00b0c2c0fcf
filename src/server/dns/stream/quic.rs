//! Serves DNS over QUIC (RFC 9250) using quinn.
//!
//! hickory's QUIC listener is not used, because it finishes each handshake before accepting the
//! next connection and does not expose its endpoint. One stalled client would block all others for
//! 5 s at a time.
//!
//! Every client must first validate its address with a Retry packet (§5.3), so a spoofed address
//! cannot use up the connection limit or make the server send its certificate. 0-RTT is disabled
//! because dynamic updates could be replayed. Connection migration is disabled because permissions
//! depend on the client's address.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use futures_util::TryFutureExt as _;
use lictor_base::model::limits::{
    DNS_TCP_IN_FLIGHT_MAX, DNS_TCP_MESSAGE_TIMEOUT, DNS_TCP_QUEUED_BYTES_MAX,
    DNS_TCP_WRITE_TIMEOUT, TRANSFER_TIMEOUT,
};
use lictor_base::tls::AgentTls;
use lictor_dns::responder::DnsTransport;
use quinn::crypto::rustls::QuicServerConfig;
use quinn::{
    Connecting, Connection, ConnectionError, Endpoint, EndpointConfig, Incoming, RecvStream,
    SendStream, ServerConfig, TokioRuntime, TransportConfig, VarInt,
};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::dns::primary::DnsReplies;
use crate::dns::stream::close_reason::{CloseReason, TimeoutKind};
use crate::dns::stream::multiplexed::{
    self, BufferedBytes, MultiplexedConnection, StreamBufferGuard,
};
use crate::dns::stream::slots::ConnectionSlot;
use crate::dns::stream::{DnsStreamService, drain_connections_and_log};

pub(crate) struct QuicListener {
    endpoint: Endpoint,
    tls: AgentTls,
}

impl QuicListener {
    /// Creates a QUIC endpoint on `socket`.
    /// # Errors
    /// Returns an error if the OS rejects the socket options that QUIC needs.
    pub(crate) fn new(socket: UdpSocket, tls: &AgentTls) -> io::Result<Self> {
        let config = Some(build_quic_server_config(tls)?);
        let runtime = Arc::new(TokioRuntime);
        let endpoint = Endpoint::new(EndpointConfig::default(), config, socket, runtime)?;
        Ok(Self { endpoint, tls: tls.clone() })
    }

    pub(super) fn local_addr(&self) -> io::Result<SocketAddr> {
        self.endpoint.local_addr()
    }

    /// Accepts connections until shutdown, then drains the open connections.
    pub(super) async fn serve(self, service: Arc<DnsStreamService>) {
        let mut connections = JoinSet::new();
        while let Some(Some(incoming)) =
            service.stop.run_until_cancelled(self.endpoint.accept()).await
        {
            while connections.try_join_next().is_some() {}
            let client = incoming.remote_address();
            if !incoming.remote_address_validated() {
                // `retry` only fails if the client has already responded to a Retry packet.
                let _ = incoming.retry();
            } else if let Some(slot) = service.try_admit_connection(client) {
                let connecting = self.accept(incoming);
                let service = Arc::clone(&service);
                connections.spawn(async move {
                    serve_quic_connection(connecting, client, &service, &slot)
                        .await
                        .log_and_count(client);
                });
            }
        }
        drain_connections_and_log(connections).await;
        // Give the endpoint time to send its close packets, which are the only way that clients
        // learn of the shutdown.
        let _ = timeout(CLOSE_TIMEOUT, self.endpoint.wait_idle()).await;
    }

    /// Starts a handshake with the most recently loaded certificate.
    fn accept(&self, incoming: Incoming) -> Result<Connecting, CloseReason> {
        incoming
            .accept_with(Arc::new(build_quic_server_config(&self.tls)?))
            .map_err(CloseReason::from_error)
    }
}

fn build_quic_server_config(tls: &AgentTls) -> io::Result<ServerConfig> {
    let crypto = QuicServerConfig::try_from(tls.quic_config()?).map_err(io::Error::other)?;
    let number = |number: usize| VarInt::try_from(number).map_err(io::Error::other);
    let mut transport = TransportConfig::default();
    transport
        .max_concurrent_bidi_streams(number(DNS_TCP_IN_FLIGHT_MAX)?)
        .max_concurrent_uni_streams(number(0)?)
        .receive_window(number(DNS_TCP_QUEUED_BYTES_MAX)?)
        .send_window(SEND_WINDOW_BYTES)
        .datagram_receive_buffer_size(None);
    let mut config = ServerConfig::with_crypto(Arc::new(crypto));
    config.transport_config(Arc::new(transport)).migration(false).max_incoming(INCOMING_MAX);
    config.incoming_buffer_size_total(INCOMING_BYTES_MAX);
    Ok(config)
}

async fn serve_quic_connection(
    connecting: Result<Connecting, CloseReason>,
    client: SocketAddr,
    service: &DnsStreamService,
    slot: &ConnectionSlot,
) -> CloseReason {
    let handshake = async { connecting?.map_err(CloseReason::from_error).await };
    let mut connection = match service.await_handshake(handshake, slot).await {
        Ok(connection) => connection,
        Err(reason) => return reason,
    };
    let buffered = &BufferedBytes::new(slot);
    let exchange = |(mut sending, receiving): (ReplyStream, RecvStream)| async move {
        let share = &mut buffered.track_stream();
        let query = TimeoutKind::PartialMessage
            .with_timeout(DNS_TCP_MESSAGE_TIMEOUT, read_query(receiving, share))
            .await?;
        let replies = service.answer(&query, DnsTransport::Quic, client).await;
        TimeoutKind::Write
            .with_timeout(TRANSFER_TIMEOUT, write_replies(replies, &mut sending, share))
            .await
    };
    let reason = multiplexed::serve(&mut connection, exchange, slot, &service.stop).await;
    // RFC 9250 §4.3: the error code distinguishes a client's protocol error from a server limit.
    let code = match reason {
        CloseReason::Malformed => DOQ_PROTOCOL_ERROR,
        CloseReason::Overloaded | CloseReason::Evicted => DOQ_EXCESSIVE_LOAD,
        CloseReason::Closed
        | CloseReason::Timeout(_)
        | CloseReason::Stopped
        | CloseReason::Failed(_) => DOQ_NO_ERROR,
    };
    connection.close(code.into(), b"");
    reason
}

impl MultiplexedConnection for Connection {
    type Stream = (ReplyStream, RecvStream);

    async fn accept(&mut self) -> Result<Self::Stream, CloseReason> {
        match self.accept_bi().await {
            Ok((sending, receiving)) => Ok((ReplyStream(sending), receiving)),
            Err(ConnectionError::ApplicationClosed(_)) => Err(CloseReason::Closed),
            Err(error) => Err(CloseReason::from_error(error)),
        }
    }
}

/// Resets its stream when an exchange is abandoned (RFC 9250 §4.3). quinn would finish the stream
/// instead, so a missing reply or half of a zone transfer would look complete.
pub(super) struct ReplyStream(SendStream);

impl Drop for ReplyStream {
    fn drop(&mut self) {
        // This fails only if the stream is already closed, as it is after an acknowledged reply.
        let _ = self.0.reset(DOQ_INTERNAL_ERROR.into());
    }
}

/// Reads one length-prefixed query, which must be followed by the end of the stream (RFC 9250 §4.2).
async fn read_query(
    mut stream: RecvStream,
    buffered: &mut StreamBufferGuard<'_>,
) -> Result<Vec<u8>, CloseReason> {
    let mut bytes = Vec::new();
    while let Some(chunk) =
        stream.read_chunk(usize::MAX, true).await.map_err(CloseReason::from_error)?
    {
        bytes.extend(chunk.bytes);
        buffered.set_buffered_bytes(bytes.len())?;
        if 2 + usize::from(u16::MAX) < bytes.len() {
            break;
        }
    }
    match bytes.split_first_chunk() {
        Some((length, query)) if usize::from(u16::from_be_bytes(*length)) == query.len() => {
            Ok(query.to_vec())
        }
        _ => Err(CloseReason::Malformed),
    }
}

async fn write_replies(
    replies: DnsReplies,
    ReplyStream(stream): &mut ReplyStream,
    buffered: &mut StreamBufferGuard<'_>,
) -> Result<(), CloseReason> {
    let mut replies = replies.peekable();
    replies.peek().ok_or(CloseReason::Malformed)?;
    for reply in replies {
        buffered.set_buffered_bytes(reply.len())?;
        let length = u16::try_from(reply.len()).map_err(CloseReason::from_error)?.to_be_bytes();
        let framed = [&length[..], &reply].concat();
        let write = stream.write_all(&framed).map_err(CloseReason::from_error);
        TimeoutKind::Write.with_timeout(DNS_TCP_WRITE_TIMEOUT, write).await?;
    }
    stream.finish().map_err(CloseReason::from_error)?;
    // Wait for the client's acknowledgement, because quinn buffers the bytes until then.
    let acknowledged = stream.stopped().map_err(CloseReason::from_error);
    TimeoutKind::Write.with_timeout(DNS_TCP_WRITE_TIMEOUT, acknowledged).await.map(drop)
}

const DOQ_NO_ERROR: u8 = 0;

const DOQ_INTERNAL_ERROR: u8 = 1;

const DOQ_PROTOCOL_ERROR: u8 = 2;

const DOQ_EXCESSIVE_LOAD: u8 = 4;

/// Maximum number of unacknowledged bytes per connection.
const SEND_WINDOW_BYTES: u64 = 64 * 1024;

/// Maximum number of connection attempts waiting to be accepted, like a TCP listen backlog.
const INCOMING_MAX: usize = 4_096;

/// Maximum total bytes buffered for connection attempts that have not been accepted yet.
const INCOMING_BYTES_MAX: u64 = 4 * 1024 * 1024;

const CLOSE_TIMEOUT: Duration = Duration::from_millis(100);
