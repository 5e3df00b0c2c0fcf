//! Servers that are no agents calling each other: those of checks, logins and the command line → what a connection to
//! them is opened with.

use std::sync::Arc;

use rustls::ClientConfig;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::ring;
use rustls::pki_types::CertificateDer;

use crate::tls::files::OwnCertificate;
use crate::tls::{AnyCertificate, TlsFault, trust};

/// Whose certificates count.
#[derive(Clone, Debug)]
pub enum Trusted {
    /// Anybody's.
    Anybody,
    /// Those that this machine trusts, and whoever they vouch for.
    Machine,
    /// These, and whoever they vouch for.
    These(Vec<CertificateDer<'static>>),
}

/// What connections are opened with, by somebody who may have a certificate too.
///
/// # Errors
/// [`TlsFault`], where a certificate cannot be used, or the machine trusts nobody.
pub fn client_config(
    trusted: Trusted,
    own: Option<OwnCertificate>,
) -> Result<ClientConfig, TlsFault> {
    let provider = Arc::new(ring::default_provider());
    let verifier: Arc<dyn ServerCertVerifier> = match trusted {
        Trusted::Anybody => Arc::new(AnyCertificate::default()),
        Trusted::Machine => trust::machine(&[], Arc::clone(&provider))?,
        Trusted::These(listed) => trust::servers(listed, Arc::clone(&provider))?,
    };
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(TlsFault::unusable)?
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    match own {
        Some((certificates, key)) => {
            builder.with_client_auth_cert(certificates, key).map_err(TlsFault::unusable)
        }
        None => Ok(builder.with_no_client_auth()),
    }
}
