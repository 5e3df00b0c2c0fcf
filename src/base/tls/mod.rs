//! Files with certificates → connections that are encrypted, and whose other end is known.
//!
//! ```text
//!   TlsConfig ─ files.rs ─► certificates, keys ─ contexts.rs ─► what the next connection is opened with ─► connection.rs
//! ```
//! Invariants
//! - A reload that fails changes nothing, and one that succeeds counts for the next connection; none is ended by it.
//! - An agent that is told to verify the other end never falls back to a connection in clear text.
//!
//! [`create`] makes certificates for people who have none, and [`diagnose`] says what is wrong with those that they have.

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
pub use self::files::{TlsIdentity, read_ca_certificates, read_identity};
pub use self::names::{AnyCertVerifier, ServerCertNames};
use crate::model::name::Datacenter;
use crate::model::tls_config::TlsConfig;

/// What connections of an agent are opened with; by default, they are not encrypted. Clones are the same one.
#[derive(Clone, Default)]
pub struct AgentTls(Arc<AgentTlsInner>);

#[derive(Default)]
struct AgentTlsInner {
    contexts: ArcSwap<TlsContexts>,
    /// Where the servers of all datacenters are: the names in their certificates differ.
    datacenters: ArcSwap<BTreeMap<SocketAddr, Datacenter>>,
}

impl AgentTls {
    /// Reads all files.
    ///
    /// # Errors
    /// [`TlsError`], which names the file.
    pub fn new(config: &TlsConfig, names: ServerCertNames) -> Result<Self, TlsError> {
        let contexts = ArcSwap::from_pointee(TlsContexts::new(config, names)?);
        Ok(Self(Arc::new(AgentTlsInner { contexts, datacenters: ArcSwap::default() })))
    }

    /// Whether HTTPS carries DNS too.
    #[must_use]
    pub fn https_has_dns(&self) -> bool {
        self.0.contexts.load().https_has_dns
    }

    /// Opens the next connections as another one does, which read the files later.
    pub fn reload_from(&self, newer: &Self) {
        self.0.contexts.store(newer.0.contexts.load_full());
    }

    /// Says in which datacenters servers are, if they are not all in the agent's own.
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

/// Whether a connection broke because its two ends found no way, or one did not trust the other.
#[must_use]
pub fn is_tls_error(error: &io::Error) -> bool {
    error.get_ref().is_some_and(<dyn Error + Send + Sync>::is::<rustls::Error>)
}

#[cfg(test)]
mod tests;
