//! The agent's only clock: Tokio's, so that tests can pause and advance it; and the wall's, for what has to
//! outlive this process.

use std::time::{SystemTime, UNIX_EPOCH};

use lictor_base::model::time::Now;
use tokio::time::{Instant, sleep_until};

/// Moments since a start. While the agent runs, wall time is of no use: only distances count, and those
/// must not jump when somebody sets the time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AgentClock {
    /// What counts as [`Now`] zero.
    started: Instant,
}

impl AgentClock {
    pub(crate) fn start() -> Self {
        Self { started: Instant::now() }
    }

    pub(crate) fn now(self) -> Now {
        Now::default().after(self.started.elapsed())
    }

    /// The wall's clock, for moments that are kept on disk. Never to be mixed with [`now`](Self::now).
    #[expect(clippy::disallowed_methods, reason = "this is where the agent's moments come from")]
    pub(crate) fn wall_time() -> Now {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Now::default().after(since)
    }

    /// Waits until a moment; for ever without one.
    pub(crate) async fn wait_until(self, deadline: Option<Now>) {
        match deadline {
            // A millisecond more, since `now` rounds down and must not find itself too early.
            Some(deadline) => {
                let offset = deadline.since(Now::default()) + std::time::Duration::from_millis(1);
                sleep_until(self.started + offset).await;
            }
            None => std::future::pending().await,
        }
    }
}
