//! Builds TLS client configurations for connections other than agent RPC: checks, logins and the
//! CLI.

use std::sync::Arc;

use rustls::ClientConfig;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::CertificateDer;

use crate::tls::files::TlsIdentity;
use crate::tls::{AnyCertVerifier, TlsError, ring_provider, trust};

/// Determines which server certificates a client trusts.
#[derive(Clone, Debug)]
pub enum TrustRoots {
    /// Accepts any certificate.
    SkipVerify,
    /// Trusts the system's root certificates and any certificate issued by them.
    System,
    /// Trusts the given certificates and any certificate issued by them.
    Custom(Vec<CertificateDer<'static>>),
}

/// Builds a TLS client configuration, optionally with a client certificate.
///
/// # Errors
/// Returns an error if a certificate is unusable or the system has no root certificates.
pub fn client_config(
    roots: TrustRoots,
    identity: Option<TlsIdentity>,
) -> Result<ClientConfig, TlsError> {
    let provider = Arc::new(ring_provider());
    let verifier: Arc<dyn ServerCertVerifier> = match roots {
        TrustRoots::SkipVerify => Arc::new(AnyCertVerifier::default()),
        TrustRoots::System => trust::system_verifier(&[], Arc::clone(&provider))?,
        TrustRoots::Custom(ca_certificates) => {
            trust::server_verifier(ca_certificates, Arc::clone(&provider))?
        }
    };
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(TlsError::unusable)?
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    match identity {
        Some((certificates, key)) => {
            builder.with_client_auth_cert(certificates, key).map_err(TlsError::unusable)
        }
        None => Ok(builder.with_no_client_auth()),
    }
}
