//! Limits how often a recurring event is logged.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::supervise::Throttle;
use crate::util::rate::TokenBucket;

/// Limits the rate of one kind of log line, and counts the omitted ones. The default allows one line
/// every ten seconds.
#[derive(Debug)]
pub struct LogThrottle {
    throttle: Throttle,
    omitted: AtomicU64,
}

impl LogThrottle {
    /// Allows `burst` lines at once, and then one per `interval`.
    #[must_use]
    pub fn new(interval: Duration, burst: u32) -> Self {
        Self { throttle: Throttle::new(TokenBucket::new(interval, burst)), omitted: 0.into() }
    }

    /// Returns the number of lines omitted since the previous one, or `None` to omit this one too.
    pub fn admit(&self) -> Option<u64> {
        if self.throttle.try_take() {
            return Some(self.omitted.swap(0, Ordering::Relaxed));
        }
        self.omitted.fetch_add(1, Ordering::Relaxed);
        None
    }

    /// Like [`Self::admit`], for a line that does not show the count.
    pub fn should_log(&self) -> bool {
        self.admit().is_some()
    }
}

impl Default for LogThrottle {
    fn default() -> Self {
        Self::new(Duration::from_secs(10), 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn repeated_event_is_logged_once_per_interval() {
        let throttle = LogThrottle::default();
        let mut logged = Vec::new();
        for second in 0..25 {
            logged.extend(throttle.admit().map(|omitted| (second, omitted)));
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        assert_eq!(logged, [(0, 0), (10, 9), (20, 9)]);
    }
}
