//! Builds the TLS client configuration of health checks.
//!
//! Checks trust the system's root certificates. With `enable_agent_tls_for_checks` they also trust
//! the CA of `tls.internal_rpc`, present its certificate, and use its protocol versions and cipher
//! suites.

use std::sync::Arc;

use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use tokio::sync::OnceCell;

use crate::model::config::tls::{TlsConfig, TlsFiles};
use crate::tls::{AgentTls, TlsError, TlsIdentity, contexts, files, ring_provider, trust};

impl AgentTls {
    /// Returns the TLS configuration for a health check's next connection.
    ///
    /// # Errors
    /// Returns an error if there is no root certificate to verify the server with.
    pub async fn health_check_config(&self, skip_verify: bool) -> Result<ClientConfig, TlsError> {
        let context = Arc::clone(&self.0.contexts.load().checks);
        let cell = if skip_verify { &context.unverified } else { &context.verified };
        let config = cell.get_or_try_init(|| async {
            let context = Arc::clone(&context);
            // Building the configuration blocks, since it reads the system's root certificates from
            // disk.
            let built =
                tokio::task::spawn_blocking(move || context.build_client_config(skip_verify)).await;
            built.map_err(TlsError::unusable)?
        });
        config.await.cloned()
    }
}

/// The certificates and TLS client configurations that health checks use. Replaced when the agent
/// reloads its configuration.
#[derive(Default)]
pub(in crate::tls) struct CheckTlsContext {
    settings: TlsFiles,
    authorities: Vec<CertificateDer<'static>>,
    identity: Option<TlsIdentity>,
    /// The configuration for checks that verify the server's certificate. Built on first use, so
    /// that an agent without TLS checks never loads the system's root certificates.
    verified: OnceCell<ClientConfig>,
    /// The configuration for checks with `tls_skip_verify`.
    unverified: OnceCell<ClientConfig>,
}

impl CheckTlsContext {
    /// Reads the agent's certificate files now instead of when a health check first needs them, so
    /// that checks are not affected by later changes to the files until a reload succeeds.
    pub(in crate::tls) fn new(config: &TlsConfig) -> Result<Self, TlsError> {
        if !config.checks_use_agent_tls {
            return Ok(Self::default());
        }
        Ok(Self {
            settings: config.rpc.clone(),
            authorities: files::load_ca_certificates(&config.rpc)?,
            identity: files::load_configured_certificate_and_key(&config.rpc)?,
            ..Self::default()
        })
    }

    fn build_client_config(&self, skip_verify: bool) -> Result<ClientConfig, TlsError> {
        let provider = contexts::crypto_provider(&self.settings);
        let verifier: Arc<dyn ServerCertVerifier> = if skip_verify {
            Arc::new(SkipVerification)
        } else {
            trust::system_verifier(&self.authorities, Arc::clone(&provider))?
        };
        let builder = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(contexts::protocol_versions(&self.settings))
            .map_err(TlsError::unusable)?
            .dangerous()
            .with_custom_certificate_verifier(verifier);
        let mut config = match &self.identity {
            Some((chain, key)) => builder
                .with_client_auth_cert(chain.clone(), key.clone_key())
                .map_err(TlsError::unusable)?,
            None => builder.with_no_client_auth(),
        };
        // Disable TLS session resumption: a resumed handshake sends no certificate, so a health
        // check would not notice that it has expired or been replaced.
        config.resumption = Resumption::disabled();
        Ok(config)
    }
}

/// Implements `tls_skip_verify` without parsing the certificate, whose version, key or extensions
/// webpki might reject. The handshake's signature proves nothing if any key is accepted.
#[derive(Debug)]
struct SkipVerification;

impl ServerCertVerifier for SkipVerification {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let algorithms = ring_provider().signature_verification_algorithms;
        let others = vec![SignatureScheme::ECDSA_NISTP521_SHA512, SignatureScheme::RSA_PKCS1_SHA1];
        [algorithms.supported_schemes(), others].concat()
    }
}
