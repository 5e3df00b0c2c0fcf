//! How connections are encrypted, and who has to prove who they are.

use std::path::PathBuf;

/// What an agent is told of TLS.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsConfig {
    /// For calls between agents (`tls.internal_rpc`).
    pub rpc: TlsFiles,
    /// For the HTTPS API (`tls.https`).
    pub https: TlsFiles,
    /// Whether HTTPS carries DNS too, for which some clients need HTTP/2.
    pub https_has_dns: bool,
    /// For DNS over TLS and QUIC (`tls.dns`); nothing where both are off.
    pub dns: Option<TlsFiles>,
    /// Whether this agent encrypts its calls to servers, and checks who issued their certificates.
    pub verify_outgoing: bool,
    /// Whether a server has to be called `server.DATACENTER.DOMAIN` in its certificate.
    pub verify_server_hostname: bool,
    /// Whether health checks use the CA and the certificate of `rpc` (`enable_agent_tls_for_checks`).
    pub checks_use_agent_tls: bool,
}

/// Certificates for one purpose, and what they are used with.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsFiles {
    /// Who issues the certificates of others.
    pub ca_file: Option<PathBuf>,
    /// The same, a folder of such files.
    pub ca_path: Option<PathBuf>,
    pub cert_file: Option<PathBuf>,
    /// The key that belongs to it.
    pub key_file: Option<PathBuf>,
    /// Whether whoever connects needs a certificate.
    pub verify_incoming: bool,
    /// Whether TLS 1.2 is refused.
    pub needs_tls13: bool,
    /// The cipher suites for TLS 1.2, by name; none means all that are safe.
    pub cipher_suites: Vec<String>,
}

impl TlsConfig {
    /// The files for each purpose.
    pub fn files(&self) -> impl Iterator<Item = &TlsFiles> {
        [&self.rpc, &self.https].into_iter().chain(&self.dns)
    }
}

impl TlsFiles {
    /// Whether there is somebody who issues certificates.
    #[must_use]
    pub fn has_ca(&self) -> bool {
        self.ca_file.is_some() || self.ca_path.is_some()
    }
}

/// The cipher suites for TLS 1.2 that lictor has, all of them with forward secrecy.
pub const CIPHER_SUITES: [&str; 6] = [
    "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
];
