//! Defines newtypes for numbers that are passed between functions.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::model::limits::WEIGHT_MAX;

/// A Raft log index, used as the version of a catalog item (Consul's `ModifyIndex`). 0 means that
/// the item has never been written.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Revision(pub u64);

impl fmt::Display for Revision {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(out)
    }
}

/// The TTL of a DNS record in seconds; at most 2^31 − 1 (RFC 2181 §8).
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Ttl(pub u32);

/// An instance's SRV priority (RFC 2782). Clients prefer the lowest number. The default is 1, and 0
/// is a valid value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Priority(pub u16);

impl Priority {
    pub const DEFAULT: Self = Self(1);

    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

impl Default for Priority {
    fn default() -> Self {
        Self::DEFAULT
    }
}

impl TryFrom<i64> for Priority {
    type Error = PriorityError;

    fn try_from(number: i64) -> Result<Self, PriorityError> {
        u16::try_from(number).map(Self).map_err(|_| PriorityError(number))
    }
}

impl fmt::Display for Priority {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(out)
    }
}

/// The error for an out-of-range priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PriorityError(pub i64);

impl fmt::Display for PriorityError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} is not between 0 and {}", self.0, u16::MAX)
    }
}

impl std::error::Error for PriorityError {}

/// An instance's SRV weights (RFC 2782), which set its share of traffic for each health status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Weights {
    /// Weight while all checks are passing; 1 to 65535.
    pub passing: u16,
    /// Weight while a check is warning; 0 to 65535.
    pub warning: u16,
}

/// The error for out-of-range weights. The messages match Consul's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WeightsError {
    /// The passing weight is below 1, so a healthy instance would get no traffic.
    NonPositivePassing,
    NegativeWarning,
    /// A weight exceeds [`WEIGHT_MAX`].
    TooLarge,
}

impl fmt::Display for WeightsError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NonPositivePassing => out.write_str("Passing must be greater than 0"),
            Self::NegativeWarning => out.write_str("Warning must be greater or equal than 0"),
            Self::TooLarge => write!(out, "DNS Weight must be between 0 and {WEIGHT_MAX}"),
        }
    }
}

impl std::error::Error for WeightsError {}

impl Weights {
    /// Validates the configured weights.
    ///
    /// # Errors
    /// Returns an error if a weight is out of range.
    pub fn new(passing: i64, warning: i64) -> Result<Self, WeightsError> {
        if passing < 1 {
            return Err(WeightsError::NonPositivePassing);
        }
        if warning < 0 {
            return Err(WeightsError::NegativeWarning);
        }
        match (u16::try_from(passing), u16::try_from(warning)) {
            (Ok(passing), Ok(warning)) => Ok(Self { passing, warning }),
            _ => Err(WeightsError::TooLarge),
        }
    }
}

impl Weights {
    /// Creates weights by clamping each value to its valid range.
    #[must_use]
    pub fn clamped(passing: i64, warning: i64) -> Self {
        let clamp_to_u16 = |number: i64, min: u16| {
            u16::try_from(number.clamp(i64::from(min), i64::from(u16::MAX))).unwrap_or(min)
        };
        Self { passing: clamp_to_u16(passing, 1), warning: clamp_to_u16(warning, 0) }
    }
}

impl Default for Weights {
    fn default() -> Self {
        Self { passing: 1, warning: 1 }
    }
}

/// The error for an out-of-range port number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PortError(pub i64);

impl fmt::Display for PortError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "invalid port: {}", self.0)
    }
}

impl std::error::Error for PortError {}

/// Validates a port number. 0 means no port.
///
/// # Errors
/// Returns an error if `number` is not between 0 and 65535.
pub fn parse_port(number: i64) -> Result<u16, PortError> {
    u16::try_from(number).map_err(|_| PortError(number))
}
