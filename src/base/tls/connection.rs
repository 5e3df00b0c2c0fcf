//! Wraps agent RPC, HTTPS and DNS connections in TLS, if the configuration requires it.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier as _;
use rustls::server::{Acceptor, ParsedCertificate};
use rustls::{ClientConfig, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::{LazyConfigAcceptor, TlsAcceptor, TlsConnector, TlsStream};

use crate::model::cluster::enrolment::{Digest, ENROLMENT_SERVER_NAME};
use crate::model::config::tls::{Issuance, TlsFiles};
use crate::network::TcpConnection;
use crate::tls::cluster_trust::ClusterVerifier;
use crate::tls::contexts::{ALPN_HTTP1, ALPN_HTTP2, HttpProtocol, TlsContexts};
use crate::tls::{AgentTls, ServerCertNames, clock_skew, is_unknown_issuer, issued};

/// A connection between two agents.
pub enum AgentConnection {
    Plaintext(TcpConnection),
    Encrypted(Box<EncryptedStream>),
}

/// A TLS stream between two agents. An outgoing one fails once the server's key is revoked.
pub struct EncryptedStream {
    stream: TlsStream<TcpConnection>,
    server: Option<RevocableKey>,
}

/// The key of the server at the other end of an outgoing connection.
struct RevocableKey {
    key: Digest,
    revoked: watch::Receiver<BTreeSet<Digest>>,
    /// Wakes the task that polls it when the revoked keys change. It never completes.
    wakeup: Pin<Box<dyn Future<Output = ()> + Send>>,
}

impl RevocableKey {
    fn new(key: Digest, revoked: watch::Receiver<BTreeSet<Digest>>) -> Self {
        let mut changes = revoked.clone();
        let wakeup = Box::pin(async move {
            while changes.changed().await.is_ok() {}
            std::future::pending::<()>().await;
        });
        Self { key, revoked, wakeup }
    }

    fn is_revoked(&self) -> bool {
        self.revoked.borrow().contains(&self.key)
    }
}

/// Records why RPC connections from a peer must be refused after the TLS stage: all of them, or
/// only those reserved for servers. The default refuses only enrolment, which needs TLS.
#[derive(Debug, Default)]
pub struct PeerRestriction {
    all: Option<&'static str>,
    /// Set if the peer's certificate does not identify it as a server: the error message with which
    /// its server-to-server connections are refused.
    server_only: Option<String>,
    /// Whether the peer may use the Enrolment lane, to which the other fields do not apply.
    may_enrol: bool,
    /// Set if the cluster can withdraw its trust in the peer.
    peer: Option<VerifiedPeer>,
}

#[derive(Debug)]
struct VerifiedPeer {
    tls: AgentTls,
    key: Digest,
    chain: Vec<CertificateDer<'static>>,
    /// The time of the handshake. A connection may outlast the certificate that opened it.
    verified_at: UnixTime,
}

impl VerifiedPeer {
    fn has_trusted_issuer(&self) -> bool {
        let contexts = self.tls.0.contexts.load();
        let (Some(verifier), Some((leaf, rest))) =
            (&contexts.cluster_verifier, self.chain.split_first())
        else {
            return true;
        };
        verifier.verify_client_cert(leaf, rest, self.verified_at).is_ok()
    }
}

impl PeerRestriction {
    /// Returns the reason for refusing the connection, if any. `is_for_servers` marks a connection
    /// for server-to-server traffic.
    #[must_use]
    pub fn refusal_reason(&self, is_for_servers: bool) -> Option<&str> {
        if is_for_servers { self.all.or(self.server_only.as_deref()) } else { self.all }
    }

    /// Returns the reason for refusing a connection in the Enrolment lane, if any.
    #[must_use]
    pub fn enrolment_refusal_reason(&self) -> Option<&str> {
        (!self.may_enrol).then_some(self.all.unwrap_or("enrolment requires TLS"))
    }

    /// Returns the digest of the key in the peer's verified certificate, if this agent uses the
    /// cluster CA.
    #[must_use]
    pub fn peer_key(&self) -> Option<Digest> {
        self.peer.as_ref().map(|peer| peer.key)
    }

    /// Waits until the peer's key is revoked or its CA is no longer trusted, which may be never.
    pub async fn wait_until_distrusted(&self) {
        let Some(peer) = &self.peer else { return std::future::pending().await };
        let mut revoked = peer.tls.0.revoked_keys.subscribe();
        while !revoked.borrow_and_update().contains(&peer.key) {
            if !peer.has_trusted_issuer() {
                return tokio::time::sleep(DISTRUST_GRACE).await;
            }
            // `peer` keeps the sender alive.
            let _ = revoked.changed().await;
        }
    }
}

/// Determines how an agent verifies the server that it calls in the Enrolment lane.
#[derive(Clone, Copy, Debug)]
pub enum ServerTrust<'a> {
    /// Requires a server certificate with a chain to the CA certificate that has this digest.
    CaHash(Digest),
    /// Verifies the server as for any other RPC connection.
    Configured(&'a AgentTls),
    /// Verifies the server in the same way, and also presents this agent's certificate.
    Mutual(&'a AgentTls),
}

impl ServerTrust<'_> {
    /// Wraps a connection to a server in TLS. Only `Mutual` presents a client certificate.
    ///
    /// # Errors
    /// Returns an error if the handshake fails or the server cannot be authenticated.
    pub async fn connect(
        self,
        stream: impl Into<TcpConnection>,
        to: SocketAddr,
    ) -> io::Result<AgentConnection> {
        let stream = stream.into();
        match self {
            Self::CaHash(hash) => {
                let verifier = Arc::new(ClusterVerifier::for_hash(hash));
                let config = issued::client_config(&TlsFiles::default(), verifier, None)
                    .map_err(io::Error::other)?;
                let name = ServerName::try_from(ENROLMENT_SERVER_NAME).map_err(io::Error::other)?;
                let stream =
                    TlsConnector::from(config).connect(name, stream).await.map_err(|error| {
                        clock_skew::explain(&error, true).map_or(error, io::Error::other)
                    })?;
                Ok(AgentConnection::encrypted(TlsStream::Client(stream), None))
            }
            Self::Configured(tls) => {
                let contexts = tls.0.contexts.load_full();
                let Some(config) = &contexts.enrolment else {
                    return Err(io::Error::other("this agent does not use the cluster CA"));
                };
                tls.connect_with(&contexts, config, stream, to).await
            }
            Self::Mutual(tls) => tls.connect_rpc(stream, to).await,
        }
    }
}

impl AgentTls {
    /// Accepts a connection from another agent, using TLS if the peer starts a handshake.
    ///
    /// # Errors
    /// Returns an error if the handshake fails or the peer cannot be authenticated.
    pub async fn accept_rpc(
        &self,
        stream: impl Into<TcpConnection>,
    ) -> io::Result<(AgentConnection, PeerRestriction)> {
        let contexts = self.0.contexts.load_full();
        let stream = stream.into();
        let is_handshake = stream.peek().await? == Some(HANDSHAKE_RECORD_TYPE);
        let Some(config) = contexts.incoming.as_ref().filter(|_| is_handshake) else {
            let all = contexts.verifies_incoming.then_some(PLAINTEXT_REFUSAL);
            let restriction = PeerRestriction { all, ..PeerRestriction::default() };
            return Ok((AgentConnection::Plaintext(stream), restriction));
        };
        let stream = TlsAcceptor::from(Arc::clone(config)).accept(stream).await?;
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let restriction = self.restrict_tls_peer(&contexts, chain);
        Ok((AgentConnection::encrypted(TlsStream::Server(stream), None), restriction))
    }

    /// Determines what a peer may do after the handshake has verified its `chain`.
    fn restrict_tls_peer(
        &self,
        contexts: &TlsContexts,
        chain: &[CertificateDer<'_>],
    ) -> PeerRestriction {
        let names = if contexts.verifies_incoming { contexts.names.as_ref() } else { None };
        let server_only = names.and_then(|names| find_server_identity_error(names, chain.first()));
        let mut restriction =
            PeerRestriction { server_only, may_enrol: true, ..PeerRestriction::default() };
        let Some(verifier) = &contexts.cluster_verifier else { return restriction };
        // This verifier admits peers without a certificate, which may only enrol.
        let Some(key) = leaf_key_digest(chain) else {
            return PeerRestriction { all: Some(ANONYMOUS_REFUSAL), ..restriction };
        };
        if self.0.revoked_keys.borrow().contains(&key) {
            return PeerRestriction { all: Some(REVOKED_REFUSAL), may_enrol: false, ..restriction };
        }
        let verified_at = issued::unix_time();
        let owned = chain.iter().map(|it| it.clone().into_owned()).collect();
        restriction.peer = Some(VerifiedPeer { tls: self.clone(), key, chain: owned, verified_at });
        if contexts.issuance() != Some(&Issuance::Enrolled)
            && !verifier.is_issued_by_operator(chain, verified_at)
        {
            restriction.server_only = Some(AUTO_ENCRYPT_REFUSAL.to_owned());
        }
        restriction
    }

    /// Wraps a connection to a server in TLS if `verify_outgoing` is set or the agent's
    /// certificate comes from the cluster CA.
    ///
    /// # Errors
    /// Returns an error if the handshake fails or the server cannot be authenticated.
    pub async fn connect_rpc(
        &self,
        stream: impl Into<TcpConnection>,
        to: SocketAddr,
    ) -> io::Result<AgentConnection> {
        let contexts = self.0.contexts.load_full();
        let stream = stream.into();
        let Some(config) = &contexts.outgoing else {
            return Ok(AgentConnection::Plaintext(stream));
        };
        self.connect_with(&contexts, config, stream, to).await
    }

    /// Returns whether a server has presented a certificate from an unknown CA since the last call.
    #[must_use]
    pub fn take_unknown_issuer_flag(&self) -> bool {
        self.0.has_met_unknown_issuer.swap(false, Ordering::Relaxed)
    }

    async fn connect_with(
        &self,
        contexts: &TlsContexts,
        config: &Arc<ClientConfig>,
        stream: TcpConnection,
        to: SocketAddr,
    ) -> io::Result<AgentConnection> {
        let name = match &contexts.names {
            None => ServerName::from(to.ip()),
            Some(names) => {
                let datacenters = self.0.datacenters.load();
                // An enrolled cluster has one datacenter, whatever the WAN pool's members claim.
                let is_enrolled = contexts.issuance() == Some(&Issuance::Enrolled);
                let datacenter = if is_enrolled { None } else { datacenters.get(&to) };
                let name = names.for_datacenter(datacenter.unwrap_or(&names.datacenter));
                ServerName::try_from(name).map_err(io::Error::other)?
            }
        };
        let handshake = TlsConnector::from(Arc::clone(config)).connect(name, stream).await;
        let stream = handshake.inspect_err(|error| {
            if is_unknown_issuer(error) {
                self.0.has_met_unknown_issuer.store(true, Ordering::Relaxed);
            }
            let renews_itself = contexts.issuance() == Some(&Issuance::Enrolled);
            if let Some(message) = clock_skew::explain(error, renews_itself)
                && self.0.clock_warnings.insert(to)
            {
                tracing::warn!(server = %to, "{message}");
            }
        })?;
        self.0.clock_warnings.remove(to);
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let key = contexts.issuance.as_ref().and_then(|_| leaf_key_digest(chain));
        let server = key.map(|key| RevocableKey::new(key, self.0.revoked_keys.subscribe()));
        if contexts.issuance.is_some() && server.as_ref().is_none_or(RevocableKey::is_revoked) {
            return Err(io::Error::other(REMOVED_SERVER_ERROR));
        }
        Ok(AgentConnection::encrypted(TlsStream::Client(stream), server))
    }

    /// Performs the TLS handshake for an HTTPS connection.
    ///
    /// # Errors
    /// Returns an error if the handshake fails or a required client certificate is missing or
    /// invalid.
    pub async fn accept_https(
        &self,
        stream: TcpStream,
    ) -> io::Result<(tokio_rustls::server::TlsStream<TcpStream>, HttpProtocol)> {
        let config = config_or_no_certificate_error(self.0.contexts.load().https.as_ref())?;
        let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        let offers =
            |name| start.client_hello().alpn().is_some_and(|mut all| all.any(|it| it == name));
        let protocol = match (offers(ALPN_HTTP2), offers(ALPN_HTTP1)) {
            (false, _) => HttpProtocol::Http1,
            (true, true) => HttpProtocol::Http2,
            (true, false) => HttpProtocol::OnlyHttp2,
        };
        Ok((start.into_stream(config).await?, protocol))
    }

    /// Performs the handshake for a DNS over TLS connection.
    ///
    /// # Errors
    /// Fails in the same cases as [`AgentTls::accept_https`].
    pub async fn accept_dns(
        &self,
        stream: TcpStream,
    ) -> io::Result<tokio_rustls::server::TlsStream<TcpStream>> {
        let config = config_or_no_certificate_error(self.0.contexts.load().dns_tls.as_ref())?;
        TlsAcceptor::from(config).accept(stream).await
    }

    /// Returns the current TLS configuration for DNS over QUIC.
    ///
    /// # Errors
    /// Returns an error if no port is configured for encrypted DNS.
    pub fn quic_config(&self) -> io::Result<Arc<ServerConfig>> {
        config_or_no_certificate_error(self.0.contexts.load().dns_quic.as_ref())
    }
}

fn config_or_no_certificate_error(
    config: Option<&Arc<ServerConfig>>,
) -> io::Result<Arc<ServerConfig>> {
    config.cloned().ok_or_else(|| io::Error::other("this agent has no certificate"))
}

/// Returns an error message unless `certificate` identifies a server of the local datacenter.
fn find_server_identity_error(
    names: &ServerCertNames,
    certificate: Option<&CertificateDer<'_>>,
) -> Option<String> {
    let expected = names.for_datacenter(&names.datacenter);
    let is_server = certificate.is_some_and(|certificate| {
        let (Ok(certificate), Ok(name)) =
            (ParsedCertificate::try_from(certificate), ServerName::try_from(expected.as_str()))
        else {
            return false;
        };
        verify_server_name(&certificate, &name).is_ok()
    });
    (!is_server).then(|| format!("this requires a server certificate for {expected}"))
}

/// Returns the digest of the public key in the first certificate of `chain`.
fn leaf_key_digest(chain: &[CertificateDer<'_>]) -> Option<Digest> {
    let leaf = ParsedCertificate::try_from(chain.first()?).ok()?;
    Some(Digest::of(leaf.subject_public_key_info().as_ref()))
}

const HANDSHAKE_RECORD_TYPE: u8 = 0x16;

/// How long connections stay open after trust in their CA has ended, so that the rotation reaches
/// the other servers and its response reaches the caller.
const DISTRUST_GRACE: Duration = Duration::from_secs(1);

const ANONYMOUS_REFUSAL: &str = "a connection without a client certificate can only enrol";

const REVOKED_REFUSAL: &str = "this machine was removed from the cluster, and its key is revoked";

const REMOVED_SERVER_ERROR: &str = "the server was removed from the cluster";

const AUTO_ENCRYPT_REFUSAL: &str = "a certificate from `auto_encrypt` does not identify a server";

const PLAINTEXT_REFUSAL: &str = "this agent accepts only encrypted connections (`verify_incoming`); set `verify_outgoing` on yours";

impl AgentConnection {
    fn encrypted(stream: TlsStream<TcpConnection>, server: Option<RevocableKey>) -> Self {
        Self::Encrypted(Box::new(EncryptedStream { stream, server }))
    }

    pub fn socket_mut(&mut self) -> &mut TcpConnection {
        match self {
            Self::Plaintext(socket) => socket,
            Self::Encrypted(encrypted) => encrypted.stream.get_mut().0,
        }
    }

    /// Fails if this is a connection to a server whose key is revoked.
    fn check_revocation(&self) -> io::Result<()> {
        if let Self::Encrypted(encrypted) = self
            && encrypted.server.as_ref().is_some_and(RevocableKey::is_revoked)
        {
            return Err(io::Error::new(io::ErrorKind::ConnectionAborted, REMOVED_SERVER_ERROR));
        }
        Ok(())
    }

    fn as_stream(self: Pin<&mut Self>) -> Pin<&mut (dyn AsyncStream + '_)> {
        match self.get_mut() {
            Self::Plaintext(stream) => Pin::new(stream),
            Self::Encrypted(encrypted) => Pin::new(&mut encrypted.stream),
        }
    }
}

trait AsyncStream: AsyncRead + AsyncWrite + Unpin {}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncStream for S {}

impl AsyncRead for AgentConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Self::Encrypted(encrypted) = &mut *self
            && let Some(server) = &mut encrypted.server
        {
            let _ = server.wakeup.as_mut().poll(context);
        }
        self.check_revocation()?;
        self.as_stream().poll_read(context, buffer)
    }
}

impl AsyncWrite for AgentConnection {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check_revocation()?;
        self.as_stream().poll_write(context, buffer)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check_revocation()?;
        self.as_stream().poll_write_vectored(context, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Self::Plaintext(stream) => stream.is_write_vectored(),
            Self::Encrypted(encrypted) => encrypted.stream.is_write_vectored(),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.as_stream().poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.as_stream().poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::marker::TLS_REFUSALS;

    #[test]
    fn other_agents_recognize_the_refusals() {
        for refusal in [ANONYMOUS_REFUSAL, AUTO_ENCRYPT_REFUSAL, PLAINTEXT_REFUSAL] {
            assert!(TLS_REFUSALS.iter().any(|word| refusal.contains(word)), "{refusal}");
        }
    }
}
