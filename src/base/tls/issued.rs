//! Applies the certificate, the roots and the revocations that come from the cluster CA.
//!
//! | issuance | RPC certificate | trusted as a server | trusted as a client |
//! |---|---|---|---|
//! | `Enrolled` | issued | cluster CA | cluster CA |
//! | `AutoEncryptServer` | `cert_file` | `ca_file` | `ca_file`, cluster CA |
//! | `AutoEncryptClient` | issued, else `cert_file` | `ca_file` | `ca_file` |
//!
//! TLS session resumption is disabled, since a resumed handshake verifies no certificate.

use std::sync::Arc;

use rustls::client::danger::ServerCertVerifier;
use rustls::client::{ResolvesClientCert, Resumption};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ClientHello, NoClientAuth, NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::time_provider::TimeProvider;
use rustls::{ClientConfig, ServerConfig, SignatureScheme};

use crate::model::cluster::enrolment::{Digest, IssuedCertificate, PrivateKeyPem, TrustedRoot};
use crate::model::config::tls::{Issuance, TlsConfig, TlsFiles};
use crate::model::time::Now;
use crate::supervise::process::wall_time;
use crate::tls::cluster_trust::ClusterVerifier;
use crate::tls::contexts::{self, TlsContexts, crypto_provider, protocol_versions};
use crate::tls::{AgentTls, TlsError, files, ring_provider, trust};

impl AgentTls {
    /// Uses an issued certificate for new connections. An enrolled agent also trusts its roots,
    /// unless [`AgentTls::set_cluster_roots`] has provided others.
    ///
    /// # Errors
    /// Returns an error, and changes nothing, if the certificate is invalid or is for another key.
    pub fn install_certificate(
        &self,
        key: &PrivateKeyPem,
        certificate: &IssuedCertificate,
    ) -> Result<(), TlsError> {
        let chain = CertificateDer::pem_slice_iter(certificate.chain.as_bytes());
        let chain = chain.collect::<Result<Vec<_>, _>>().map_err(TlsError::unusable)?;
        let key = PrivateKeyDer::from_pem_slice(key.0.as_bytes())
            .map_err(|_| TlsError::unusable("the private key is invalid"))?;
        let identity = CertifiedKey::from_der(chain, key, &ring_provider());
        let identity = Some(Arc::new(identity.map_err(TlsError::unusable)?));
        let mut state = self.0.issued.lock();
        let issued_roots = certificate.roots.clone();
        let changed = IssuedState { identity, issued_roots, ..state.clone() };
        self.publish_contexts(&self.0.contexts.load_full(), &changed)?;
        *state = changed;
        Ok(())
    }

    /// Sets the roots that a server reads from the catalog. An empty list means that the catalog
    /// has no CA yet. Incoming connections whose CA is not among the roots close.
    ///
    /// # Errors
    /// Returns an error, and changes nothing, if a certificate is invalid.
    pub fn set_cluster_roots(&self, roots: Vec<TrustedRoot>) -> Result<(), TlsError> {
        let mut state = self.0.issued.lock();
        if state.catalog_roots != roots {
            let changed = IssuedState { catalog_roots: roots, ..state.clone() };
            self.publish_contexts(&self.0.contexts.load_full(), &changed)?;
            *state = changed;
            self.0.revoked_keys.send_modify(|_| {});
        }
        Ok(())
    }

    /// While `key` is revoked, refuses its RPC connections, and closes the open ones in both
    /// directions.
    pub fn set_key_revoked(&self, key: Digest, is_revoked: bool) {
        self.0
            .revoked_keys
            .send_if_modified(|keys| if is_revoked { keys.insert(key) } else { keys.remove(&key) });
    }

    /// Switches new connections to `loaded` combined with `state`. The caller holds the lock of the
    /// state, so that concurrent changes do not overwrite each other.
    pub(in crate::tls) fn publish_contexts(
        &self,
        loaded: &TlsContexts,
        state: &IssuedState,
    ) -> Result<(), TlsError> {
        let mut contexts = loaded.clone();
        if let Some(settings) = &loaded.issuance {
            settings.apply(state, &mut contexts)?;
        }
        self.0.contexts.store(Arc::new(contexts));
        Ok(())
    }
}

/// The certificates that an agent has received from the cluster. They survive a reload.
#[derive(Clone, Default)]
pub(in crate::tls) struct IssuedState {
    identity: Option<Arc<CertifiedKey>>,
    issued_roots: Vec<TrustedRoot>,
    catalog_roots: Vec<TrustedRoot>,
}

/// The settings of an agent that uses the cluster CA, with the contents of the operator's files as
/// of the last reload.
pub(in crate::tls) struct IssuanceSettings {
    pub(in crate::tls) config: TlsConfig,
    rpc_authorities: Vec<CertificateDer<'static>>,
    rpc_identity: Option<Arc<CertifiedKey>>,
    https_authorities: Vec<CertificateDer<'static>>,
}

impl IssuanceSettings {
    pub(in crate::tls) fn load(config: &TlsConfig) -> Result<Self, TlsError> {
        let rpc_identity = files::load_configured_certificate_and_key(&config.rpc)?
            .map(|(chain, key)| CertifiedKey::from_der(chain, key, &ring_provider()))
            .transpose()
            .map_err(|error| contexts::key_mismatch_error(&config.rpc, &error))?;
        Ok(Self {
            config: config.clone(),
            rpc_authorities: files::load_ca_certificates(&config.rpc)?,
            rpc_identity: rpc_identity.map(Arc::new),
            https_authorities: files::load_ca_certificates(&config.https)?,
        })
    }

    /// Replaces the configurations in `contexts` that depend on the cluster CA.
    pub(in crate::tls) fn apply(
        &self,
        state: &IssuedState,
        contexts: &mut TlsContexts,
    ) -> Result<(), TlsError> {
        let TlsConfig { rpc, https, issuance, .. } = &self.config;
        let is_enrolled = *issuance == Issuance::Enrolled;
        let issued = state.identity.clone();
        let configured = self.rpc_identity.clone();
        let (identity, is_encrypted) = match issuance {
            Issuance::Files | Issuance::AutoEncryptServer => {
                (configured, self.config.verify_outgoing)
            }
            Issuance::AutoEncryptClient { .. } => (issued.or(configured), true),
            Issuance::Enrolled => (issued, true),
        };
        let uses_issued_roots = is_enrolled && state.catalog_roots.is_empty();
        let roots = if uses_issued_roots { &state.issued_roots } else { &state.catalog_roots };
        let operator = (!is_enrolled && !self.rpc_authorities.is_empty())
            .then(|| trust::client_verifier(self.rpc_authorities.clone(), crypto_provider(rpc)))
            .transpose()?;
        let cluster = Arc::new(ClusterVerifier::for_roots(roots, operator)?);
        if is_encrypted {
            let verifier: Arc<dyn ServerCertVerifier> = if is_enrolled {
                cluster.clone()
            } else {
                contexts::rpc_server_verifier(&self.config, self.rpc_authorities.clone())?
            };
            contexts.enrolment = Some(client_config(rpc, Arc::clone(&verifier), None)?);
            contexts.outgoing = Some(client_config(rpc, verifier, identity.clone())?);
        }
        // Without `verify_incoming`, a peer may even use plaintext, so it needs no certificate.
        contexts.cluster_verifier = contexts.verifies_incoming.then_some(cluster);
        let peers: Arc<dyn ClientCertVerifier> = match contexts.cluster_verifier.clone() {
            Some(cluster) => cluster,
            None => Arc::new(NoClientAuth),
        };
        contexts.incoming = Some(Arc::new(server_config(rpc, peers, identity)?));
        if https.cert_file.is_none() {
            let verifier: Arc<dyn ClientCertVerifier> = if https.verify_incoming {
                trust::client_verifier(self.https_authorities.clone(), crypto_provider(https))?
            } else {
                Arc::new(NoClientAuth)
            };
            let config = server_config(https, verifier, state.identity.clone())?;
            contexts.https = Some(contexts::with_http_alpn(config));
        }
        Ok(())
    }
}

/// Builds the configuration for outgoing connections. Without `identity`, they are anonymous.
pub(in crate::tls) fn client_config(
    files: &TlsFiles,
    verifier: Arc<dyn ServerCertVerifier>,
    identity: Option<Arc<CertifiedKey>>,
) -> Result<Arc<ClientConfig>, TlsError> {
    let mut config = ClientConfig::builder_with_provider(crypto_provider(files))
        .with_protocol_versions(protocol_versions(files))
        .map_err(TlsError::unusable)?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_client_cert_resolver(Arc::new(OptionalIdentity(identity)));
    config.resumption = Resumption::disabled();
    config.time_provider = Arc::new(ProcessClock);
    Ok(Arc::new(config))
}

/// Builds the configuration for incoming connections. Without `identity`, every handshake fails.
fn server_config(
    files: &TlsFiles,
    verifier: Arc<dyn ClientCertVerifier>,
    identity: Option<Arc<CertifiedKey>>,
) -> Result<ServerConfig, TlsError> {
    let mut config = ServerConfig::builder_with_provider(crypto_provider(files))
        .with_protocol_versions(protocol_versions(files))
        .map_err(TlsError::unusable)?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(Arc::new(OptionalIdentity(identity)));
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    config.time_provider = Arc::new(ProcessClock);
    Ok(config)
}

/// Verifies certificates by the clock with which they are issued, which the simulator replaces.
#[derive(Debug)]
struct ProcessClock;

impl TimeProvider for ProcessClock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(unix_time())
    }
}

pub(in crate::tls) fn unix_time() -> UnixTime {
    UnixTime::since_unix_epoch(wall_time().since(Now(0)))
}

/// Presents the agent's certificate, if it has one.
#[derive(Debug)]
struct OptionalIdentity(Option<Arc<CertifiedKey>>);

impl ResolvesServerCert for OptionalIdentity {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.0.clone()
    }
}

impl ResolvesClientCert for OptionalIdentity {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.0.clone()
    }

    fn has_certs(&self) -> bool {
        self.0.is_some()
    }
}
