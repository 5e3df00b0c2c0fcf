//! TlsConfig → what rustls opens connections with.

use std::sync::Arc;

use rcgen::CertifiedKey;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::{CryptoProvider, ring};
use rustls::server::NoClientAuth;
use rustls::{ALL_VERSIONS, ClientConfig, ServerConfig, SupportedProtocolVersion, version};

use crate::model::tls_config::{TlsConfig, TlsFiles};
use crate::tls::ending::{self, CertificateExpiry};
use crate::tls::health_checks::CheckContext;
use crate::tls::names::AnyName;
use crate::tls::{OwnCertificate, ServerNames, TlsFault, files, trust};

/// For each purpose what a connection is opened with; nothing where it is not encrypted.
#[derive(Default)]
pub(in crate::tls) struct Contexts {
    pub(in crate::tls) https: Option<Arc<ServerConfig>>,
    pub(in crate::tls) https_has_dns: bool,
    pub(in crate::tls) dns_tls: Option<Arc<ServerConfig>>,
    pub(in crate::tls) dns_quic: Option<Arc<ServerConfig>>,
    /// Calls of other agents.
    pub(in crate::tls) incoming: Option<Arc<ServerConfig>>,
    /// Calls to other agents.
    pub(in crate::tls) outgoing: Option<Arc<ClientConfig>>,
    /// Connections of health checks.
    pub(in crate::tls) checks: Arc<CheckContext>,
    /// Whether other agents need a certificate.
    pub(in crate::tls) verifies_incoming: bool,
    /// What servers are called in their certificates, where that is checked.
    pub(in crate::tls) names: Option<ServerNames>,
    /// When the certificates end that are used for it.
    pub(in crate::tls) endings: Vec<CertificateExpiry>,
}

impl Contexts {
    pub(in crate::tls) fn new(config: &TlsConfig, names: ServerNames) -> Result<Self, TlsFault> {
        // The first one that a client offers is chosen: clients of the API stay with HTTP/1.1, and its limits.
        let http: &[_] =
            if config.https_has_dns { &[ALPN_HTTP1, ALPN_HTTP2] } else { &[ALPN_HTTP1] };
        let dns = config.dns.as_ref().map(server_of_dns).transpose()?;
        Ok(Self {
            https: server(&config.https)?.map(|https| speaking(http, https)),
            https_has_dns: config.https_has_dns,
            dns_tls: dns.clone().map(|dns| speaking(&[b"dot"], dns)),
            dns_quic: dns.map(|dns| speaking(&[b"doq"], dns)),
            incoming: server(&config.rpc)?.map(Arc::new),
            outgoing: if config.verify_outgoing { Some(Arc::new(client(config)?)) } else { None },
            checks: Arc::new(CheckContext::new(config)?),
            verifies_incoming: config.rpc.verify_incoming,
            names: config.verify_server_hostname.then_some(names),
            endings: ending::read(config)?,
        })
    }
}

/// For connections that come in; nothing without a certificate.
fn server(files: &TlsFiles) -> Result<Option<ServerConfig>, TlsFault> {
    files::identity(files)?.map(|own| server_with(files, own)).transpose()
}

/// Without a certificate it makes one up: clients that verify nothing still hide their questions (RFC 7858 §4.1).
fn server_of_dns(files: &TlsFiles) -> Result<ServerConfig, TlsFault> {
    let made_up = || -> Result<_, TlsFault> {
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]);
        let CertifiedKey { cert, signing_key } = made.map_err(TlsFault::unusable)?;
        Ok((vec![cert.into()], signing_key.into()))
    };
    server_with(files, files::identity(files)?.map_or_else(made_up, Ok)?)
}

fn speaking(protocols: &[&[u8]], mut config: ServerConfig) -> Arc<ServerConfig> {
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    Arc::new(config)
}

fn server_with(
    files: &TlsFiles,
    (certificates, key): OwnCertificate,
) -> Result<ServerConfig, TlsFault> {
    let provider = provider(files);
    let clients = if files.verify_incoming {
        trust::clients(files::authorities(files)?, Arc::clone(&provider))?
    } else {
        Arc::new(NoClientAuth)
    };
    let config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(versions(files))
        .map_err(TlsFault::unusable)?
        .with_client_cert_verifier(clients)
        .with_single_cert(certificates, key);
    config.map_err(|fault| mismatch(files, &fault))
}

/// For connections to servers, which have to prove who they are.
fn client(config: &TlsConfig) -> Result<ClientConfig, TlsFault> {
    let files = &config.rpc;
    let provider = provider(files);
    let verifier = trust::servers(files::authorities(files)?, Arc::clone(&provider))?;
    let verifier: Arc<dyn ServerCertVerifier> =
        if config.verify_server_hostname { verifier } else { Arc::new(AnyName(verifier)) };
    let builder = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(versions(files))
        .map_err(TlsFault::unusable)?
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    match files::identity(files)? {
        Some((certificates, key)) => builder
            .with_client_auth_cert(certificates, key)
            .map_err(|fault| mismatch(files, &fault)),
        None => Ok(builder.with_no_client_auth()),
    }
}

/// The cipher suites that are offered.
pub(in crate::tls) fn provider(files: &TlsFiles) -> Arc<CryptoProvider> {
    let mut provider = ring::default_provider();
    if !files.cipher_suites.is_empty() {
        // Those of TLS 1.3 are no choice, in Consul neither.
        provider.cipher_suites.retain(|suite| {
            let name = format!("{:?}", suite.suite());
            suite.tls13().is_some() || files.cipher_suites.contains(&name)
        });
    }
    Arc::new(provider)
}

/// The versions of TLS that are offered.
pub(in crate::tls) fn versions(files: &TlsFiles) -> &'static [&'static SupportedProtocolVersion] {
    if files.needs_tls13 { ONLY_TLS13 } else { ALL_VERSIONS }
}

static ONLY_TLS13: &[&SupportedProtocolVersion] = &[&version::TLS13];

/// What is wrong with an agent's own certificate or key.
fn mismatch(files: &TlsFiles, fault: &rustls::Error) -> TlsFault {
    let path = files.cert_file.as_deref().unwrap_or_else(|| "".as_ref());
    TlsFault::content(path, format!("cannot be used with its key: {fault}"))
}

const ALPN_HTTP1: &[u8] = b"http/1.1";

/// What the handshake calls HTTP/2.
pub const ALPN_HTTP2: &[u8] = b"h2";
