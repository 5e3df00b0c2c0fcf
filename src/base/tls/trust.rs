//! The certificates that a configuration trusts → verifiers for the other end of a connection.
//!
//! They issue the certificates of others, as rustls has it. Each of them is also trusted itself, as in Consul: a small
//! site has one self-signed certificate for all of its agents, and names it in `ca_file`.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};

use crate::tls::TlsFault;

/// Verifies as `issued` does, and takes the certificates that are `listed`.
#[derive(Debug)]
struct Trust<V: ?Sized> {
    listed: Vec<CertificateDer<'static>>,
    issued: Arc<V>,
}

/// For connections to servers.
pub(in crate::tls) fn servers(
    trusted: Vec<CertificateDer<'static>>,
    provider: Arc<CryptoProvider>,
) -> Result<Arc<dyn ServerCertVerifier>, TlsFault> {
    let issued = WebPkiServerVerifier::builder_with_provider(roots(&trusted)?, provider);
    let issued = issued.build().map_err(TlsFault::unusable)?;
    Ok(Arc::new(Trust { listed: trusted, issued }))
}

/// For connections to servers that the machine trusts, or that an `additional` certificate vouches for.
pub(in crate::tls) fn machine(
    additional: &[CertificateDer<'static>],
    provider: Arc<CryptoProvider>,
) -> Result<Arc<dyn ServerCertVerifier>, TlsFault> {
    let mut listed = rustls_native_certs::load_native_certs().certs;
    listed.extend_from_slice(additional);
    let mut roots = RootCertStore::empty();
    // One that cannot be read vouches for nobody, and the others count.
    roots.add_parsable_certificates(listed.iter().cloned());
    let issued = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider);
    let issued = issued.build().map_err(TlsFault::unusable)?;
    Ok(Arc::new(Trust { listed, issued }))
}

/// For connections of clients, which need a certificate.
pub(in crate::tls) fn clients(
    trusted: Vec<CertificateDer<'static>>,
    provider: Arc<CryptoProvider>,
) -> Result<Arc<dyn ClientCertVerifier>, TlsFault> {
    let verifier = WebPkiClientVerifier::builder_with_provider(roots(&trusted)?, provider);
    let issued = verifier.build().map_err(TlsFault::unusable)?;
    Ok(Arc::new(Trust { listed: trusted, issued }))
}

fn roots(trusted: &[CertificateDer<'static>]) -> Result<Arc<RootCertStore>, TlsFault> {
    let mut roots = RootCertStore::empty();
    for certificate in trusted {
        roots.add(certificate.clone()).map_err(TlsFault::unusable)?;
    }
    Ok(Arc::new(roots))
}

impl<V: ?Sized> Trust<V> {
    /// Whether a certificate that nobody vouches for is one of those that are trusted themselves.
    ///
    /// # Errors
    /// What is wrong with it apart from that.
    fn takes(
        &self,
        certificate: &CertificateDer<'_>,
        now: UnixTime,
        name: Option<&ServerName<'_>>,
    ) -> Result<bool, Error> {
        if !self.listed.contains(certificate) {
            return Ok(false);
        }
        let Ok((_, parsed)) = x509_parser::parse_x509_certificate(certificate) else {
            return Ok(false);
        };
        let (now, term) = (i64::try_from(now.as_secs()).unwrap_or(i64::MAX), parsed.validity());
        if now < term.not_before.timestamp() {
            return Err(CertificateError::NotValidYet.into());
        }
        if term.not_after.timestamp() < now {
            return Err(CertificateError::Expired.into());
        }
        if let Some(name) = name {
            // Without a readable subjectAltName the certificate matches no name, but it is still trusted: callers
            // that do not verify names ignore exactly this error.
            if !matches!(parsed.subject_alternative_name(), Ok(Some(_))) {
                return Err(CertificateError::NotValidForName.into());
            }
            verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
        }
        Ok(true)
    }
}

impl ServerCertVerifier for Trust<WebPkiServerVerifier> {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let issued = self.issued.verify_server_cert(
            end_entity,
            intermediates,
            server_name,
            ocsp_response,
            now,
        );
        match issued {
            Err(_) if self.takes(end_entity, now, Some(server_name))? => {
                Ok(ServerCertVerified::assertion())
            }
            issued => issued,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.issued.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.issued.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.issued.supported_verify_schemes()
    }
}

impl ClientCertVerifier for Trust<dyn ClientCertVerifier> {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.issued.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        match self.issued.verify_client_cert(end_entity, intermediates, now) {
            Err(_) if self.takes(end_entity, now, None)? => Ok(ClientCertVerified::assertion()),
            issued => issued,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.issued.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.issued.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.issued.supported_verify_schemes()
    }
}
