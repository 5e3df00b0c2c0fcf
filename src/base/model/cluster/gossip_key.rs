//! Defines gossip encryption keys and the keyring operations on a gossip pool.

use std::fmt;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde::{Deserialize, Serialize};

use crate::model::name::NodeName;
use crate::util::base64::decode_base64;

/// An encryption key shared by all agents of a gossip pool. `Debug` redacts it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct GossipKey(Vec<u8>);

/// An operation that every agent of a gossip pool performs on its keyring.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyringOperation {
    /// Reports the installed keys.
    List,
    /// Adds a key for decrypting messages.
    Install(GossipKey),
    /// Makes a key the primary key, which encrypts outgoing messages.
    Use(GossipKey),
    Remove(GossipKey),
}

/// An agent's keys after a keyring operation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyringReport {
    pub keys: Vec<GossipKey>,
    /// The error message, if the operation failed.
    pub refusal: Option<String>,
}

/// One member's response to a keyring operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberKeyringReport {
    pub node: NodeName,
    pub report: KeyringReport,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GossipKeyError {
    #[error("a gossip key must be in base64, as printed by `lictor keygen`")]
    Base64,
    /// The decoded key has an invalid length, given in bytes.
    #[error("a gossip key must have 16 or 32 bytes, not {0}; `lictor keygen` generates one")]
    Length(usize),
}

impl GossipKey {
    /// Parses a base64-encoded key.
    ///
    /// # Errors
    /// Returns an error if `text` is not valid base64 or the key has the wrong length.
    pub fn new(text: &str) -> Result<Self, GossipKeyError> {
        let bytes = decode_base64(text.trim()).map_err(|_| GossipKeyError::Base64)?;
        Self::from_bytes(&bytes)
    }

    /// Creates a key from raw bytes.
    ///
    /// # Errors
    /// Returns [`GossipKeyError::Length`] unless there are 16 or 32 bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, GossipKeyError> {
        match bytes.len() {
            16 | 32 => Ok(Self(bytes.to_vec())),
            length => Err(GossipKeyError::Length(length)),
        }
    }

    /// Returns the raw key, which is 16 or 32 bytes long.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl TryFrom<String> for GossipKey {
    type Error = GossipKeyError;

    fn try_from(text: String) -> Result<Self, GossipKeyError> {
        Self::new(&text)
    }
}

impl From<GossipKey> for String {
    fn from(key: GossipKey) -> Self {
        key.to_string()
    }
}

/// Formats the key in base64. Unlike `Debug`, this reveals the secret.
impl fmt::Display for GossipKey {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&BASE64_STANDARD.encode(&self.0))
    }
}

impl fmt::Debug for GossipKey {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("GossipKey(hidden)")
    }
}
