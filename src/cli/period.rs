//! Parses the period of the commands that show past changes.

use std::time::{Duration, UNIX_EPOCH};

use lictor_base::model::time::{Now, PastTime};

/// Parses the value of `-since`. An empty result for a time in the future would look like an
/// all-clear, so such a time is an error.
pub(crate) fn parse_since(text: &str) -> Result<PastTime, String> {
    let since = text.parse::<PastTime>().map_err(|error| error.to_string())?;
    let now = now();
    if since.to_time(now) > now.after(CLOCK_SKEW_MAX) {
        return Err("this time is in the future; a time without an offset is in UTC".to_owned());
    }
    Ok(since)
}

pub(crate) fn now() -> Now {
    Now::default().after(UNIX_EPOCH.elapsed().unwrap_or_default())
}

/// The user may have copied the time from a server whose clock is ahead.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(60);
