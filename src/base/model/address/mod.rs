//! Defines the address of a node or service: an IP address, or a host name that DNS returns as a
//! CNAME.
//!
//! An address preserves the exact string that was registered, because some clients compare
//! addresses as strings or append a port to `[::1]`. So `::1` and `[::1]` are different addresses
//! to the catalog, while DNS uses the parsed form, `Address::dns_ip`. As in Consul, the API accepts any
//! string, even an empty one; DNS omits an address that is neither an IP address nor a host name.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::model::limits::ADDRESS_BYTES_MAX;

/// The address of a node or service.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum Address {
    /// An IPv4 or IPv6 address, served as an A or AAAA record.
    Ip(IpAddr),
    /// An IP address in non-canonical notation, such as `[::1]` or `2001:DB8::1`. Stored behind a
    /// pointer to keep the enum small, since every catalog instance has an address.
    NonCanonicalIp(Arc<NonCanonicalIp>),
    /// A host name, served as a CNAME record.
    Host(Arc<str>),
    /// Any other string, possibly empty. Returned by the API but not used in DNS.
    Text(Arc<str>),
}

/// An IP address together with its original notation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NonCanonicalIp {
    ip: IpAddr,
    text: Box<str>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AddressError {
    Empty,
    /// The address is `0.0.0.0` or `::`, which clients cannot connect to.
    Unspecified,
    /// The string is neither an IP address nor a host name of letters, digits, hyphens, underscores
    /// and dots.
    InvalidHost(String),
    /// The string is longer than [`ADDRESS_BYTES_MAX`] bytes.
    TooLong(usize),
}

impl fmt::Display for AddressError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => out.write_str("an address must not be empty"),
            Self::Unspecified => {
                out.write_str("`0.0.0.0` and `::` are not addresses that clients can connect to")
            }
            Self::InvalidHost(text) => {
                write!(out, "`{text}` is neither an IP address nor a host name")
            }
            Self::TooLong(bytes) => {
                write!(
                    out,
                    "an address of {bytes} bytes is too long, the limit is {ADDRESS_BYTES_MAX}"
                )
            }
        }
    }
}

impl std::error::Error for AddressError {}

impl Address {
    /// Parses an IP address or host name. An IPv6 address may be enclosed in brackets.
    ///
    /// # Errors
    /// Returns an error if `text` is empty, an unspecified address or an invalid host name.
    pub fn new(text: &str) -> Result<Self, AddressError> {
        if text.is_empty() {
            return Err(AddressError::Empty);
        }
        let bare = text.strip_prefix('[').and_then(|t| t.strip_suffix(']')).unwrap_or(text);
        if let Ok(ip) = bare.parse::<IpAddr>() {
            return match ip {
                ip if ip.is_unspecified() => Err(AddressError::Unspecified),
                ip if ip.to_string() == text => Ok(Self::Ip(ip)),
                ip => {
                    Ok(Self::NonCanonicalIp(Arc::new(NonCanonicalIp { ip, text: Box::from(text) })))
                }
            };
        }
        let is_host = text.len() <= 253
            && text.trim_end_matches('.').split('.').all(|label| {
                !label.is_empty() && label.len() <= 63 && label.bytes().all(is_host_byte)
            });
        if is_host {
            Ok(Self::Host(Arc::from(text)))
        } else {
            Err(AddressError::InvalidHost(text.to_owned()))
        }
    }

    /// Returns whether DNS can serve the address. A host name whose last label is a number is a
    /// mistyped IPv4 address (RFC 1123 §2.1).
    #[must_use]
    pub fn is_usable(&self) -> bool {
        match self {
            Self::Ip(_) | Self::NonCanonicalIp(_) => true,
            Self::Host(host) => {
                let last_label = host.trim_end_matches('.').rsplit('.').next().unwrap_or_default();
                !last_label.bytes().all(|byte| byte.is_ascii_digit())
            }
            Self::Text(_) => false,
        }
    }

    /// Returns a warning if the address of a service is probably a mistake.
    #[must_use]
    pub fn dns_warning(&self) -> Option<String> {
        let text = self.to_string();
        if text.eq_ignore_ascii_case("localhost") || text == "lo" {
            return Some(format!(
                "DNS returns `{text}` as a CNAME, which many resolvers do not follow; omit the \
                 address, or write `127.0.0.1`"
            ));
        }
        if resembles_interface_name(&text) {
            return Some(format!(
                "DNS returns `{text}` as a host name; for the address of a network interface, write \
                 `\"{{{{ GetInterfaceIP \\\"{text}\\\" }}}}\"` in the agent's file"
            ));
        }
        (!text.is_empty() && !self.is_usable())
            .then(|| format!("{}, so DNS omits the instance", AddressError::InvalidHost(text)))
    }

    /// Parses an address from an API client, accepting any string.
    ///
    /// # Errors
    /// Returns [`AddressError::TooLong`] if `text` exceeds `ADDRESS_BYTES_MAX`.
    pub fn parse_lenient(text: &str) -> Result<Self, AddressError> {
        if ADDRESS_BYTES_MAX < text.len() {
            return Err(AddressError::TooLong(text.len()));
        }
        Ok(Self::from(text.to_owned()))
    }

    /// Parses an optional address. An empty string yields `None`.
    ///
    /// # Errors
    /// Returns an error if [`Address::new`] rejects a non-empty string.
    pub fn parse_optional(text: &str) -> Result<Option<Self>, AddressError> {
        if text.is_empty() { Ok(None) } else { Self::new(text).map(Some) }
    }

    #[must_use]
    pub fn ip(&self) -> Option<IpAddr> {
        match self {
            Self::Ip(ip) => Some(*ip),
            Self::NonCanonicalIp(original) => Some(original.ip),
            Self::Host(_) | Self::Text(_) => None,
        }
    }

    /// Returns the IP address that DNS serves. A program on a dual-stack socket reports an IPv4
    /// address as `::ffff:10.0.0.5`, which must not appear on the wire (RFC 5156 §2.2).
    #[must_use]
    pub fn dns_ip(&self) -> Option<IpAddr> {
        self.ip().map(|ip| ip.to_canonical())
    }
}

/// Returns whether `text` is more likely a network interface than a host. Other names without a dot
/// are common, because Docker resolves those of containers.
fn resembles_interface_name(text: &str) -> bool {
    let first_digit = text.find(|it: char| it.is_ascii_digit()).unwrap_or(text.len());
    match text.split_at(first_digit) {
        ("eth" | "eno" | "ens" | "enp" | "wlan" | "wlp" | "bond" | "wg", rest) => {
            !rest.is_empty() && !rest.contains('.')
        }
        // Hosts may have these prefixes too, but are usually numbered from 1.
        ("br" | "virbr" | "vmbr" | "docker" | "podman" | "tailscale" | "tun" | "en", "0") => true,
        _ => false,
    }
}

fn is_host_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_'
}

impl From<String> for Address {
    fn from(text: String) -> Self {
        Self::new(&text).unwrap_or_else(|_| Self::Text(Arc::from(text)))
    }
}

impl From<Address> for String {
    fn from(address: Address) -> Self {
        address.to_string()
    }
}

impl fmt::Display for Address {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ip(ip) => ip.fmt(out),
            Self::NonCanonicalIp(original) => out.write_str(&original.text),
            Self::Host(text) | Self::Text(text) => out.write_str(text),
        }
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{self}")
    }
}

/// Returns the local address to bind for sending to `peer`: the wildcard address of the same
/// family, with port 0.
#[must_use]
pub fn wildcard_bind_address(peer: SocketAddr) -> SocketAddr {
    match peer {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    }
}

#[cfg(test)]
mod tests;
