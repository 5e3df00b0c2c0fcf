//! Defines a token bucket, and the settings of `limits.request_limits`.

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
}

/// The rates at which a server accepts API requests. `None` is unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestRates {
    pub mode: RateLimitMode,
    pub read: Option<RequestRate>,
    pub write: Option<RequestRate>,
}

/// The treatment of a request that exceeds its rate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RateLimitMode {
    #[default]
    Disabled,
    /// The request is counted, logged and served.
    Permissive,
    /// The request is counted, logged and refused.
    Enforcing,
}

impl RateLimitMode {
    pub const ALL: [Self; 3] = [Self::Disabled, Self::Permissive, Self::Enforcing];

    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Disabled => "disabled",
            Self::Permissive => "permissive",
            Self::Enforcing => "enforcing",
        }
    }
}

/// A rate, in requests per 1,000 seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestRate(u32);

impl RequestRate {
    /// Returns `None` for a negative rate, which means unlimited.
    #[must_use]
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it saturates")]
    pub fn from_per_second(rate: f64) -> Option<Self> {
        (0.0 <= rate).then(|| Self((rate * 1_000.0).ceil() as u32))
    }

    #[must_use]
    pub fn per_second(self) -> f64 {
        f64::from(self.0) / 1_000.0
    }

    /// As in Consul, the burst is the allowance of ten seconds, and a rate of 0 allows nothing.
    #[must_use]
    pub fn to_bucket(self) -> TokenBucket {
        TokenBucket::new(Duration::from_secs(1_000) / self.0.max(1), self.0.div_ceil(100))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn burst_is_followed_by_the_rate() {
        for (rate, expected) in [(2.0, [20, 4, 20]), (0.05, [1, 0, 1]), (0.0, [0, 0, 0])] {
            let mut bucket = RequestRate::from_per_second(rate).unwrap().to_bucket();
            let taken = [0, 2, 1_000].map(|seconds| {
                (0..99).filter(|_| bucket.try_take(Duration::from_secs(seconds))).count()
            });
            assert_eq!(taken, expected, "{rate}");
        }
    }

    #[test]
    fn charged_bucket_stays_empty_until_the_overload_ends() {
        let mut bucket = TokenBucket::new(Duration::from_secs(1), 4);
        let allowed = (0..100).filter(|second| bucket.charge(2, Duration::from_secs(*second)));
        assert_eq!(allowed.collect::<Vec<_>>(), [0, 1, 2]);
        assert!(bucket.charge(1, Duration::from_secs(104)));
    }
}
