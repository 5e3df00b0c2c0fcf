//! Rejects requests that may come from a web page through DNS rebinding.
//!
//! A website can point its own name at 127.0.0.1. The browser then treats the API as that site's
//! origin, and only the `Host` header reveals the attack. It has the site's name and, because the
//! browser connects directly, the listener's port.
//!
//! A request with another port has passed through a proxy or a tunnel, and is left alone. So is
//! HTTPS, where the browser itself rejects a certificate that lacks the site's name.

use std::net::IpAddr;

use axum::http::HeaderMap;
use axum::http::header::HOST;
use lictor_state::acl::DefaultPolicy;

use crate::error::ApiError;
use crate::{Api, HttpCaller};

/// The host names that no stranger can own, besides addresses and single labels.
#[derive(Clone, Debug, Default)]
pub struct TrustedHosts {
    /// Lowercase names without a final dot. `*.example.com` matches all names below that domain.
    pub patterns: Vec<String>,
}

/// Returns whether a request must be refused, because it is addressed to a stranger's name.
pub(crate) fn is_foreign_host(api: &Api, headers: &HeaderMap, caller: &HttpCaller) -> bool {
    let name = caller
        .loopback_port
        .and_then(|port| host_name_with_port(headers.get(HOST)?.to_str().ok()?, port));
    name.is_some_and(|name| {
        name.parse::<IpAddr>().is_err()
            && api.services.tokens.default_policy() != DefaultPolicy::Deny
            && !api.services.rules.load().trusted_hosts.contains(name)
    })
}

impl TrustedHosts {
    fn contains(&self, name: &str) -> bool {
        let name = name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase();
        let matches = |pattern: &str| match pattern.strip_prefix('*') {
            Some(suffix) => name.ends_with(suffix),
            None => name == pattern,
        };
        !name.contains('.')
            || RESERVED_DOMAINS.into_iter().any(matches)
            || self.patterns.iter().any(|pattern| matches(pattern))
    }
}

/// Returns the name in a `Host` header if its port is `port`. Returns `None` for an IPv6 address.
fn host_name_with_port(host: &str, port: u16) -> Option<&str> {
    let (name, own_port) = host.rsplit_once(':').unwrap_or((host, "80"));
    (!host.starts_with('[') && own_port.parse() == Ok(port)).then_some(name)
}

/// The domains that the public DNS does not delegate.
const RESERVED_DOMAINS: [&str; 5] =
    ["*.localhost", "*.localdomain", "*.local", "*.internal", "*.home.arpa"];

pub(crate) const FOREIGN_HOST_ERROR: ApiError = ApiError::Forbidden(
    "This request arrived on loopback under an unknown host name, as in a DNS rebinding attack. \
     Use 127.0.0.1 or localhost, or add the name to `http_config.allowed_hosts`",
);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_without_a_port_means_port_80() {
        assert_eq!(host_name_with_port("pages.example", 80), Some("pages.example"));
        assert_eq!(host_name_with_port("pages.example", 8500), None);
        assert_eq!(host_name_with_port("[::1]", 80), None);
    }
}
