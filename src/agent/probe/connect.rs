//! Opens the connections of HTTP, TCP, gRPC and H2PING checks, with or without TLS.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select_ok;
use lictor_base::model::definition::ProbeTls;
use lictor_base::network::Network;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use crate::probe::resolver::{self, ProbeResolver};

/// A TCP or TLS connection to a check's target.
pub(super) trait ProbeStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ProbeStream for T {}

/// Connects checks to their targets.
#[derive(Debug, Default)]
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
            .map_err(|_| ConnectError::Handshake(format!("`{name}` is not a valid server name")))?;
        let config = self.agent_tls.health_check_config(tls.skip_verify).await;
        let mut config = config.map_err(|error| ConnectError::Handshake(error.to_string()))?;
        config.alpn_protocols = alpn.iter().map(|protocol| protocol.to_vec()).collect();
        let stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await;
        Ok(Box::new(stream.map_err(|error| ConnectError::Handshake(error.to_string()))?))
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

/// Opens a TCP connection, trying `addresses` in order. If the first address family (IPv4 or IPv6)
/// is slow, tries the other one in parallel (Happy Eyeballs, RFC 6555).
async fn connect_with_happy_eyeballs(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let prefers_ipv4 = addresses.first().is_some_and(SocketAddr::is_ipv4);
    let (preferred, fallback): (Vec<_>, Vec<_>) =
        addresses.into_iter().partition(|address| address.is_ipv4() == prefers_ipv4);
    let [mut first, second] =
        [&preferred, &fallback].map(|family| Box::pin(TcpStream::connect(family.as_slice())));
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

/// How long a connection attempt to the preferred address family runs alone before the other family
/// is tried too (RFC 6555).
const FALLBACK_DELAY: Duration = Duration::from_millis(300);
