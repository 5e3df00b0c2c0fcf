//! TlsConfig → what rustls opens connections with.

use std::sync::Arc;

use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::{CryptoProvider, ring};
use rustls::server::NoClientAuth;
use rustls::{ALL_VERSIONS, ClientConfig, ServerConfig, SupportedProtocolVersion, version};

use crate::model::tls_config::{TlsConfig, TlsFiles};
use crate::tls::ending::{self, CertificateExpiry};
use crate::tls::names::AnyName;
use crate::tls::{ServerNames, TlsFault, files, trust};

/// For each purpose what a connection is opened with; nothing where it is not encrypted.
#[derive(Default)]
pub(in crate::tls) struct Contexts {
    pub(in crate::tls) https: Option<Arc<ServerConfig>>,
    /// Calls of other agents.
    pub(in crate::tls) incoming: Option<Arc<ServerConfig>>,
    /// Calls to other agents.
    pub(in crate::tls) outgoing: Option<Arc<ClientConfig>>,
    /// Whether other agents need a certificate.
    pub(in crate::tls) verifies_incoming: bool,
    /// What servers are called in their certificates, where that is checked.
    pub(in crate::tls) names: Option<ServerNames>,
    /// When the certificates end that are used for it.
    pub(in crate::tls) endings: Vec<CertificateExpiry>,
}

impl Contexts {
    pub(in crate::tls) fn new(config: &TlsConfig, names: ServerNames) -> Result<Self, TlsFault> {
        let mut https = server(&config.https)?;
        if let Some(https) = &mut https {
            https.alpn_protocols = vec![b"http/1.1".to_vec()];
        }
        Ok(Self {
            https: https.map(Arc::new),
            incoming: server(&config.rpc)?.map(Arc::new),
            outgoing: if config.verify_outgoing { Some(Arc::new(client(config)?)) } else { None },
            verifies_incoming: config.rpc.verify_incoming,
            names: config.verify_server_hostname.then_some(names),
            endings: ending::read(config)?,
        })
    }
}

/// For connections that come in; nothing without a certificate.
fn server(files: &TlsFiles) -> Result<Option<ServerConfig>, TlsFault> {
    let Some((certificates, key)) = files::identity(files)? else { return Ok(None) };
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
    config.map(Some).map_err(|fault| mismatch(files, &fault))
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
fn provider(files: &TlsFiles) -> Arc<CryptoProvider> {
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
fn versions(files: &TlsFiles) -> &'static [&'static SupportedProtocolVersion] {
    if files.needs_tls13 { ONLY_TLS13 } else { ALL_VERSIONS }
}

static ONLY_TLS13: &[&SupportedProtocolVersion] = &[&version::TLS13];

/// What is wrong with an agent's own certificate or key.
fn mismatch(files: &TlsFiles, fault: &rustls::Error) -> TlsFault {
    let path = files.cert_file.as_deref().unwrap_or_else(|| "".as_ref());
    TlsFault::content(path, format!("cannot be used with its key: {fault}"))
}
