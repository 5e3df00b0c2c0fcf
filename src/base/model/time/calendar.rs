//! Converts timestamps to and from calendar dates, which are always in UTC.

use std::fmt;

use time::format_description::BorrowedFormatItem;
use time::format_description::well_known::Rfc3339;
use time::macros::format_description;
use time::{OffsetDateTime, UtcDateTime};

use crate::model::time::Now;

impl Now {
    /// Parses an RFC 3339 time. One before the epoch becomes the epoch.
    ///
    /// # Errors
    /// Returns an error if `text` has another format.
    pub fn from_rfc3339(text: &str) -> Result<Self, time::error::Parse> {
        let ms = OffsetDateTime::parse(text, &Rfc3339)?.unix_timestamp_nanos() / 1_000_000;
        Ok(Self(u64::try_from(ms).unwrap_or(0)))
    }

    /// Formats as `2026-11-23T16:12:50.123Z`.
    #[must_use]
    pub fn to_rfc3339_with_millis(self) -> String {
        self.format(format_description!(
            "[year]-[month]-[day]T[hour]:[minute]:[second].[subsecond digits:3]Z"
        ))
    }

    /// Formats as `20261123T161250Z`, the basic format of ISO 8601, which suits file names.
    #[must_use]
    pub fn to_iso8601_basic(self) -> String {
        self.format(format_description!("[year][month][day]T[hour][minute][second]Z"))
    }

    /// Formats as `2026-11-23 16:12:50 +0000 UTC`, which is the default in Go.
    #[must_use]
    pub fn to_go_time(self) -> String {
        self.format(format_description!("[year]-[month]-[day] [hour]:[minute]:[second] +0000 UTC"))
    }

    /// Formats the date and the time of day, such as `2026-11-23` and `16:12:50`.
    #[must_use]
    pub fn format_date_and_time(self) -> (String, String) {
        let date = self.format(format_description!("[year]-[month]-[day]"));
        (date, self.format(format_description!("[hour]:[minute]:[second]")))
    }

    /// Saturates at the year 9999.
    fn format(self, description: &[BorrowedFormatItem<'_>]) -> String {
        let time = UtcDateTime::from_unix_timestamp_nanos(i128::from(self.0) * 1_000_000);
        // Formatting fails only for a component that the value lacks.
        time.unwrap_or(UtcDateTime::MAX).format(description).unwrap_or_default()
    }
}

/// Formats as RFC 3339 with second precision, such as `2026-11-23T16:12:50Z`.
impl fmt::Display for Now {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let description = format_description!("[year]-[month]-[day]T[hour]:[minute]:[second]Z");
        out.write_str(&self.format(description))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_format_shows_the_same_time() {
        let time = Now::from_rfc3339("2000-02-29T01:02:03.045+01:00").unwrap();
        assert_eq!(time.to_string(), "2000-02-29T00:02:03Z");
        assert_eq!(time.to_rfc3339_with_millis(), "2000-02-29T00:02:03.045Z");
        assert_eq!(time.to_iso8601_basic(), "20000229T000203Z");
        assert_eq!(time.to_go_time(), "2000-02-29 00:02:03 +0000 UTC");
        assert_eq!(time.format_date_and_time(), ("2000-02-29".into(), "00:02:03".into()));
    }

    #[test]
    fn a_time_beyond_the_calendar_saturates() {
        assert_eq!(Now(u64::MAX).to_string(), "9999-12-31T23:59:59Z");
    }
}
