//! Limits how often a recurring event is logged.

use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

use crate::util::lock::lock;

/// Allows at most one log line per interval.
#[derive(Debug, Default)]
pub struct LogThrottle(Mutex<Option<Instant>>);

impl LogThrottle {
    /// Returns whether a line may be logged now, and if so starts the next interval.
    pub fn should_log(&self) -> bool {
        let mut logged = lock(&self.0);
        let is_due = logged.is_none_or(|logged| INTERVAL <= logged.elapsed());
        if is_due {
            *logged = Some(Instant::now());
        }
        is_due
    }
}

const INTERVAL: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn repeated_event_is_logged_once_per_interval() {
        let throttle = LogThrottle::default();
        let mut logged = Vec::new();
        for second in 0..25 {
            logged.extend(throttle.should_log().then_some(second));
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        assert_eq!(logged, [0, 10, 20]);
    }
}
