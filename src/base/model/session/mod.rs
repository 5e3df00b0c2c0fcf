//! Defines sessions, through which clients hold locks. A session is valid while its node, its
//! checks and its TTL show that the client is alive.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::model::name::{CheckId, NodeName};
use crate::model::number::Revision;
use crate::model::time::parse_duration;

/// A session as requested by its client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    pub id: SessionId,
    #[serde(default)]
    pub name: String,
    /// The session ends when this node is deregistered.
    pub node: NodeName,
    /// Node-level checks. The session ends when one of them becomes critical or is removed.
    #[serde(default)]
    pub node_checks: Vec<CheckId>,
    /// Service checks on the session's node. They end the session just as `node_checks` do.
    #[serde(default)]
    pub service_checks: Vec<SessionServiceCheck>,
    /// The session's checks as given in the legacy `Checks` field, which does not distinguish node
    /// checks from service checks.
    #[serde(default)]
    pub checks: Vec<CheckId>,
    /// How long the session's locks cannot be acquired after it ends. The effective delay is capped
    /// at [`crate::model::limits::LOCK_DELAY_MAX`].
    #[serde(default)]
    pub lock_delay_ns: u64,
    #[serde(default)]
    pub behavior: SessionBehavior,
    /// The TTL as the Go duration string that the client sent. Empty or zero means that the session
    /// has no TTL.
    #[serde(default)]
    pub ttl: String,
    #[serde(default)]
    pub create_revision: Revision,
    /// Equal to `create_revision`, since sessions are immutable.
    #[serde(default)]
    pub modify_revision: Revision,
}

/// A session's reference to a service check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionServiceCheck {
    pub id: CheckId,
    /// The Consul Enterprise namespace; stored but ignored.
    #[serde(default)]
    pub namespace: String,
}

/// Determines what happens to a session's locked keys when it ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SessionBehavior {
    /// Releases the locks and keeps the keys.
    #[default]
    Release,
    Delete,
}

impl Session {
    /// Returns the IDs of all checks that the session depends on, possibly with duplicates.
    pub fn check_ids(&self) -> impl Iterator<Item = &CheckId> {
        let service_checks = self.service_checks.iter().map(|check| &check.id);
        self.checks.iter().chain(&self.node_checks).chain(service_checks)
    }

    /// Returns the TTL, or `None` if the session does not expire.
    #[must_use]
    pub fn ttl(&self) -> Option<Duration> {
        parse_duration(&self.ttl).ok().filter(|ttl| !ttl.is_zero())
    }
}

impl SessionBehavior {
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Release => "release",
            Self::Delete => "delete",
        }
    }

    /// Parses Consul's name for a behavior. An empty string selects the default.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        match name {
            "" | "release" => Some(Self::Release),
            "delete" => Some(Self::Delete),
            _ => None,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct SessionId(u128);

/// The error for an invalid session ID. The messages match Consul's, because clients search for
/// them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionIdError {
    /// The string is not 36 characters long.
    Length,
    TooManyHyphens(usize),
    /// The string has an odd number of digits.
    OddLength,
    InvalidDigit(char),
    /// The string has the 36 characters of a UUID, but digits in place of some hyphens. Consul does
    /// not reject such an ID; it just finds no session with it.
    TooFewHyphens,
}

impl fmt::Display for SessionIdError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Length => out.write_str("UUID must be 36 characters"),
            Self::InvalidDigit(character) => {
                let code = u32::from(*character);
                write!(out, "Invalid UUID: encoding/hex: invalid byte: U+{code:04X} {character:?}")
            }
            Self::TooManyHyphens(count) => {
                write!(out, "UUID should have maximum of 4 \"-\"; got {count}")
            }
            Self::OddLength => out.write_str("Input (without hyphens) must be even length"),
            Self::TooFewHyphens => out.write_str("no session has this id"),
        }
    }
}

impl std::error::Error for SessionIdError {}

impl SessionId {
    /// The smallest ID in sort order.
    pub const MIN: Self = Self(0);

    /// Creates an ID from random bits.
    #[must_use]
    pub fn from_bits(bits: u128) -> Self {
        Self(bits)
    }

    /// Parses a UUID (RFC 9562 §4), ignoring case. As in Consul, the hyphens may be in any
    /// position.
    ///
    /// # Errors
    /// Returns an error if `text` is not a UUID.
    pub fn parse(text: &str) -> Result<Self, SessionIdError> {
        if text.len() != UUID_CHARS {
            return Err(SessionIdError::Length);
        }
        let hyphens = text.bytes().filter(|byte| *byte == b'-').count();
        if UUID_HYPHENS < hyphens {
            return Err(SessionIdError::TooManyHyphens(hyphens));
        }
        if !(UUID_CHARS - hyphens).is_multiple_of(2) {
            return Err(SessionIdError::OddLength);
        }
        if let Some(character) =
            text.chars().find(|character| *character != '-' && !character.is_ascii_hexdigit())
        {
            return Err(SessionIdError::InvalidDigit(character));
        }
        if hyphens < UUID_HYPHENS {
            return Err(SessionIdError::TooFewHyphens);
        }
        let digits = text.chars().filter_map(|character| character.to_digit(16));
        Ok(Self(digits.fold(0, |bits, digit| (bits << 4) | u128::from(digit))))
    }
}

impl TryFrom<String> for SessionId {
    type Error = SessionIdError;
    fn try_from(text: String) -> Result<Self, SessionIdError> {
        Self::parse(&text)
    }
}

impl From<SessionId> for String {
    fn from(id: SessionId) -> Self {
        id.to_string()
    }
}

impl fmt::Display for SessionId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&uuid::Uuid::from_u128(self.0), out)
    }
}

impl fmt::Debug for SessionId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, out)
    }
}

const UUID_CHARS: usize = 36;

const UUID_HYPHENS: usize = 4;

#[cfg(test)]
mod tests;
