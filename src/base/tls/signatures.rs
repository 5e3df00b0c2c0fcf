//! Verifies handshake signatures, for the verifiers that differ only in the certificates they trust.

use std::sync::LazyLock;

use rustls::crypto::WebPkiSupportedAlgorithms;

use crate::tls::ring_provider;

pub(super) static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> =
    LazyLock::new(|| ring_provider().signature_verification_algorithms);

/// Implements the signature methods of `ServerCertVerifier` or `ClientCertVerifier`.
macro_rules! verify_signatures_with_ring {
    () => {
        verify_signatures_with_ring!(verify_tls12_signature);
        verify_signatures_with_ring!(verify_tls13_signature);

        fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
            $crate::tls::signatures::ALGORITHMS.supported_schemes()
        }
    };
    ($method:ident) => {
        fn $method(
            &self,
            message: &[u8],
            cert: &rustls::pki_types::CertificateDer<'_>,
            dss: &rustls::DigitallySignedStruct,
        ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
            rustls::crypto::$method(message, cert, dss, &$crate::tls::signatures::ALGORITHMS)
        }
    };
}
pub(super) use verify_signatures_with_ring;
