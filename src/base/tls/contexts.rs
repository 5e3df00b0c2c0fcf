//! Builds the rustls configurations from a `TlsConfig`.

use std::sync::Arc;

use rcgen::CertifiedKey;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::CertificateDer;
use rustls::server::NoClientAuth;
use rustls::{ALL_VERSIONS, ClientConfig, ServerConfig, SupportedProtocolVersion, version};

use crate::model::config::tls::{Issuance, TlsConfig, TlsFiles};
use crate::tls::cluster_trust::ClusterVerifier;
use crate::tls::expiry::{self, CertificateExpiry};
use crate::tls::health_checks::CheckTlsContext;
use crate::tls::issued::{IssuanceSettings, IssuedState};
use crate::tls::names::AnyNameVerifier;
use crate::tls::{ServerCertNames, TlsError, TlsIdentity, files, ring_provider, trust};

/// The rustls configuration for each kind of connection; `None` if that kind is not encrypted.
#[derive(Clone, Default)]
pub(in crate::tls) struct TlsContexts {
    pub(in crate::tls) https: Option<Arc<ServerConfig>>,
    pub(in crate::tls) https_has_dns: bool,
    pub(in crate::tls) dns_tls: Option<Arc<ServerConfig>>,
    pub(in crate::tls) dns_quic: Option<Arc<ServerConfig>>,
    /// Configuration for RPC connections from other agents.
    pub(in crate::tls) incoming: Option<Arc<ServerConfig>>,
    /// Configuration for RPC connections to other agents.
    pub(in crate::tls) outgoing: Option<Arc<ClientConfig>>,
    /// Like `outgoing`, but without a client certificate.
    pub(in crate::tls) enrolment: Option<Arc<ClientConfig>>,
    /// `None` if the agent does not use the cluster CA.
    pub(in crate::tls) issuance: Option<Arc<IssuanceSettings>>,
    /// The verifier of `incoming`, if the agent uses the cluster CA and verifies incoming peers.
    pub(in crate::tls) cluster_verifier: Option<Arc<ClusterVerifier>>,
    pub(in crate::tls) checks: Arc<CheckTlsContext>,
    /// Whether other agents must present a certificate.
    pub(in crate::tls) verifies_incoming: bool,
    /// The names expected in server certificates, or `None` if `verify_server_hostname` is off.
    pub(in crate::tls) names: Option<ServerCertNames>,
    /// Expiry times of the loaded certificates.
    pub(in crate::tls) expiries: Vec<CertificateExpiry>,
}

impl TlsContexts {
    pub(in crate::tls) fn new(
        config: &TlsConfig,
        names: ServerCertNames,
    ) -> Result<Self, TlsError> {
        let is_enrolled = config.issuance == Issuance::Enrolled;
        let dns = config.dns.as_ref().map(dns_server_config).transpose()?;
        let mut contexts = Self {
            https: server_config(&config.https)?.map(with_http_alpn),
            https_has_dns: config.https_has_dns,
            dns_tls: dns.clone().map(|dns| with_alpn(&[b"dot"], dns)),
            dns_quic: dns.map(|dns| with_alpn(&[b"doq"], dns)),
            verifies_incoming: config.rpc.verify_incoming || is_enrolled,
            names: (config.verify_server_hostname || is_enrolled).then_some(names),
            ..Self::default()
        };
        if config.issuance == Issuance::Files {
            contexts.incoming = server_config(&config.rpc)?.map(Arc::new);
            if config.verify_outgoing {
                contexts.outgoing = Some(Arc::new(rpc_client_config(config)?));
            }
        } else {
            let settings = IssuanceSettings::load(config)?;
            settings.apply(&IssuedState::default(), &mut contexts)?;
            contexts.issuance = Some(Arc::new(settings));
        }
        contexts.checks = Arc::new(CheckTlsContext::new(config)?);
        contexts.expiries = expiry::read_all_certificate_expiries(config)?;
        Ok(contexts)
    }

    pub(in crate::tls) fn issuance(&self) -> Option<&Issuance> {
        self.issuance.as_ref().map(|settings| &settings.config.issuance)
    }
}

/// Builds the configuration for incoming connections, or returns `None` if no certificate is
/// configured.
fn server_config(files: &TlsFiles) -> Result<Option<ServerConfig>, TlsError> {
    files::load_configured_certificate_and_key(files)?
        .map(|identity| server_config_with_identity(files, identity))
        .transpose()
}

/// Builds the configuration for encrypted DNS. Without a certificate it generates a self-signed
/// one, which still gives privacy to clients that do not verify it (RFC 7858 §4.1).
fn dns_server_config(files: &TlsFiles) -> Result<ServerConfig, TlsError> {
    let self_signed = || -> Result<_, TlsError> {
        let generated = rcgen::generate_simple_self_signed(["localhost".to_owned()]);
        let CertifiedKey { cert, signing_key } = generated.map_err(TlsError::unusable)?;
        Ok((vec![cert.into()], signing_key.into()))
    };
    server_config_with_identity(
        files,
        files::load_configured_certificate_and_key(files)?.map_or_else(self_signed, Ok)?,
    )
}

/// The negotiated protocol of an HTTP connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HttpProtocol {
    Http1,
    Http2,
    /// HTTP/2 with a client that did not offer HTTP/1.1, as is usual for DNS clients.
    OnlyHttp2,
}

pub(in crate::tls) fn with_http_alpn(https: ServerConfig) -> Arc<ServerConfig> {
    // The server selects the first protocol in this list that the client also offers.
    with_alpn(&[ALPN_HTTP2, ALPN_HTTP1], https)
}

fn with_alpn(protocols: &[&[u8]], mut config: ServerConfig) -> Arc<ServerConfig> {
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    Arc::new(config)
}

fn server_config_with_identity(
    files: &TlsFiles,
    (certificates, key): TlsIdentity,
) -> Result<ServerConfig, TlsError> {
    let provider = crypto_provider(files);
    let client_verifier = if files.verify_incoming {
        trust::client_verifier(files::load_ca_certificates(files)?, Arc::clone(&provider))?
    } else {
        Arc::new(NoClientAuth)
    };
    let config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(protocol_versions(files))
        .map_err(TlsError::unusable)?
        .with_client_cert_verifier(client_verifier)
        .with_single_cert(certificates, key);
    config.map_err(|error| key_mismatch_error(files, &error))
}

/// Builds the configuration for RPC connections to servers, whose certificates are always verified.
fn rpc_client_config(config: &TlsConfig) -> Result<ClientConfig, TlsError> {
    let files = &config.rpc;
    let provider = crypto_provider(files);
    let verifier = rpc_server_verifier(config, files::load_ca_certificates(files)?)?;
    let builder = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(protocol_versions(files))
        .map_err(TlsError::unusable)?
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    match files::load_configured_certificate_and_key(files)? {
        Some((certificates, key)) => builder
            .with_client_auth_cert(certificates, key)
            .map_err(|error| key_mismatch_error(files, &error)),
        None => Ok(builder.with_no_client_auth()),
    }
}

/// Builds the verifier for servers whose certificates come from the operator's CA.
pub(in crate::tls) fn rpc_server_verifier(
    config: &TlsConfig,
    authorities: Vec<CertificateDer<'static>>,
) -> Result<Arc<dyn ServerCertVerifier>, TlsError> {
    let verifier = trust::server_verifier(authorities, crypto_provider(&config.rpc))?;
    if config.verify_server_hostname {
        return Ok(verifier);
    }
    Ok(Arc::new(AnyNameVerifier(verifier)))
}

/// Returns a crypto provider restricted to the configured cipher suites and key exchange groups.
pub(in crate::tls) fn crypto_provider(files: &TlsFiles) -> Arc<CryptoProvider> {
    let mut provider = ring_provider();
    if !files.cipher_suites.is_empty() {
        // As in Consul, TLS 1.3 cipher suites are not configurable.
        provider.cipher_suites.retain(|suite| {
            let name = format!("{:?}", suite.suite());
            suite.tls13().is_some() || files.cipher_suites.contains(&name)
        });
    }
    if !files.key_exchange_groups.is_empty() {
        provider
            .kx_groups
            .retain(|group| files.key_exchange_groups.contains(&u16::from(group.name())));
    }
    Arc::new(provider)
}

/// Returns the TLS versions to offer.
pub(in crate::tls) fn protocol_versions(
    files: &TlsFiles,
) -> &'static [&'static SupportedProtocolVersion] {
    if files.needs_tls13 { ONLY_TLS13 } else { ALL_VERSIONS }
}

static ONLY_TLS13: &[&SupportedProtocolVersion] = &[&version::TLS13];

/// Builds the error for an agent certificate that cannot be used with its key.
pub(in crate::tls) fn key_mismatch_error(files: &TlsFiles, error: &rustls::Error) -> TlsError {
    let path = files.cert_file.as_deref().unwrap_or_else(|| "".as_ref());
    TlsError::invalid_content(path, format!("cannot be used with its key: {error}"))
}

pub(in crate::tls) const ALPN_HTTP1: &[u8] = b"http/1.1";

/// The ALPN identifier of HTTP/2.
pub const ALPN_HTTP2: &[u8] = b"h2";
