//! Encodes and parses the text of a join token, which `lictor invite` prints.
//!
//! The text is `lictor1_` followed by these fields in unpadded base32 (RFC 4648 §6):
//!
//! | bytes | field |
//! |---|---|
//! | 1 | role: 0 for a client agent, 1 for a server; 2 and 3 if a node name follows |
//! | 1 + length, optional | length and UTF-8 bytes of the node name |
//! | 16 | secret |
//! | 32 | hash of the CA certificate |
//! | 7 or 19, for each server | IP version (4 or 6), address, big-endian port |
//! | 4 | checksum: the start of the SHA-256 of the preceding bytes |
//!
//! The checksum detects a token that was copied incorrectly; it does not authenticate anything.
//! Parsing ignores letter case, white space and a byte order mark.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use data_encoding::BASE32_NOPAD;
use serde::{Deserialize, Serialize};

use crate::model::cluster::enrolment::Digest;
use crate::model::name::NodeName;

/// The content of a join token: everything that a new agent needs to find, verify and enrol with a
/// server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Invitation {
    pub secret: JoinSecret,
    /// The hash of the CA certificate's DER encoding.
    pub ca_hash: Digest,
    /// Whether the token is for a server. This allows an early error message; the servers enforce
    /// the role that they have stored.
    pub is_server: bool,
    /// The RPC addresses of one to [`INVITATION_SERVERS_MAX`] servers.
    pub servers: Vec<SocketAddr>,
    /// The name that the agent takes, if the token replaces a machine.
    pub node: Option<NodeName>,
}

/// The random secret of a join token. Servers store only its hash. `Debug` redacts it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinSecret(pub [u8; 16]);

/// The reason why a string is not a join token. No message quotes the string.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvitationError {
    #[error("the join token is empty; `lictor invite` prints one")]
    Empty,
    #[error("a join token starts with `lictor1_`; `lictor invite` prints one")]
    Prefix,
    #[error("the join token is incomplete or mistyped; copy it again")]
    Corrupt,
}

impl Invitation {
    /// Returns the token's text, which contains the secret. Servers beyond
    /// [`INVITATION_SERVERS_MAX`] are omitted.
    #[must_use]
    pub fn encode(&self) -> String {
        let mut bytes = vec![u8::from(self.is_server) + 2 * u8::from(self.node.is_some())];
        if let Some(name) = self.node.as_ref().map(NodeName::as_str) {
            // `NAME_BYTES_MAX` fits in one byte.
            bytes.push(u8::try_from(name.len()).unwrap_or(u8::MAX));
            bytes.extend(name.bytes());
        }
        bytes.extend(self.secret.0);
        bytes.extend(self.ca_hash.0);
        for server in self.servers.iter().take(INVITATION_SERVERS_MAX) {
            match server.ip() {
                IpAddr::V4(ip) => bytes.extend([4].into_iter().chain(ip.octets())),
                IpAddr::V6(ip) => bytes.extend([6].into_iter().chain(ip.octets())),
            }
            bytes.extend(server.port().to_be_bytes());
        }
        encode_with_checksum(bytes)
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (mut rest, stored_checksum) = bytes.split_last_chunk::<4>()?;
        if checksum(rest) != *stored_checksum {
            return None;
        }
        let (is_server, node) = match take_bytes::<1>(&mut rest)? {
            [role @ (0 | 1)] => (role == 1, None),
            [role @ (2 | 3)] => (role == 3, Some(take_name(&mut rest)?)),
            _ => return None,
        };
        let secret = JoinSecret(take_bytes(&mut rest)?);
        let ca_hash = Digest(take_bytes(&mut rest)?);
        let mut servers = Vec::new();
        while servers.len() < INVITATION_SERVERS_MAX {
            servers.push(take_address(&mut rest)?);
            if rest.is_empty() {
                return Some(Self { secret, ca_hash, is_server, servers, node });
            }
        }
        None
    }
}

impl FromStr for Invitation {
    type Err = InvitationError;

    fn from_str(text: &str) -> Result<Self, InvitationError> {
        let mut text = text.to_ascii_lowercase();
        text.retain(|character| !character.is_whitespace() && character != BYTE_ORDER_MARK);
        if text.is_empty() {
            return Err(InvitationError::Empty);
        }
        let encoded = text.strip_prefix(PREFIX).ok_or(InvitationError::Prefix)?;
        let bytes = BASE32_NOPAD.decode(encoded.to_ascii_uppercase().as_bytes()).ok();
        bytes.as_deref().and_then(Self::decode).ok_or(InvitationError::Corrupt)
    }
}

impl JoinSecret {
    #[must_use]
    pub fn hash(&self) -> Digest {
        Digest::of(&self.0)
    }
}

impl fmt::Debug for JoinSecret {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("JoinSecret(hidden)")
    }
}

fn encode_with_checksum(mut bytes: Vec<u8>) -> String {
    let sum = checksum(&bytes);
    bytes.extend(sum);
    format!("{PREFIX}{}", BASE32_NOPAD.encode(&bytes).to_ascii_lowercase())
}

fn checksum(bytes: &[u8]) -> [u8; 4] {
    let [first, second, third, fourth, ..] = Digest::of(bytes).0;
    [first, second, third, fourth]
}

fn take_name(rest: &mut &[u8]) -> Option<NodeName> {
    let [length] = take_bytes(rest)?;
    let name = rest.split_off(..usize::from(length))?;
    NodeName::new(str::from_utf8(name).ok()?).ok()
}

fn take_address(rest: &mut &[u8]) -> Option<SocketAddr> {
    let ip = match take_bytes::<1>(rest)? {
        [4] => IpAddr::from(take_bytes::<4>(rest)?),
        [6] => IpAddr::from(take_bytes::<16>(rest)?),
        _ => return None,
    };
    Some(SocketAddr::new(ip, u16::from_be_bytes(take_bytes(rest)?)))
}

/// Removes and returns the first `N` bytes of `rest`.
fn take_bytes<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    let (head, tail) = rest.split_first_chunk::<N>()?;
    *rest = tail;
    Some(*head)
}

/// Maximum number of server addresses in a join token.
pub const INVITATION_SERVERS_MAX: usize = 5;

/// The number of hexadecimal digits of the secret's hash that form a join token's public ID.
pub const JOIN_TOKEN_ID_DIGITS: usize = 12;

/// Identifies the format and its version, also for secret scanners.
const PREFIX: &str = "lictor1_";

const BYTE_ORDER_MARK: char = '\u{feff}';

#[cfg(test)]
mod tests;
