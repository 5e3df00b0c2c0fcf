//! How a DNS message travels.

use serde::{Deserialize, Serialize};

/// How a query came.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DnsTransport {
    /// One datagram, and one back.
    Udp,
    /// A stream: answers may be as long as DNS allows.
    Tcp,
    /// A stream in TLS (RFC 7858).
    Tls,
    /// One request of HTTPS, and one message back (RFC 8484).
    Https,
    /// A stream of QUIC for each query (RFC 9250).
    Quic,
}

impl DnsTransport {
    /// The transport in clear text that a word names.
    #[must_use]
    pub fn parse_plaintext(name: &str) -> Option<Self> {
        match name {
            "udp" => Some(Self::Udp),
            "tcp" => Some(Self::Tcp),
            _ => None,
        }
    }

    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Udp => "udp",
            Self::Tcp => "tcp",
            Self::Tls => "tls",
            Self::Https => "https",
            Self::Quic => "quic",
        }
    }
}
