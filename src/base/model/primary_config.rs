//! Who may transfer and update which zones: `dns_keys`, `dns_secondaries` and `dns_zones`. Names are spelled as in a zone
//! file, in lower case and with the last dot.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;

use ring::hmac;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PrimaryConfig {
    pub keys: BTreeMap<String, DnsKey>,
    /// Secondaries that cannot sign, with the zones that they may transfer.
    pub secondaries: BTreeMap<SocketAddr, BTreeSet<String>>,
    /// The zones that take updates.
    pub zones: BTreeSet<String>,
}

/// A key for TSIG (RFC 8945), and what it may do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsKey {
    /// One of [`TSIG_ALGORITHMS`].
    pub algorithm: (&'static str, hmac::Algorithm),
    pub secret: DnsSecret,
    pub transfer: BTreeSet<String>,
    /// Secondaries that hear when one of those zones changes.
    pub notify: Vec<SocketAddr>,
    /// The zones that it may update, each with what it may change there.
    pub update: BTreeMap<String, UpdateRight>,
}

/// `Debug` hides it.
#[derive(Clone, PartialEq, Eq)]
pub struct DnsSecret(pub Vec<u8>);

/// What a key may change in a zone; a list that is not stated allows everything.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpdateRight {
    /// Patterns of names, in full or relative to the zone; `*` stands for any text, `@` for the apex.
    pub names: Option<Vec<String>>,
    pub types: Option<Vec<u16>>,
}

impl PrimaryConfig {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.secondaries.is_empty() && self.zones.is_empty()
    }
}

impl UpdateRight {
    /// Whether a name of the zone may be changed.
    #[must_use]
    pub fn covers(&self, zone: &str, name: &str) -> bool {
        let is_meant = |pattern: &String| match format!("{}.", pattern.trim_end_matches('.'))
            .as_str()
        {
            "@." => name == zone,
            full => {
                fits(full, name) || !pattern.ends_with('.') && fits(&format!("{full}{zone}"), name)
            }
        };
        self.names.as_ref().is_none_or(|names| names.iter().any(is_meant))
    }
}

fn fits(pattern: &str, text: &str) -> bool {
    let Some((before, last)) = pattern.rsplit_once('*') else { return pattern == text };
    let mut parts = before.split('*');
    let middle = text.strip_suffix(last).and_then(|text| text.strip_prefix(parts.next()?));
    middle
        .and_then(|middle| parts.try_fold(middle, |rest, part| Some(rest.split_once(part)?.1)))
        .is_some()
}

impl fmt::Debug for DnsSecret {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_are_full_or_relative() {
        for (pattern, covered, other) in [
            ("_acme-challenge.*", "_acme-challenge.z.", "x._acme-challenge.z."),
            ("_acme-challenge.*", "_acme-challenge.a.b.z.", "_acme-challenges.z."),
            ("@", "z.", "a.z."),
            ("www", "www.z.", "www.a.z."),
            ("*.dyn.z.", "a.b.dyn.z.", "dyn.z."),
            ("a-*-b.*", "a-1-b.z.", "a-b.z."),
        ] {
            let right = UpdateRight { names: Some(vec![pattern.to_owned()]), types: None };
            assert!(right.covers("z.", covered) && !right.covers("z.", other), "{pattern}");
        }
    }
}
