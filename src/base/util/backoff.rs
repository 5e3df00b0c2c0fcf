//! Computes the delays between retries. The caller sleeps and adds jitter, so this also serves the
//! state machines that have no clock.

use std::time::Duration;

/// A sequence of delays that double from a minimum to a maximum.
#[derive(Clone, Debug, Default)]
pub struct Backoff {
    min: Duration,
    max: Duration,
    doublings: u32,
}

impl Backoff {
    /// `max` takes precedence over `min`.
    #[must_use]
    pub const fn new(min: Duration, max: Duration) -> Self {
        Self { min, max, doublings: 0 }
    }

    /// Returns the current delay, and doubles it.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.peek(0);
        self.doublings = self.doublings.saturating_add(1);
        delay
    }

    /// Returns the delay after `doublings` further calls of [`Self::next_delay`].
    #[must_use]
    pub fn peek(&self, doublings: u32) -> Duration {
        let factor = 2_u32.saturating_pow(self.doublings.saturating_add(doublings));
        self.min.saturating_mul(factor).min(self.max)
    }

    pub fn reset(&mut self) {
        self.doublings = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_doubles_up_to_the_maximum_until_reset() {
        let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(10));
        assert_eq!([(); 6].map(|()| backoff.next_delay().as_secs()), [1, 2, 4, 8, 10, 10]);
        assert_eq!(backoff.peek(u32::MAX).as_secs(), 10);
        backoff.reset();
        assert_eq!([backoff.peek(2), backoff.next_delay()].map(|it| it.as_secs()), [4, 1]);
    }
}
