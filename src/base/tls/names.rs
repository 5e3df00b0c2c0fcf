//! Defines the names in server certificates, and the verifiers that skip name or certificate
//! checks.

use std::sync::Arc;

use parking_lot::Mutex;
use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, Error};

use crate::model::name::Datacenter;
use crate::tls::signatures::verify_signatures_with_ring;

/// The components of the name in a server's certificate, `server.DATACENTER.DOMAIN`.
#[derive(Clone, Debug)]
pub struct ServerCertNames {
    /// The local datacenter.
    pub datacenter: Datacenter,
    /// The agent's DNS domain.
    pub domain: String,
}

impl ServerCertNames {
    /// Returns the name that the servers of `datacenter` have in their certificates.
    #[must_use]
    pub fn for_datacenter(&self, datacenter: &Datacenter) -> String {
        format!("server.{datacenter}.{}", self.domain)
    }
}

/// Verifies a certificate's issuer and validity period, but not its name.
#[derive(Debug)]
pub(in crate::tls) struct AnyNameVerifier(pub(in crate::tls) Arc<dyn ServerCertVerifier>);

impl ServerCertVerifier for AnyNameVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verified =
            self.0.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now);
        match verified {
            // The name is checked last, so a name error means that all other checks passed.
            Err(Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) => Ok(ServerCertVerified::assertion()),
            other => other,
        }
    }

    verify_signatures_with_ring!();
}

/// Accepts any certificate as long as the peer holds its private key, and records the chain.
#[derive(Debug, Default)]
pub struct AnyCertVerifier {
    seen: Mutex<Vec<CertificateDer<'static>>>,
}

impl AnyCertVerifier {
    /// Returns the most recently presented certificate chain.
    #[must_use]
    pub fn last_chain(&self) -> Vec<CertificateDer<'static>> {
        self.seen.lock().clone()
    }
}

impl ServerCertVerifier for AnyCertVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let chain = [end_entity].into_iter().chain(intermediates);
        *self.seen.lock() = chain.map(|certificate| certificate.clone().into_owned()).collect();
        Ok(ServerCertVerified::assertion())
    }

    verify_signatures_with_ring!();
}
