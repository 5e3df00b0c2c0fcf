//! Provides the `server` module's only access to the clock.

use std::time::{Instant, SystemTime, UNIX_EPOCH};

use lictor_base::model::time::Now;
#[cfg(test)]
use lictor_base::supervise::process::SimProcess;

/// Returns the current wall-clock time.
#[expect(clippy::disallowed_methods, reason = "this function wraps the system clock")]
pub(in crate::server) fn now() -> Now {
    #[cfg(test)]
    if SimProcess::current().is_some() {
        return SimProcess::now();
    }
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Now(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

/// Reads the monotonic clock, for measuring durations.
pub(in crate::server) fn monotonic() -> Instant {
    tokio::time::Instant::now().into_std()
}

/// Formats a time as Go does, such as `2026-11-23 16:12:50 +0000 UTC`. Consul's metrics use this
/// format.
pub(in crate::server) fn format_go_time(now: Now) -> String {
    let (date, time) = now.format_date_and_time();
    format!("{date} {time} +0000 UTC")
}

#[cfg(test)]
mod tests;
