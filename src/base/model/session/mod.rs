//! A session: what a client holds its locks by, for as long as a node, its checks and a TTL agree that it lives.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::model::name::{CheckId, NodeName};
use crate::model::number::Revision;
use crate::model::time::parse_duration;

/// A session as its client asked for it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    /// What it is called by.
    pub id: SessionId,
    #[serde(default)]
    pub name: String,
    /// It ends with this node.
    pub node: NodeName,
    /// Checks of its node; it ends when one of them is critical or gone.
    #[serde(default)]
    pub node_checks: Vec<CheckId>,
    /// The same for checks of services on its node.
    #[serde(default)]
    pub service_checks: Vec<SessionServiceCheck>,
    /// The same, as clients of before node and service checks were told apart state them.
    #[serde(default)]
    pub checks: Vec<CheckId>,
    /// How long nobody gets a lock that it lost by ending, in nanoseconds; no more than
    /// [`crate::model::limits::LOCK_DELAY_MAX`] of it counts.
    #[serde(default)]
    pub lock_delay_ns: u64,
    /// What becomes of its keys when it ends.
    #[serde(default)]
    pub behavior: SessionBehavior,
    /// How long it lives without being renewed, in Go's spelling, as it was stated; empty or zero for ever.
    #[serde(default)]
    pub ttl: String,
    /// When it was created.
    #[serde(default)]
    pub create_revision: Revision,
    /// The same: a session never changes.
    #[serde(default)]
    pub modify_revision: Revision,
}

/// A check of a service, as sessions name it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionServiceCheck {
    /// The check, unique on its node.
    pub id: CheckId,
    /// Consul Enterprise's namespace, kept and ignored.
    #[serde(default)]
    pub namespace: String,
}

/// What becomes of a session's keys when it ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SessionBehavior {
    /// Their locks are released.
    #[default]
    Release,
    Delete,
}

impl Session {
    /// All checks that it depends on; the same one may come twice.
    pub fn check_ids(&self) -> impl Iterator<Item = &CheckId> {
        let service_checks = self.service_checks.iter().map(|check| &check.id);
        self.checks.iter().chain(&self.node_checks).chain(service_checks)
    }

    /// How long it lives without being renewed; nothing for ever.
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

    /// Parses Consul's word; an empty one is the default.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        match name {
            "" | "release" => Some(Self::Release),
            "delete" => Some(Self::Delete),
            _ => None,
        }
    }
}

/// The UUID of a session.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct SessionId(u128);

/// Why a text is no UUID. Display is Consul's text, which clients search for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionIdError {
    /// Not 36 characters.
    Length,
    /// More hyphens than a UUID has.
    TooManyHyphens(usize),
    /// An odd number of digits.
    OddLength,
    /// A character that is no hexadecimal digit.
    InvalidDigit(char),
    /// Fewer hyphens than a UUID has, and more digits: Consul takes it for an id, which no session has.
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
    /// Sorts before every other one.
    pub const MIN: Self = Self(0);

    /// Makes one of bits that were drawn.
    #[must_use]
    pub fn from_bits(bits: u128) -> Self {
        Self(bits)
    }

    /// Parses a UUID (RFC 9562 §4), in either case and, as Consul does, with its hyphens anywhere.
    ///
    /// # Errors
    /// [`SessionIdError`], where it is none.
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
        let part = |shift: u32, digits: u32| (self.0 >> shift) & ((1 << (4 * digits)) - 1);
        let (first, second, third) = (part(96, 8), part(80, 4), part(64, 4));
        write!(out, "{first:08x}-{second:04x}-{third:04x}-{:04x}-{:012x}", part(48, 4), part(0, 12))
    }
}

impl fmt::Debug for SessionId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, out)
    }
}

/// Characters of a UUID.
const UUID_CHARS: usize = 36;

const UUID_HYPHENS: usize = 4;

#[cfg(test)]
mod tests;
