//! Defines the settings of `limits.request_limits`.

use std::time::Duration;

use crate::util::rate::TokenBucket;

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
}
