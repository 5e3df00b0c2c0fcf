//! Servers that are no agents calling each other: those of checks, logins and the command line → what a connection to
//! them is opened with.

use std::sync::Arc;

use rustls::ClientConfig;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::ring;
use rustls::pki_types::CertificateDer;

use crate::tls::files::TlsIdentity;
use crate::tls::{AnyCertVerifier, TlsError, trust};

/// Whose certificates count.
#[derive(Clone, Debug)]
pub enum TrustRoots {
    /// Anybody's.
    SkipVerify,
    /// Those that this machine trusts, and whoever they vouch for.
    System,
    /// These, and whoever they vouch for.
    Custom(Vec<CertificateDer<'static>>),
}

/// What connections are opened with, by somebody who may have a certificate too.
///
/// # Errors
/// [`TlsError`], where a certificate cannot be used, or the machine trusts nobody.
pub fn client_config(
    roots: TrustRoots,
    identity: Option<TlsIdentity>,
) -> Result<ClientConfig, TlsError> {
    let provider = Arc::new(ring::default_provider());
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
