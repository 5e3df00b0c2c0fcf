//! Parses the points in time that `-since`, `-until` and their query parameters accept.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use crate::model::time::{GoDuration, Now, parse_duration};

/// A point in time, such as `8h`, `2d12h`, `2026-11-23` or `2026-11-23T16:00:00Z`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PastTime {
    Ago(Duration),
    At(Now),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "use a duration such as `8h` or `7d`, or a time such as `2026-11-23` or `2026-11-23T16:00:00Z`"
)]
pub struct InvalidPastTime;

impl PastTime {
    #[must_use]
    pub fn to_time(self, now: Now) -> Now {
        match self {
            Self::Ago(duration) => now.before(duration),
            Self::At(time) => time,
        }
    }

    /// Returns the length of the period that starts at this time and ends at `now`.
    #[must_use]
    pub fn to_period(self, now: Now) -> Duration {
        match self {
            Self::Ago(duration) => duration,
            Self::At(time) => now.since(time),
        }
    }
}

impl FromStr for PastTime {
    type Err = InvalidPastTime;

    fn from_str(text: &str) -> Result<Self, InvalidPastTime> {
        let text = text.trim();
        // A time without an offset is in UTC, like the times that the commands print.
        let mut completions = ["", "Z", ":00Z", "T00:00:00Z"].into_iter();
        let time = completions.find_map(|end| Now::from_rfc3339(&format!("{text}{end}")).ok());
        let ago = || parse_duration_with_days(text).map(Self::Ago);
        time.map(Self::At).or_else(ago).ok_or(InvalidPastTime)
    }
}

/// Formats as a Go duration or as RFC 3339.
impl fmt::Display for PastTime {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ago(duration) => GoDuration(*duration).fmt(out),
            Self::At(time) => out.write_str(&time.to_rfc3339_with_millis()),
        }
    }
}

/// Parses a Go duration that may start with a number of days.
fn parse_duration_with_days(text: &str) -> Option<Duration> {
    let Some((days, rest)) = text.split_once('d') else { return parse_duration(text).ok() };
    let is_number = days.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    let hours = parse_duration(&format!("{days}h")).ok().filter(|_| is_number)?;
    let rest = if rest.is_empty() { Duration::ZERO } else { parse_duration(rest).ok()? };
    hours.checked_mul(24)?.checked_add(rest)
}
