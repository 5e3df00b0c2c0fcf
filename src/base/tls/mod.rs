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

mod error;

mod files;

mod contexts;

mod trust;

mod expiry;

mod names;

mod client;

mod health_checks;

mod connection;

pub mod create;

pub mod diagnose;

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use arc_swap::ArcSwap;

pub use self::client::{TrustRoots, client_config};
pub use self::connection::{AgentConnection, PeerRestriction};
pub use self::contexts::ALPN_HTTP2;
use self::contexts::TlsContexts;
pub use self::error::TlsError;
pub use self::files::{TlsIdentity, read_ca_certificates, read_certificate_and_key};
pub use self::names::{AnyCertVerifier, ServerCertNames};
use crate::model::name::Datacenter;
use crate::model::tls_config::TlsConfig;

/// The reloadable TLS state of an agent. The default encrypts nothing. Clones share the same state.
#[derive(Clone, Default)]
pub struct AgentTls(Arc<AgentTlsInner>);

#[derive(Default)]
struct AgentTlsInner {
    contexts: ArcSwap<TlsContexts>,
    /// The datacenter of each server address, which determines the name expected in its
    /// certificate.
    datacenters: ArcSwap<BTreeMap<SocketAddr, Datacenter>>,
}

impl AgentTls {
    /// Loads all certificate and key files.
    ///
    /// # Errors
    /// Returns an error that names the unreadable or invalid file.
    pub fn new(config: &TlsConfig, names: ServerCertNames) -> Result<Self, TlsError> {
        let contexts = ArcSwap::from_pointee(TlsContexts::new(config, names)?);
        Ok(Self(Arc::new(AgentTlsInner { contexts, datacenters: ArcSwap::default() })))
    }

    /// Returns whether the HTTPS port also serves DNS over HTTPS.
    #[must_use]
    pub fn https_has_dns(&self) -> bool {
        self.0.contexts.load().https_has_dns
    }

    /// Switches new connections to the certificates and settings of `newer`.
    pub fn reload_from(&self, newer: &Self) {
        self.0.contexts.store(newer.0.contexts.load_full());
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

#[cfg(test)]
mod tests;
