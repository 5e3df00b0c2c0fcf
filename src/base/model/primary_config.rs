//! Who may transfer and update which zones: `dns_keys`, `dns_secondaries` and `dns_zones`. Names are spelled as in a zone
//! file, in lower case and with the last dot.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;

use ring::hmac;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PrimaryConfig {
    pub keys: BTreeMap<String, TsigKeyConfig>,
    /// Secondaries that cannot sign, with the zones that they may transfer.
    pub secondaries: BTreeMap<SocketAddr, BTreeSet<String>>,
    /// The zones that take updates.
    pub zones: BTreeSet<String>,
}

/// A key for TSIG (RFC 8945), and what it may do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TsigKeyConfig {
    /// One of [`TSIG_ALGORITHMS`].
    pub algorithm: (&'static str, hmac::Algorithm),
    pub secret: TsigSecret,
    pub transfer: BTreeSet<String>,
    /// Secondaries that hear when one of those zones changes.
    pub notify: Vec<SocketAddr>,
    /// The zones that it may update, each with what it may change there.
    pub update: BTreeMap<String, UpdatePermission>,
}

/// `Debug` hides it.
#[derive(Clone, PartialEq, Eq)]
pub struct TsigSecret(pub Vec<u8>);

/// What a key may change in a zone; a list that is not stated allows everything.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpdatePermission {
    /// Name patterns in lower case; `names::dns::primary` matches them.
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

/// SHA-1 is lego's default. MD5 must not be used (RFC 8945 §6).
pub static TSIG_ALGORITHMS: [(&str, hmac::Algorithm); 4] = [
    ("hmac-sha1", hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY),
    ("hmac-sha256", hmac::HMAC_SHA256),
    ("hmac-sha384", hmac::HMAC_SHA384),
    ("hmac-sha512", hmac::HMAC_SHA512),
];
