//! Verifies certificates against the cluster CA.

use std::sync::Arc;

use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DistinguishedName, Error, RootCertStore};

use crate::model::cluster::enrolment::{Digest, TrustedRoot};
use crate::model::time::Now;
use crate::tls::TlsError;
use crate::tls::signatures::{ALGORITHMS, verify_signatures_with_ring};

/// Accepts the certificates that the cluster CA has issued. It lets a client connect without a
/// certificate, so the caller must restrict such a connection.
#[derive(Debug)]
pub(in crate::tls) struct ClusterVerifier {
    anchors: TrustAnchors,
    /// Verifies the client certificates of the operator's CA, if those are accepted too.
    operator: Option<Arc<dyn ClientCertVerifier>>,
}

#[derive(Debug)]
enum TrustAnchors {
    /// CA certificates, each with the time at which trust in it ends.
    Roots(Vec<(CertificateDer<'static>, Option<Now>)>),
    /// The certificate with this digest, which the peer must include in its chain.
    Hash(Digest),
}

impl ClusterVerifier {
    pub(in crate::tls) fn for_roots(
        roots: &[TrustedRoot],
        operator: Option<Arc<dyn ClientCertVerifier>>,
    ) -> Result<Self, TlsError> {
        let mut parsed = Vec::new();
        for root in roots {
            let certificate = CertificateDer::from_pem_slice(root.certificate.as_bytes())
                .map_err(TlsError::unusable)?;
            RootCertStore::empty().add(certificate.clone()).map_err(TlsError::unusable)?;
            parsed.push((certificate, root.until));
        }
        Ok(Self { anchors: TrustAnchors::Roots(parsed), operator })
    }

    pub(in crate::tls) fn for_hash(hash: Digest) -> Self {
        Self { anchors: TrustAnchors::Hash(hash), operator: None }
    }

    /// Returns whether the operator's CA has issued `chain`. That is false for a chain of the
    /// cluster CA even if the operator has added the cluster CA to `ca_file`.
    pub(in crate::tls) fn is_issued_by_operator(
        &self,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> bool {
        let (Some(operator), Some((leaf, rest))) = (&self.operator, chain.split_first()) else {
            return false;
        };
        operator.verify_client_cert(leaf, rest, now).is_ok()
            && self.verify_chain(leaf, rest, now).is_err()
    }

    /// Verifies the path from `leaf` to a trust anchor. The check for the serverAuth key usage also
    /// suits client certificates, since every certificate of the cluster CA has both usages.
    pub(in crate::tls) fn verify_chain(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let mut store = RootCertStore::empty();
        match &self.anchors {
            TrustAnchors::Roots(roots) => {
                // rustls truncates the time to seconds, so do the same to the end of trust.
                let trusted = roots
                    .iter()
                    .filter(|(_, until)| until.is_none_or(|until| now.as_secs() < until.0 / 1_000));
                store.add_parsable_certificates(trusted.map(|(root, _)| root.clone()));
            }
            TrustAnchors::Hash(hash) => {
                let hashed = intermediates.iter().find(|one| Digest::of(one) == *hash);
                store.add_parsable_certificates(hashed.cloned());
            }
        }
        let leaf = ParsedCertificate::try_from(leaf)?;
        let algorithms = ALGORITHMS.all;
        verify_server_cert_signed_by_trust_anchor(&leaf, &store, intermediates, now, algorithms)
    }
}

impl ServerCertVerifier for ClusterVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify_chain(end_entity, intermediates, now)?;
        verify_server_name(&ParsedCertificate::try_from(end_entity)?, server_name)?;
        Ok(ServerCertVerified::assertion())
    }

    verify_signatures_with_ring!();
}

impl ClientCertVerifier for ClusterVerifier {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        match (self.verify_chain(end_entity, intermediates, now), &self.operator) {
            (Ok(()), _) => Ok(ClientCertVerified::assertion()),
            (Err(_), Some(operator)) => operator.verify_client_cert(end_entity, intermediates, now),
            (Err(error), None) => Err(error),
        }
    }

    verify_signatures_with_ring!();
}
