//! Provides the agent's time sources.
//!
//! Timers use Tokio's clock, which tests can pause and advance. Wall-clock time is used only for
//! timestamps that must outlive the process.

use std::time::{SystemTime, UNIX_EPOCH};

use lictor_base::model::time::Now;
use tokio::time::{Instant, sleep_until};

/// A monotonic clock that measures the time since the agent started, so that timers are unaffected
/// by changes to the system time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AgentClock {
    /// The instant that corresponds to a [`Now`] of zero.
    started: Instant,
}

impl AgentClock {
    pub(crate) fn start() -> Self {
        Self { started: Instant::now() }
    }

    pub(crate) fn now(self) -> Now {
        Now::default().after(self.started.elapsed())
    }

    /// Returns the wall-clock time, for persisted timestamps. It must not be compared with
    /// [`now`](Self::now).
    #[expect(clippy::disallowed_methods, reason = "this is the agent's time source")]
    pub(crate) fn wall_time() -> Now {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Now::default().after(since)
    }

    /// Sleeps until `deadline`, or forever if it is `None`.
    pub(crate) async fn sleep_until_deadline(self, deadline: Option<Now>) {
        match deadline {
            // `now()` rounds down to whole milliseconds. Sleep one millisecond longer, so that
            // `now()` has reached the deadline when the caller wakes up.
            Some(deadline) => {
                let offset = deadline.since(Now::default()) + std::time::Duration::from_millis(1);
                sleep_until(self.started + offset).await;
            }
            None => std::future::pending().await,
        }
    }
}
