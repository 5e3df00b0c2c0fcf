//! The room's clock: Tokio's, which measures distances.

use std::time::Duration;

use lictor_base::model::time::Now;
use tokio::time::{Instant, sleep_until};

/// Moments since a start.
#[derive(Clone, Copy, Debug)]
pub(in crate::gossip) struct GossipClock {
    /// What counts as [`Now`] zero.
    started: Instant,
}

impl GossipClock {
    pub(in crate::gossip) fn start() -> Self {
        Self { started: Instant::now() }
    }

    pub(in crate::gossip) fn now(self) -> Now {
        Now::default().after(self.started.elapsed())
    }

    /// The time since the start, as exact as it can be measured.
    pub(in crate::gossip) fn elapsed(self) -> Duration {
        self.started.elapsed()
    }

    /// Waits until a moment; for ever without one.
    pub(in crate::gossip) async fn wait_until(self, deadline: Option<Now>) {
        match deadline {
            // A millisecond more, since `now` rounds down and must not find itself too early.
            Some(deadline) => {
                let offset = deadline.since(Now::default()) + Duration::from_millis(1);
                sleep_until(self.started + offset).await;
            }
            None => std::future::pending().await,
        }
    }
}
