//! Provides the `server` module's only access to the clock.

use std::time::Instant;

pub(crate) use lictor_base::supervise::process::wall_time as now;

/// Reads the monotonic clock, for measuring durations.
pub(crate) fn monotonic() -> Instant {
    tokio::time::Instant::now().into_std()
}
