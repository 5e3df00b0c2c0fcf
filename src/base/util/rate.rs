//! Limits the rate of events.

use std::time::Duration;

/// Allows a steady rate of events, and a burst after a pause.
///
/// `now` is the time since any fixed instant of a monotonic clock.
#[derive(Clone, Debug)]
pub struct TokenBucket {
    /// The time in which one token is replenished.
    interval: Duration,
    /// The time in which an empty bucket fills.
    window: Duration,
    full_at: Duration,
}

impl TokenBucket {
    /// Creates a full bucket that holds `burst` tokens.
    #[must_use]
    pub const fn new(interval: Duration, burst: u32) -> Self {
        Self { interval, window: interval.saturating_mul(burst), full_at: Duration::ZERO }
    }

    /// Takes a token, if there is one.
    pub fn try_take(&mut self, now: Duration) -> bool {
        let full_at = self.full_at.max(now).saturating_add(self.interval);
        let has_token = full_at <= now.saturating_add(self.window);
        if has_token {
            self.full_at = full_at;
        }
        has_token
    }

    /// Takes `count` tokens for an event that happens anyway, and returns whether they were
    /// available. The bucket goes into debt by at most its size, so it stays empty for as long as
    /// the events exceed its rate.
    pub fn charge(&mut self, count: u32, now: Duration) -> bool {
        let full_at = self.full_at.max(now).saturating_add(self.interval.saturating_mul(count));
        self.full_at = full_at.min(now.saturating_add(self.window.saturating_mul(2)));
        full_at <= now.saturating_add(self.window)
    }

    /// Takes `count` tokens in advance, and returns the time until they exist. If that would exceed
    /// `wait_max`, the excess is free.
    pub fn reserve(&mut self, count: u32, wait_max: Duration, now: Duration) -> Duration {
        let empty = now.saturating_add(self.window);
        let full_at = self.full_at.max(now).saturating_add(self.interval.saturating_mul(count));
        self.full_at = full_at.min(empty.saturating_add(wait_max));
        self.full_at.saturating_sub(empty)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reservations_queue_after_the_burst() {
        let mut bucket = TokenBucket::new(Duration::from_secs(1), 4);
        let limit = Duration::from_secs(5);
        let reserve = |second| bucket.reserve(2, limit, Duration::from_secs(second)).as_secs();
        assert_eq!([0, 0, 0, 0, 0, 0, 4, 20].map(reserve), [0, 0, 2, 4, 5, 5, 3, 0]);
    }

    #[test]
    fn charged_bucket_stays_empty_until_the_overload_ends() {
        let mut bucket = TokenBucket::new(Duration::from_secs(1), 4);
        let allowed = (0..100).filter(|second| bucket.charge(2, Duration::from_secs(*second)));
        assert_eq!(allowed.collect::<Vec<_>>(), [0, 1, 2]);
        assert!(bucket.charge(1, Duration::from_secs(104)));
    }
}
