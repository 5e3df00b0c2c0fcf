//! Builds peer certificate verifiers from the trusted certificates.
//!
//! Trusted certificates act as CAs, as usual in rustls. As in Consul, each is also accepted as a
//! peer's own certificate, because small sites use one self-signed certificate for all agents and
//! list it in `ca_file`.

use std::sync::Arc;

use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, DistinguishedName, Error, RootCertStore};

use crate::tls::TlsError;
use crate::tls::signatures::verify_signatures_with_ring;

/// Accepts a certificate if `inner` verifies it, or if it is itself one of the trusted certificates
/// in `pinned`.
#[derive(Debug)]
struct PinningVerifier<V: ?Sized> {
    pinned: Vec<CertificateDer<'static>>,
    inner: Arc<V>,
}

/// Builds a verifier for server certificates.
pub(in crate::tls) fn server_verifier(
    trusted: Vec<CertificateDer<'static>>,
    provider: Arc<CryptoProvider>,
) -> Result<Arc<dyn ServerCertVerifier>, TlsError> {
    let inner = WebPkiServerVerifier::builder_with_provider(root_store(&trusted)?, provider);
    let inner = inner.build().map_err(TlsError::unusable)?;
    Ok(Arc::new(PinningVerifier { pinned: trusted, inner }))
}

/// Builds a verifier for server certificates that trusts the system's roots and `additional`.
pub(in crate::tls) fn system_verifier(
    additional: &[CertificateDer<'static>],
    provider: Arc<CryptoProvider>,
) -> Result<Arc<dyn ServerCertVerifier>, TlsError> {
    let mut pinned = rustls_native_certs::load_native_certs().certs;
    pinned.extend_from_slice(additional);
    let mut roots = RootCertStore::empty();
    // Skip certificates that cannot be parsed, and trust the rest.
    roots.add_parsable_certificates(pinned.iter().cloned());
    let inner = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider);
    let inner = inner.build().map_err(TlsError::unusable)?;
    Ok(Arc::new(PinningVerifier { pinned, inner }))
}

/// Builds a verifier that requires a client certificate.
pub(in crate::tls) fn client_verifier(
    trusted: Vec<CertificateDer<'static>>,
    provider: Arc<CryptoProvider>,
) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    let verifier = WebPkiClientVerifier::builder_with_provider(root_store(&trusted)?, provider);
    let inner = verifier.build().map_err(TlsError::unusable)?;
    Ok(Arc::new(PinningVerifier { pinned: trusted, inner }))
}

fn root_store(trusted: &[CertificateDer<'static>]) -> Result<Arc<RootCertStore>, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in trusted {
        roots.add(certificate.clone()).map_err(TlsError::unusable)?;
    }
    Ok(Arc::new(roots))
}

impl<V: ?Sized> PinningVerifier<V> {
    /// Returns whether `certificate` is itself one of the trusted certificates (pinned). Called
    /// after verification against the CAs has failed.
    ///
    /// # Errors
    /// Returns an error if it is pinned but outside its validity period or not valid for `name`.
    fn is_pinned_and_valid(
        &self,
        certificate: &CertificateDer<'_>,
        now: UnixTime,
        name: Option<&ServerName<'_>>,
    ) -> Result<bool, Error> {
        if !self.pinned.contains(certificate) {
            return Ok(false);
        }
        let Ok((_, parsed)) = x509_parser::parse_x509_certificate(certificate) else {
            return Ok(false);
        };
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        let validity = parsed.validity();
        if now < validity.not_before.timestamp() {
            return Err(CertificateError::NotValidYet.into());
        }
        if validity.not_after.timestamp() < now {
            return Err(CertificateError::Expired.into());
        }
        if let Some(name) = name {
            // A certificate without a readable subjectAltName matches no name. Report this as
            // `NotValidForName` rather than as a parse error, so that callers that do not verify
            // names still accept the certificate.
            if !matches!(parsed.subject_alternative_name(), Ok(Some(_))) {
                return Err(CertificateError::NotValidForName.into());
            }
            verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
        }
        Ok(true)
    }
}

impl ServerCertVerifier for PinningVerifier<WebPkiServerVerifier> {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let inner = self.inner.verify_server_cert(
            end_entity,
            intermediates,
            server_name,
            ocsp_response,
            now,
        );
        match inner {
            Err(_) if self.is_pinned_and_valid(end_entity, now, Some(server_name))? => {
                Ok(ServerCertVerified::assertion())
            }
            inner => inner,
        }
    }

    verify_signatures_with_ring!();
}

impl ClientCertVerifier for PinningVerifier<dyn ClientCertVerifier> {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.inner.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        match self.inner.verify_client_cert(end_entity, intermediates, now) {
            Err(_) if self.is_pinned_and_valid(end_entity, now, None)? => {
                Ok(ClientCertVerified::assertion())
            }
            inner => inner,
        }
    }

    verify_signatures_with_ring!();
}
