//! Opens the connections of HTTP, TCP, gRPC and H2PING checks, with or without TLS.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select_ok;
use lictor_base::model::definition::ProbeTls;
use lictor_base::network::Network;
use rustls::pki_types::ServerName;
use rustls::{AlertDescription, CertificateError};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use crate::probe::resolver::{self, ProbeResolver};

/// A TCP or TLS connection to a check's target.
pub(super) trait ProbeStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ProbeStream for T {}

/// Connects checks to their targets.
#[derive(Clone, Debug, Default)]
pub(super) struct ProbeConnector {
    pub(super) resolver: ProbeResolver,
    /// The agent's TLS configuration, which reflects certificate reloads.
    pub(super) agent_tls: lictor_base::tls::AgentTls,
    pub(super) network: Network,
}

/// A failure to connect, either in TCP or in the TLS handshake.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConnectError {
    #[error(transparent)]
    Dial(#[from] io::Error),
    #[error("TLS handshake failed: {0}")]
    Handshake(String),
}

impl ProbeConnector {
    /// Connects to `host:port`. If `tls` is set, also performs a TLS handshake that offers the
    /// protocols in `alpn`.
    pub(super) async fn connect(
        &self,
        address: &str,
        tls: Option<&ProbeTls>,
        alpn: &[&[u8]],
    ) -> Result<Box<dyn ProbeStream>, ConnectError> {
        let addresses = self.resolver.resolve_address(address).await?;
        let first = *addresses.first().ok_or(io::Error::from(io::ErrorKind::AddrNotAvailable))?;
        let stream = self.network.connect(first, connect_with_happy_eyeballs(addresses)).await?;
        let Some(tls) = tls else { return Ok(Box::new(stream)) };
        let (host, _) = resolver::split_host_port(address)?;
        // Strip the zone ID of a link-local IPv6 address, since certificates do not include it.
        let host = host.split('%').next().unwrap_or(host);
        let name = tls.server_name.as_deref().unwrap_or(host);
        let name = ServerName::try_from(name.to_owned())
            .or_else(|error| if tls.skip_verify { Ok(first.ip().into()) } else { Err(error) })
            .map_err(|_| ConnectError::Handshake(format!("`{name}` is not a valid server name")))?;
        let config = self.agent_tls.health_check_config(tls.skip_verify).await;
        let mut config = config.map_err(|error| ConnectError::Handshake(error.to_string()))?;
        config.alpn_protocols = alpn.iter().map(|protocol| protocol.to_vec()).collect();
        let stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await;
        Ok(Box::new(
            stream.map_err(|error| ConnectError::Handshake(explain_handshake_error(&error)))?,
        ))
    }
}

impl ConnectError {
    /// Formats the error as the output of a check. A failed TCP connect gets the same message
    /// prefix as in Consul.
    pub(super) fn to_check_output(&self, address: &str) -> String {
        match self {
            Self::Dial(error) => format!("dial tcp {address}: {error}"),
            Self::Handshake(reason) => format!("TLS handshake with {address} failed: {reason}"),
        }
    }
}

/// Adds the likely cause and a workaround to the errors that another TLS client might not get.
fn explain_handshake_error(error: &io::Error) -> String {
    use rustls::Error::{AlertReceived, InvalidCertificate, PeerIncompatible};
    let hint = match error.get_ref().and_then(|it| it.downcast_ref()) {
        Some(
            AlertReceived(
                AlertDescription::HandshakeFailure
                | AlertDescription::ProtocolVersion
                | AlertDescription::InsufficientSecurity,
            )
            | PeerIncompatible(_),
        ) => PARAMETERS_HINT,
        Some(InvalidCertificate(
            CertificateError::Expired | CertificateError::ExpiredContext { .. },
        )) => "; renew the certificate",
        Some(InvalidCertificate(_)) => CERTIFICATE_HINT,
        _ => "",
    };
    format!("{error}{hint}")
}

/// Opens a TCP connection, trying `addresses` in order. If the first address family (IPv4 or IPv6)
/// is slow, tries the other one in parallel (Happy Eyeballs, RFC 6555).
async fn connect_with_happy_eyeballs(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let prefers_ipv4 = addresses.first().is_some_and(SocketAddr::is_ipv4);
    let (preferred, fallback): (Vec<_>, Vec<_>) =
        addresses.into_iter().partition(|address| address.is_ipv4() == prefers_ipv4);
    let [mut first, second] =
        [&preferred, &fallback].map(|family| Box::pin(connect_in_turn(family)));
    let stream = if fallback.is_empty() {
        first.await?
    } else {
        match timeout(FALLBACK_DELAY, &mut first).await {
            Ok(Ok(stream)) => stream,
            // If both address families fail, report the preferred family's error. The other one
            // often fails only because this host does not support it.
            Ok(Err(error)) => second.await.map_err(|_| error)?,
            Err(_) => select_ok([first, second]).await?.0,
        }
    };
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Tries each address in turn. A silent one is tried again after the others, for twice as long.
async fn connect_in_turn(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    let mut queue: VecDeque<_> =
        addresses.iter().map(|address| (*address, FIRST_ATTEMPT_TIMEOUT)).collect();
    while let Some((address, time_limit)) = queue.pop_front() {
        if queue.is_empty() {
            return TcpStream::connect(address).await;
        }
        match timeout(time_limit, TcpStream::connect(address)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(_)) => {}
            Err(_) => queue.push_back((address, 2 * time_limit)),
        }
    }
    Err(io::ErrorKind::AddrNotAvailable.into())
}

const FIRST_ATTEMPT_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a connection attempt to the preferred address family runs alone before the other family
/// is tried too (RFC 6555).
const FALLBACK_DELAY: Duration = Duration::from_millis(300);

const PARAMETERS_HINT: &str = "; the target may need a client certificate, or lack TLS 1.2 or 1.3 with \
    X25519, P-256 or P-384 and AES-GCM or ChaCha20; enable those, or use a `tcp` or script check";

const CERTIFICATE_HINT: &str = "; use a version 3 certificate of a trusted CA, with the host as an \
    alternative name and an RSA-2048 or P-256 key, or set `tls_skip_verify`";

#[tokio::test]
async fn silent_and_refusing_addresses_are_skipped() {
    let [silent, refusing, working] = [(); 3].map(|()| {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        socket
    });
    let addresses = [&silent, &silent, &refusing, &working].map(|it| it.local_addr().unwrap());
    let _listeners = [silent, working].map(|it| it.listen(0).unwrap());
    // The kernel ignores further attempts once the backlog is full.
    let mut queued = Vec::new();
    while let Ok(Ok(stream)) = timeout(FALLBACK_DELAY, TcpStream::connect(addresses[0])).await {
        queued.push(stream);
    }
    let stream =
        timeout(Duration::from_secs(60), connect_with_happy_eyeballs(addresses.into())).await;
    assert_eq!(stream.unwrap().unwrap().peer_addr().unwrap(), addresses[3]);
}
