//! Defines the permissions for zone transfers and dynamic updates: `dns_keys`, `dns_secondaries`
//! and `dns_zones`.
//!
//! Names use zone file syntax, in lowercase and with a trailing dot.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;

use ring::hmac;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PrimaryConfig {
    pub keys: BTreeMap<String, TsigKeyConfig>,
    /// Secondaries without a TSIG key, and the zones that each may transfer.
    pub secondaries: BTreeMap<SocketAddr, BTreeSet<String>>,
    /// The zones that accept dynamic updates.
    pub zones: BTreeSet<String>,
}

/// A TSIG key (RFC 8945) and its permissions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TsigKeyConfig {
    /// One of [`TSIG_ALGORITHMS`].
    pub algorithm: (&'static str, hmac::Algorithm),
    pub secret: TsigSecret,
    pub transfer: BTreeSet<String>,
    /// Secondaries to notify when a zone in `transfer` changes.
    pub notify: Vec<SocketAddr>,
    /// The zones that the key may update, and the changes allowed in each.
    pub update: BTreeMap<String, UpdatePermission>,
}

/// The secret of a TSIG key. `Debug` redacts it.
#[derive(Clone, PartialEq, Eq)]
pub struct TsigSecret(pub Vec<u8>);

/// The names and record types that a key may change in a zone. `None` allows all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpdatePermission {
    /// Lowercase patterns for the record names that the key may update, or `None` for all names.
    /// The syntax is defined in `src/dns/responder/primary/pattern.rs`.
    pub names: Option<Vec<String>>,
    pub types: Option<Vec<u16>>,
}

impl PrimaryConfig {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.secondaries.is_empty() && self.zones.is_empty()
    }
}

impl fmt::Debug for TsigSecret {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("hidden")
    }
}

/// The supported TSIG algorithms. SHA-1 is included because the ACME client lego uses it by
/// default. MD5 must not be used (RFC 8945 §6).
pub static TSIG_ALGORITHMS: [(&str, hmac::Algorithm); 4] = [
    ("hmac-sha1", hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY),
    ("hmac-sha256", hmac::HMAC_SHA256),
    ("hmac-sha384", hmac::HMAC_SHA384),
    ("hmac-sha512", hmac::HMAC_SHA512),
];
