//! Shares a token bucket between tasks.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::util::rate::TokenBucket;

/// A [`TokenBucket`] on the runtime's clock.
#[derive(Debug)]
pub struct Throttle {
    bucket: Mutex<TokenBucket>,
    started: Instant,
}

impl Throttle {
    #[must_use]
    pub fn new(bucket: TokenBucket) -> Self {
        Self { bucket: Mutex::new(bucket), started: Instant::now() }
    }

    /// See [`TokenBucket::try_take`].
    pub fn try_take(&self) -> bool {
        self.bucket.lock().try_take(self.started.elapsed())
    }

    /// See [`TokenBucket::reserve`].
    pub fn reserve(&self, count: u32, wait_max: Duration) -> Duration {
        self.bucket.lock().reserve(count, wait_max, self.started.elapsed())
    }

    /// See [`TokenBucket::charge`].
    pub fn charge(&self, count: u32) -> bool {
        self.bucket.lock().charge(count, self.started.elapsed())
    }
}
