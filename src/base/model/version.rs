//! Defines the version strings reported to users and to Consul clients, and the oldest supported
//! release.

use std::fmt;

/// The Consul version whose API lictor implements. Clients check it: below 1.7.0, Nomad does not
/// place jobs with services and consul-esm does not start.
pub const CONSUL_VERSION: &str = "1.8.7";

/// lictor's name and version, reported in the field where Consul puts its Git commit.
pub const BUILD_REVISION: &str = concat!("lictor-", env!("CARGO_PKG_VERSION"));

/// A release of lictor. Patch releases change no protocol, so this omits their number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release {
    major: u32,
    minor: u32,
}

impl Release {
    /// The oldest release whose agents may share a cluster with this one.
    pub const OLDEST_SUPPORTED: Self = Self { major: 0, minor: 19 };

    /// Parses a gossip tag such as `1.8.7:lictor-0.19.0`.
    #[must_use]
    pub fn from_build_tag(tag: &str) -> Option<Self> {
        let (_, version) = tag.split_once("lictor-")?;
        let mut numbers = version.split('.').map(str::parse);
        Some(Self { major: numbers.next()?.ok()?, minor: numbers.next()?.ok()? })
    }
}

impl fmt::Display for Release {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}.{}", self.major, self.minor)
    }
}
