//! Loads certificates and uses them to encrypt and authenticate connections.
//!
//! `files.rs` reads the certificates and keys named in a `TlsConfig`, `contexts.rs` builds rustls
//! configurations from them, and `connection.rs` opens connections with those.
//!
//! Invariants:
//! - A failed reload changes nothing. A successful reload applies to new connections and closes no
//!   existing ones.
//! - An agent that is configured to verify its peers never falls back to plaintext.
//!
//! [`create`] generates certificates, and [`diagnose`] finds problems with existing ones.
//! [`authority`] implements the cluster CA, and `issued.rs` applies its certificates.

mod error;

mod provider;

mod files;

mod contexts;

mod trust;

mod signatures;

mod cluster_trust;

mod issued;

mod expiry;

mod clock_skew;

mod names;

mod client;

mod health_checks;

mod connection;

pub mod create;

pub mod authority;

pub mod diagnose;

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fmt;
use std::io;
use std::mem::discriminant;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use rustls::CertificateError;
use tokio::sync::watch;

pub use self::client::{TrustRoots, client_config};
use self::clock_skew::ClockWarnings;
pub use self::connection::{AgentConnection, EncryptedStream, PeerRestriction, ServerTrust};
use self::contexts::TlsContexts;
pub use self::contexts::{ALPN_HTTP2, HttpProtocol};
pub use self::error::TlsError;
pub use self::files::{TlsIdentity, read_ca_certificates, read_certificate_and_key};
use self::issued::IssuedState;
pub use self::names::{AnyCertVerifier, ServerCertNames};
pub use self::provider::ring_provider;
use crate::model::cluster::enrolment::Digest;
use crate::model::config::tls::TlsConfig;
use crate::model::name::Datacenter;

/// The reloadable TLS state of an agent. The default encrypts nothing. Clones share the same state.
#[derive(Clone, Default)]
pub struct AgentTls(Arc<AgentTlsInner>);

#[derive(Default)]
struct AgentTlsInner {
    contexts: ArcSwap<TlsContexts>,
    /// The datacenter of each server address, which determines the name expected in its
    /// certificate.
    datacenters: ArcSwap<BTreeMap<SocketAddr, Datacenter>>,
    issued: Mutex<IssuedState>,
    clock_warnings: ClockWarnings,
    /// Set when a server presents a certificate from an unknown CA.
    has_met_unknown_issuer: AtomicBool,
    /// Also notifies its receivers when the trusted roots change.
    revoked_keys: watch::Sender<BTreeSet<Digest>>,
}

impl AgentTls {
    /// Loads all certificate and key files.
    ///
    /// # Errors
    /// Returns an error that names the unreadable or invalid file.
    pub fn new(config: &TlsConfig, names: ServerCertNames) -> Result<Self, TlsError> {
        let contexts = ArcSwap::from_pointee(TlsContexts::new(config, names)?);
        Ok(Self(Arc::new(AgentTlsInner { contexts, ..AgentTlsInner::default() })))
    }

    /// Returns whether the HTTPS port also serves DNS over HTTPS.
    #[must_use]
    pub fn https_has_dns(&self) -> bool {
        self.0.contexts.load().https_has_dns
    }

    /// Switches new connections to the certificates and settings of `newer`. The certificate, roots
    /// and revocations from the cluster CA stay. A change of the kind of issuance needs a restart,
    /// so that a reload cannot switch an enrolled agent to plaintext.
    pub fn reload_from(&self, newer: &Self) {
        let state = self.0.issued.lock();
        let current = self.0.contexts.load_full();
        let newer = newer.0.contexts.load_full();
        if current.issuance().map(discriminant) != newer.issuance().map(discriminant) {
            tracing::warn!(
                "the TLS settings were not reloaded: a change of enrolment or `auto_encrypt` needs a restart"
            );
        } else if let Err(error) = self.publish_contexts(&newer, &state) {
            tracing::error!(%error, "the TLS settings were not reloaded");
        }
    }

    /// Records the datacenter of each server. Unlisted servers are assumed to be in the local
    /// datacenter.
    pub fn set_server_datacenters(&self, datacenters: BTreeMap<SocketAddr, Datacenter>) {
        if **self.0.datacenters.load() != datacenters {
            self.0.datacenters.store(Arc::new(datacenters));
        }
    }
}

impl fmt::Debug for AgentTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AgentTls").finish_non_exhaustive()
    }
}

/// Returns whether `error` comes from rustls, such as a failed negotiation or a rejected
/// certificate.
#[must_use]
pub fn is_tls_error(error: &io::Error) -> bool {
    error.get_ref().is_some_and(<dyn Error + Send + Sync>::is::<rustls::Error>)
}

/// Returns whether a handshake failed because the peer has no certificate chain to a trusted CA.
#[must_use]
pub fn is_unknown_issuer(error: &io::Error) -> bool {
    matches!(
        error.get_ref().and_then(<dyn Error + Send + Sync>::downcast_ref::<rustls::Error>),
        Some(rustls::Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature
        ))
    )
}

#[cfg(test)]
mod tests;
