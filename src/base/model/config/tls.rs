//! Defines the TLS settings: which connections are encrypted, and which peers must authenticate.

use std::net::IpAddr;
use std::path::PathBuf;

/// The TLS settings of an agent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsConfig {
    /// Settings for RPC between agents (`tls.internal_rpc`).
    pub rpc: TlsFiles,
    /// Settings for the HTTPS API (`tls.https`).
    pub https: TlsFiles,
    /// Whether the HTTPS port also serves DNS over HTTPS. If so, it offers HTTP/2, which some DNS
    /// clients require.
    pub https_has_dns: bool,
    /// Settings for DNS over TLS and QUIC (`tls.dns`), or `None` if both are disabled.
    pub dns: Option<TlsFiles>,
    /// Whether the agent encrypts its connections to servers and verifies the issuer of their
    /// certificates.
    pub verify_outgoing: bool,
    /// Whether a server's certificate must be valid for `server.DATACENTER.DOMAIN`.
    pub verify_server_hostname: bool,
    /// Whether health checks use the CA and the certificate of `rpc`
    /// (`enable_agent_tls_for_checks`).
    pub checks_use_agent_tls: bool,
    pub issuance: Issuance,
}

/// The origin of an agent's certificate, and the role of the cluster CA.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Issuance {
    /// The operator provides all certificates.
    #[default]
    Files,
    /// The server has the operator's certificate, and also accepts client certificates from the
    /// cluster CA (`auto_encrypt.allow_tls`).
    AutoEncryptServer,
    /// The client agent requests a certificate with these additional names from the cluster CA, and
    /// verifies servers against the operator's CA (`auto_encrypt.tls`).
    AutoEncryptClient { dns_san: Vec<String>, ip_san: Vec<IpAddr> },
    /// The cluster CA issues and verifies the certificates of all agents.
    Enrolled,
}

/// The certificate files and TLS options for one protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsFiles {
    /// A file of CA certificates for verifying peers.
    pub ca_file: Option<PathBuf>,
    /// A directory of CA certificate files for verifying peers.
    pub ca_path: Option<PathBuf>,
    pub cert_file: Option<PathBuf>,
    /// The private key for `cert_file`.
    pub key_file: Option<PathBuf>,
    /// Whether incoming connections must present a client certificate.
    pub verify_incoming: bool,
    /// Whether to reject TLS 1.2.
    pub needs_tls13: bool,
    /// Names of the allowed TLS 1.2 cipher suites. An empty list allows all supported suites.
    pub cipher_suites: Vec<String>,
    /// IANA numbers of the allowed key exchange groups. An empty list allows all supported groups.
    pub key_exchange_groups: Vec<u16>,
}

impl TlsConfig {
    /// Iterates over the settings for RPC, HTTPS and, if enabled, DNS.
    pub fn settings_per_protocol(&self) -> impl Iterator<Item = &TlsFiles> {
        [&self.rpc, &self.https].into_iter().chain(&self.dns)
    }
}

impl TlsFiles {
    #[must_use]
    pub fn has_ca(&self) -> bool {
        self.ca_file.is_some() || self.ca_path.is_some()
    }
}

/// The supported TLS 1.2 cipher suites, all of which provide forward secrecy.
pub const CIPHER_SUITES: [&str; 6] = [
    "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
];

/// The supported key exchange groups: the IANA number (RFC 8446 §4.2.7) and the accepted names.
pub const KEY_EXCHANGE_GROUPS: [(u16, &[&str]); 3] = [
    (0x001d, &["X25519"]),
    (0x0017, &["P256", "P-256", "CurveP256", "secp256r1"]),
    (0x0018, &["P384", "P-384", "CurveP384", "secp384r1"]),
];
