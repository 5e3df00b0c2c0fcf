//! Defines timestamps that are passed as arguments, and parses and formats Go-style durations.

mod calendar;

mod past;

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::past::{InvalidPastTime, PastTime};

/// A timestamp in milliseconds since the Unix epoch. Only the I/O layers read the clock; all other
/// code receives the time as an argument.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Now(pub u64);

impl Now {
    /// Returns this time plus `duration`, saturating on overflow.
    #[must_use]
    pub fn after(self, duration: Duration) -> Self {
        let ms = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        Self(self.0.saturating_add(ms))
    }

    /// Returns this time minus `duration`, saturating at the epoch.
    #[must_use]
    pub fn before(self, duration: Duration) -> Self {
        let ms = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        Self(self.0.saturating_sub(ms))
    }

    /// Returns the time elapsed since `earlier`, or zero if `earlier` is in the future.
    #[must_use]
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
    }
}

/// A time that is serialized as RFC 3339, with milliseconds.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(try_from = "String", into = "String")]
pub struct Rfc3339Time(pub Now);

impl From<Rfc3339Time> for String {
    fn from(Rfc3339Time(now): Rfc3339Time) -> Self {
        now.to_rfc3339_with_millis()
    }
}

impl TryFrom<String> for Rfc3339Time {
    type Error = time::error::Parse;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Now::from_rfc3339(&text).map(Self)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DurationError {
    Empty,
    InvalidNumber(String),
    MissingUnit(String),
    /// The unit is not one of `ns`, `us`, `ms`, `s`, `m` or `h`.
    UnknownUnit(String),
    Negative,
    /// The duration exceeds 2^64 nanoseconds.
    TooLong,
}

impl DurationError {
    /// Returns Go's error message for the invalid duration `text`, as Consul's API reports it.
    #[must_use]
    pub fn to_go_message(&self, text: &str) -> String {
        match self {
            Self::MissingUnit(_) => format!("time: missing unit in duration {text:?}"),
            Self::UnknownUnit(unit) => format!("time: unknown unit {unit:?} in duration {text:?}"),
            Self::Empty | Self::InvalidNumber(_) | Self::Negative | Self::TooLong => {
                format!("time: invalid duration {text:?}")
            }
        }
    }
}

impl fmt::Display for DurationError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => out.write_str("a duration must not be empty; write `10s` or `1m30s`"),
            Self::InvalidNumber(text) => {
                write!(out, "`{text}` is not a duration; write `10s` or `1m30s`")
            }
            Self::MissingUnit(text) => {
                write!(out, "missing unit in duration `{text}`; write `{text}s` for seconds")
            }
            Self::UnknownUnit(unit) => {
                write!(
                    out,
                    "unknown unit `{unit}` in duration; valid units are ns, us, ms, s, m, h"
                )
            }
            Self::Negative => out.write_str("a duration must not be negative"),
            Self::TooLong => out.write_str("the duration is too long"),
        }
    }
}

impl std::error::Error for DurationError {}

/// Parses a Go duration string, such as `300ms`, `1.5h`, `2h45m` or `0`.
///
/// # Errors
/// Returns an error that identifies the invalid part.
pub fn parse_duration(text: &str) -> Result<Duration, DurationError> {
    let mut rest = text.trim();
    if rest.is_empty() {
        return Err(DurationError::Empty);
    }
    if rest.starts_with('-') {
        return Err(DurationError::Negative);
    }
    rest = rest.strip_prefix('+').unwrap_or(rest);
    if rest == "0" {
        return Ok(Duration::ZERO);
    }
    let mut nanos: u128 = 0;
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(rest.len());
        let (number, tail) = rest.split_at(digits);
        let unit_len = tail.find(|c: char| c.is_ascii_digit() || c == '.').unwrap_or(tail.len());
        let (unit, tail) = tail.split_at(unit_len);
        nanos = nanos
            .checked_add(parse_number_with_unit(text, number, unit)?)
            .filter(|sum| *sum <= u128::from(u64::MAX))
            .ok_or(DurationError::TooLong)?;
        rest = tail;
    }
    Ok(Duration::from_nanos(u64::try_from(nanos).map_err(|_| DurationError::TooLong)?))
}

/// Converts one number and its unit to nanoseconds.
fn parse_number_with_unit(text: &str, number: &str, unit: &str) -> Result<u128, DurationError> {
    let invalid_number = || DurationError::InvalidNumber(text.to_owned());
    let unit_nanos: u128 = match unit {
        "ns" => 1,
        "us" | "µs" | "μs" => 1_000,
        "ms" => 1_000_000,
        "s" => 1_000_000_000,
        "m" => 60_000_000_000,
        "h" => 3_600_000_000_000,
        "" if number.is_empty() => return Err(invalid_number()),
        "" => return Err(DurationError::MissingUnit(text.to_owned())),
        _ if number.is_empty() => return Err(invalid_number()),
        _ => return Err(DurationError::UnknownUnit(unit.to_owned())),
    };
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if whole.is_empty() && fraction.is_empty() {
        return Err(invalid_number());
    }
    let parse = |digits: &str| -> Result<u128, DurationError> {
        if digits.is_empty() {
            return Ok(0);
        }
        digits.parse::<u64>().map(u128::from).map_err(|_| invalid_number())
    };
    // Ignore fractional digits after the twelfth, which is about nanosecond precision even for
    // hours.
    let fraction = fraction.get(..fraction.len().min(12)).unwrap_or_default();
    let divisor = 10u128.pow(u32::try_from(fraction.len()).unwrap_or(0));
    let whole_nanos = parse(whole)?.checked_mul(unit_nanos).ok_or(DurationError::TooLong)?;
    let fraction_nanos = parse(fraction)? * unit_nanos / divisor;
    Ok(whole_nanos + fraction_nanos)
}

/// Displays a duration in Go's format, such as `1m30s`, `1.5s` or `0s`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GoDuration(pub Duration);

impl fmt::Display for GoDuration {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nanos = self.0.as_nanos();
        if nanos == 0 {
            return out.write_str("0s");
        }
        for (unit, unit_nanos) in [("ns", 1u128), ("µs", 1_000), ("ms", 1_000_000)] {
            if nanos < unit_nanos * 1_000 {
                return write_duration_in_unit(out, nanos, unit_nanos, unit);
            }
        }
        let seconds = self.0.as_secs();
        let hours = seconds / 3600;
        let minutes = seconds / 60 % 60;
        if 0 < hours {
            write!(out, "{hours}h")?;
        }
        if 0 < hours || 0 < minutes {
            write!(out, "{minutes}m")?;
        }
        write_duration_in_unit(out, nanos % 60_000_000_000, 1_000_000_000, "s")
    }
}

/// Writes `nanos / unit_nanos` without trailing zeros.
fn write_duration_in_unit(
    out: &mut fmt::Formatter<'_>,
    nanos: u128,
    unit_nanos: u128,
    unit: &str,
) -> fmt::Result {
    let whole = nanos / unit_nanos;
    let rest = nanos % unit_nanos;
    if rest == 0 {
        return write!(out, "{whole}{unit}");
    }
    let width = unit_nanos.ilog10() as usize;
    let fraction = format!("{rest:0width$}");
    write!(out, "{whole}.{}{unit}", fraction.trim_end_matches('0'))
}

#[cfg(test)]
mod tests;
