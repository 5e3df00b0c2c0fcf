//! Implements the Enrolment lane, on which an agent without a certificate asks a server for one,
//! and an agent with a certificate asks for the gossip keys.
//!
//! After the TLS and RPC handshakes, a connection carries one request and one response. Each is a
//! big-endian length of 4 bytes, followed by the body.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use lictor_base::accept::ByteStream;
use lictor_base::model::cluster::enrolment::Digest;
use lictor_base::model::limits::RPC_HANDSHAKE_TIMEOUT;
use lictor_base::supervise::RateWindow;
use lictor_base::tls::{self, AgentConnection, ServerTrust};
use lictor_state::cluster::RpcLane;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use crate::rpc::client::{Dialer as _, TcpDialer};
use crate::rpc::handshake::{HandshakeError, RpcHello};

/// Answers the requests of the Enrolment lane.
pub trait EnrolmentHandler: Send + Sync {
    fn handle(
        &self,
        request: Bytes,
        peer: EnrolmentPeer,
    ) -> Pin<Box<dyn Future<Output = Bytes> + Send + '_>>;
}

/// The sender of a request.
#[derive(Clone, Copy, Debug)]
pub struct EnrolmentPeer {
    pub address: SocketAddr,
    /// The digest of the key in its client certificate, or `None` if it is not authenticated.
    pub key: Option<Digest>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EnrolmentCallError {
    /// The server has no certificate chain to the CA hash. The request was not sent.
    #[error("the server's certificate was not issued by the CA that the join token names")]
    OtherCluster,
    /// A retry may succeed. The server may have executed the request.
    #[error("{0}")]
    Failed(String),
}

/// Sends one request to a server, after verifying the server as `trust` specifies.
///
/// # Errors
/// Returns an error if the server cannot be reached or verified, refuses the connection, or does
/// not respond in time.
pub async fn call_enrolment(
    to: SocketAddr,
    dialer: &TcpDialer,
    trust: ServerTrust<'_>,
    request: &[u8],
) -> Result<Bytes, EnrolmentCallError> {
    let failed = |reason: &str| EnrolmentCallError::Failed(reason.to_owned());
    let mut stream = match timeout(RPC_HANDSHAKE_TIMEOUT, connect(to, dialer, trust)).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(HandshakeError::Io(error)))
            if matches!(trust, ServerTrust::CaHash(_)) && tls::is_unknown_issuer(&error) =>
        {
            return Err(EnrolmentCallError::OtherCluster);
        }
        Ok(Err(error)) => return Err(failed(&error.to_string())),
        Err(_) => return Err(failed("the host does not answer")),
    };
    let exchange = async {
        write_message(&mut stream, request, REQUEST_BYTES_MAX).await?;
        read_message(&mut stream, RESPONSE_BYTES_MAX).await
    };
    match timeout(CALLER_TIMEOUT, exchange).await {
        Ok(response) => response.map_err(|error| failed(&error.to_string())),
        Err(_) => Err(failed("the server did not respond in time")),
    }
}

/// Returns whether the host at `to` is a server that this agent's TLS configuration accepts. The
/// test also works if this agent's own certificate has expired.
pub async fn is_trusted_server(to: SocketAddr, dialer: &TcpDialer) -> bool {
    let connecting = connect(to, dialer, ServerTrust::Configured(&dialer.tls));
    matches!(timeout(RPC_HANDSHAKE_TIMEOUT, connecting).await, Ok(Ok(_)))
}

async fn connect(
    to: SocketAddr,
    dialer: &TcpDialer,
    trust: ServerTrust<'_>,
) -> Result<AgentConnection, HandshakeError> {
    let mut stream = trust.connect(dialer.dial(to).await?, to).await?;
    RpcHello::new(RpcLane::Enrolment, None).client_handshake(&mut stream).await?;
    Ok(stream)
}

/// Reads one request and writes the response of `handler`.
pub(in crate::rpc) async fn answer_request(
    stream: &mut impl ByteStream,
    handler: &dyn EnrolmentHandler,
    peer: EnrolmentPeer,
) -> io::Result<()> {
    let request = timeout(RPC_HANDSHAKE_TIMEOUT, read_message(stream, REQUEST_BYTES_MAX)).await??;
    let response = timeout(RESPONSE_TIMEOUT, handler.handle(request, peer)).await?;
    timeout(RPC_HANDSHAKE_TIMEOUT, write_message(stream, &response, RESPONSE_BYTES_MAX)).await?
}

async fn read_message(stream: &mut impl ByteStream, bytes_max: usize) -> io::Result<Bytes> {
    let length = usize::try_from(stream.read_u32().await?).map_err(io::Error::other)?;
    check_length(length, bytes_max)?;
    let mut body = vec![0; length];
    stream.read_exact(&mut body).await?;
    Ok(body.into())
}

async fn write_message(
    stream: &mut impl ByteStream,
    body: &[u8],
    bytes_max: usize,
) -> io::Result<()> {
    check_length(body.len(), bytes_max)?;
    stream.write_u32(u32::try_from(body.len()).map_err(io::Error::other)?).await?;
    stream.write_all(body).await?;
    stream.flush().await
}

fn check_length(bytes: usize, bytes_max: usize) -> io::Result<()> {
    if bytes_max < bytes {
        let message = format!("a message of {bytes} bytes exceeds the limit of {bytes_max}");
        return Err(io::Error::other(message));
    }
    Ok(())
}

/// Limits the enrolment requests of each address in fixed windows of time.
#[derive(Default)]
pub(in crate::rpc) struct EnrolmentRateLimiter(RateWindow<IpAddr>);

impl EnrolmentRateLimiter {
    /// Counts a request, and returns whether it is within the limit.
    pub(in crate::rpc) fn try_admit(&self, address: IpAddr) -> bool {
        self.0.count(address.to_canonical(), RATE_WINDOW) <= REQUESTS_PER_WINDOW_MAX
    }
}

const REQUEST_BYTES_MAX: usize = 16 * 1024;

const RESPONSE_BYTES_MAX: usize = 64 * 1024;

/// The time limit for answering a request, which may wait for a leader election.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

/// A caller gives up sooner, because a change of either address loses the response without an error. It
/// exceeds the default wait for a leader, and a repeated request changes nothing.
const CALLER_TIMEOUT: Duration = Duration::from_secs(10);

const RATE_WINDOW: Duration = Duration::from_secs(10);

/// High enough for many machines that start together behind one NAT address.
const REQUESTS_PER_WINDOW_MAX: u32 = 100;

#[cfg(test)]
mod tests {
    use tokio::io::duplex;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn rate_limit_applies_per_address_and_window() {
        let limiter = EnrolmentRateLimiter::default();
        let busy = IpAddr::from([10, 0, 0, 1]);
        let other = IpAddr::from([10, 0, 0, 2]);
        assert_eq!((0..150).filter(|_| limiter.try_admit(busy)).count(), 100);
        assert!(limiter.try_admit(other));
        tokio::time::advance(RATE_WINDOW).await;
        assert!(limiter.try_admit(busy));
    }

    #[tokio::test]
    async fn oversized_message_is_refused_before_its_body_arrives() {
        let (mut client, mut server) = duplex(64);
        client.write_u32(16_385).await.unwrap();
        let error = read_message(&mut server, REQUEST_BYTES_MAX).await.unwrap_err();
        assert_eq!(error.to_string(), "a message of 16385 bytes exceeds the limit of 16384");
    }
}
