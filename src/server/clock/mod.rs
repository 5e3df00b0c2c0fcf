//! Provides the `server` module's only access to the clock.

use std::time::Instant;

use lictor_base::model::time::Now;
pub(crate) use lictor_base::supervise::process::wall_time as now;

/// Reads the monotonic clock, for measuring durations.
pub(crate) fn monotonic() -> Instant {
    tokio::time::Instant::now().into_std()
}

/// Formats a time as Go does, such as `2026-11-23 16:12:50 +0000 UTC`. Consul's metrics use this
/// format.
pub(crate) fn format_go_time(now: Now) -> String {
    let (date, time) = now.format_date_and_time();
    format!("{date} {time} +0000 UTC")
}

#[cfg(test)]
mod tests;
