//! Normalizes the URL of a check so that a standard URL parser accepts it.
//!
//! Clients often build URLs by concatenation, which produces hosts such as `[10.0.0.1]`,
//! `fe80::1%eth0` or an empty string.

use std::borrow::Cow;
use std::net::Ipv6Addr;

use data_encoding::HEXLOWER;

use crate::probe::resolver::DEFAULT_HOST;

/// A check URL with its host rewritten into standard form.
pub(super) struct NormalizedUrl<'a> {
    pub(super) url: Cow<'a, str>,
    /// The value for the `Host` header if the check targets an IPv6 address with a zone
    /// (`fe80::1%eth0`). URLs cannot contain a zone, so `url` then has a placeholder hostname.
    pub(super) host_header: Option<String>,
}

impl<'a> NormalizedUrl<'a> {
    pub(super) fn new(url: &'a str) -> Self {
        let unchanged = Self { url: Cow::Borrowed(url), host_header: None };
        let Some((scheme, rest)) = url.split_once("://") else { return unchanged };
        let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        let (user, host_port) = authority.split_at(authority.rfind('@').map_or(0, |at| at + 1));
        let (host, port) = split_authority(host_port);
        let (host, host_header) = match host.split_once('%') {
            Some((ip, zone)) => {
                // RFC 6874 percent-encodes the zone separator `%` as `%25`.
                let zone = zone.strip_prefix("25").filter(|zone| !zone.is_empty()).unwrap_or(zone);
                (encode_zoned_host(ip, zone), Some(format!("[{ip}]{port}")))
            }
            None if host.is_empty() => (DEFAULT_HOST.to_owned(), None),
            None if host.parse::<Ipv6Addr>().is_ok() => (format!("[{host}]"), None),
            None => (host.to_owned(), None),
        };
        if host_port == format!("{host}{port}") {
            return unchanged;
        }
        Self { url: Cow::Owned(format!("{scheme}://{user}{host}{port}{path}")), host_header }
    }
}

/// Splits `host:port` into the host without brackets and the port with its colon. For an IPv6
/// address without brackets, the last group counts as the port if the rest is still a valid
/// address: `::1:8080` gives `::1` and `:8080`.
fn split_authority(host_port: &str) -> (&str, &str) {
    if let Some((host, port)) = host_port.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        return (host, port);
    }
    let (host, port) = host_port.split_at(host_port.rfind(':').unwrap_or(host_port.len()));
    let ip = host.split('%').next().unwrap_or_default();
    let is_bare_ipv6 = host.contains(':') && ip.parse::<Ipv6Addr>().is_err();
    if is_bare_ipv6 { (host_port, "") } else { (host, port) }
}

/// Encodes a link-local IPv6 address and its zone as a placeholder hostname, because WHATWG URLs do
/// not support zones. [`decode_zoned_host`] is the inverse.
fn encode_zoned_host(ip: &str, zone: &str) -> String {
    format!("{}.{}{ZONED_HOST_SUFFIX}", ip.replace(':', "-"), HEXLOWER.encode(zone.as_bytes()))
}

/// Decodes a placeholder from `encode_zoned_host` into `ip%zone`. Other names are returned
/// unchanged.
pub(super) fn decode_zoned_host(name: &str) -> Cow<'_, str> {
    let decode = || {
        let (ip, zone) = name.strip_suffix(ZONED_HOST_SUFFIX)?.split_once('.')?;
        let zone = HEXLOWER.decode(zone.as_bytes()).ok()?;
        Some(format!("{}%{}", ip.replace('-', ":"), String::from_utf8(zone).ok()?))
    };
    decode().map_or(Cow::Borrowed(name), Cow::Owned)
}

/// Suffix of the placeholder hostnames that encode an IPv6 address with a zone. RFC 6761 §6.4
/// reserves `.invalid`, so no real host has such a name.
const ZONED_HOST_SUFFIX: &str = ".zone.invalid";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_normalized() {
        for (input, expected) in [
            ("http://:80/?to=http://:81", "http://localhost:80/?to=http://:81"),
            ("http://a/?to=http://:81", "http://a/?to=http://:81"),
            ("http://[10.0.0.1]:80/health", "http://10.0.0.1:80/health"),
            ("http://[web.example]:80", "http://web.example:80"),
            ("http://me:secret@[10.0.0.1]/", "http://me:secret@10.0.0.1/"),
            ("http://::1:80/", "http://[::1]:80/"),
            ("https://2001:db8::1?x", "https://[2001:db8::1]?x"),
            ("http://2001:db8:0:0:0:0:0:1/", "http://[2001:db8:0:0:0:0:0:1]/"),
            ("http://[::1]:80/", "http://[::1]:80/"),
            ("web.example:80", "web.example:80"),
        ] {
            let target = NormalizedUrl::new(input);
            assert_eq!((&*target.url, target.host_header), (expected, None), "{input}");
        }
    }

    #[test]
    fn link_local_address_keeps_zone() {
        for input in [
            "http://[fe80::1%25eth0.5]:80/",
            "http://[fe80::1%eth0.5]:80/",
            "http://fe80::1%eth0.5:80/",
        ] {
            let target = NormalizedUrl::new(input);
            let name = target.url.strip_prefix("http://").and_then(|url| url.strip_suffix(":80/"));
            assert_eq!(decode_zoned_host(name.unwrap()), "fe80::1%eth0.5", "{input}");
            assert_eq!(target.host_header.as_deref(), Some("[fe80::1]:80"), "{input}");
        }
        assert_eq!(decode_zoned_host("web.example"), "web.example");
    }
}
