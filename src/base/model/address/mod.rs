//! Where something is reached: an IP address, or a host name that DNS answers with a CNAME.
//!
//! Like a tag, an address is told as it was stated, and whoever spells it anew has changed it: some compare texts,
//! or write a port behind the `]`. What counts for DNS is [`Address::ip`]. Registrations over the API may state any text,
//! or none; so does Consul, and DNS leaves it out.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::model::limits::ADDRESS_BYTES_MAX;

/// A node's or a service's address.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum Address {
    /// An IPv4 or IPv6 address: an A or AAAA record.
    Ip(IpAddr),
    /// The same in another spelling than ours: `[::1]`, `2001:DB8::1`. One pointer, since each instance of a
    /// catalog holds an address.
    NonCanonicalIp(Arc<NonCanonicalIp>),
    /// A host name: a CNAME record.
    Host(Arc<str>),
    /// What is neither, or nothing: only shown to clients.
    Text(Arc<str>),
}

/// An IP address as somebody spelled it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NonCanonicalIp {
    ip: IpAddr,
    text: Box<str>,
}

/// Why a text is no address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AddressError {
    Empty,
    /// `0.0.0.0` or `::`, which nobody can connect to.
    Unspecified,
    /// Neither an IP address nor a host name of letters, digits, hyphens, underscores and dots.
    InvalidHost(String),
    /// More than [`ADDRESS_BYTES_MAX`] bytes.
    TooLong(usize),
}

impl fmt::Display for AddressError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => out.write_str("an address must not be empty"),
            Self::Unspecified => {
                out.write_str("`0.0.0.0` and `::` are no addresses that anybody could connect to")
            }
            Self::InvalidHost(text) => {
                write!(out, "`{text}` is neither an IP address nor a host name")
            }
            Self::TooLong(bytes) => {
                write!(
                    out,
                    "an address of {bytes} bytes is too long, {ADDRESS_BYTES_MAX} are allowed"
                )
            }
        }
    }
}

impl std::error::Error for AddressError {}

impl Address {
    /// Parses an address. An IPv6 address may stand in brackets.
    ///
    /// # Errors
    /// [`AddressError`], where the text is empty, an unspecified address or no host name.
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

    /// Takes what a client of the API states as an address, whatever it is.
    ///
    /// # Errors
    /// [`AddressError::TooLong`].
    pub fn parse_lenient(text: &str) -> Result<Self, AddressError> {
        if ADDRESS_BYTES_MAX < text.len() {
            return Err(AddressError::TooLong(text.len()));
        }
        Ok(Self::from(text.to_owned()))
    }

    /// Parses an address that need not be stated: an empty text is none.
    ///
    /// # Errors
    /// As [`Address::new`].
    pub fn parse_optional(text: &str) -> Result<Option<Self>, AddressError> {
        if text.is_empty() { Ok(None) } else { Self::new(text).map(Some) }
    }

    /// The IP address, if it is one.
    #[must_use]
    pub fn ip(&self) -> Option<IpAddr> {
        match self {
            Self::Ip(ip) => Some(*ip),
            Self::NonCanonicalIp(original) => Some(original.ip),
            Self::Host(_) | Self::Text(_) => None,
        }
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

/// What to bind a socket to that sends to `peer`: any address of the same family, and any port.
#[must_use]
pub fn wildcard_bind_address(peer: SocketAddr) -> SocketAddr {
    match peer {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    }
}

#[cfg(test)]
mod tests;
