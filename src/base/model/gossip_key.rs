//! Text → a key for gossip, and what is to be done with the keys of a pool.

use std::fmt;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde::{Deserialize, Serialize};

use crate::model::name::NodeName;

/// A key that all agents of a pool share. `Debug` hides it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct GossipKey(Vec<u8>);

/// What each agent of a pool is to do with its keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyringOperation {
    /// Say which it has.
    List,
    /// Understand messages with this one too.
    Install(GossipKey),
    /// Encrypt with this one.
    Use(GossipKey),
    Remove(GossipKey),
}

/// The keys of one agent after an order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyringReport {
    pub keys: Vec<GossipKey>,
    /// Why the order was not carried out.
    pub refusal: Option<String>,
}

/// What one member of a pool says to an order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberKeyringReport {
    pub node: NodeName,
    pub report: KeyringReport,
}

/// Why a text is no key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GossipKeyError {
    /// It is not written in base64.
    #[error("a gossip key is written in base64, as `lictor keygen` prints it")]
    Base64,
    /// It has so many bytes.
    #[error("a gossip key has 16 or 32 bytes, and this one {0}; `lictor keygen` prints one")]
    Length(usize),
}

impl GossipKey {
    /// Reads a key in base64.
    ///
    /// # Errors
    /// [`GossipKeyError`], where it is none.
    pub fn new(text: &str) -> Result<Self, GossipKeyError> {
        let bytes = BASE64_STANDARD.decode(text.trim()).map_err(|_| GossipKeyError::Base64)?;
        Self::from_bytes(&bytes)
    }

    /// Takes a key as it is.
    ///
    /// # Errors
    /// [`GossipKeyError::Length`], where it has another length than a key.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, GossipKeyError> {
        match bytes.len() {
            16 | 32 => Ok(Self(bytes.to_vec())),
            length => Err(GossipKeyError::Length(length)),
        }
    }

    /// Its bytes: 16 or 32.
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

/// In base64, for who may see it.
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
