//! Provides the clock of the agent's timers.
//!
//! Timers use Tokio's clock, which tests can pause and advance. Wall-clock time is used only for
//! timestamps that must outlive the process, and must not be compared with this clock.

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
