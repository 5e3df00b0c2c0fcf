//! Provides the monotonic clock of the gossip pool, based on Tokio's.

use std::time::Duration;

use lictor_base::model::time::Now;
use tokio::time::{Instant, sleep_until};

/// A monotonic clock that measures the time since it was started.
#[derive(Clone, Copy, Debug)]
pub(in crate::gossip) struct GossipClock {
    /// The instant that corresponds to [`Now`] zero.
    started: Instant,
}

impl GossipClock {
    pub(in crate::gossip) fn start() -> Self {
        Self { started: Instant::now() }
    }

    pub(in crate::gossip) fn now(self) -> Now {
        Now::default().after(self.started.elapsed())
    }

    /// Returns the time since the start, without rounding to milliseconds.
    pub(in crate::gossip) fn elapsed(self) -> Duration {
        self.started.elapsed()
    }

    /// Sleeps until `deadline`, or forever if it is `None`.
    pub(in crate::gossip) async fn sleep_until_deadline(self, deadline: Option<Now>) {
        match deadline {
            // `now()` rounds down to whole milliseconds. Sleep one millisecond longer, so that
            // `now()` has reached the deadline when the caller wakes up.
            Some(deadline) => {
                let offset = deadline.since(Now::default()) + Duration::from_millis(1);
                sleep_until(self.started + offset).await;
            }
            None => std::future::pending().await,
        }
    }
}
