//! Limits the work that a server does for its subscribers. Under load, each response is later and
//! carries more changes.

use std::time::Duration;

use lictor_base::model::limits::PREFETCH_PAUSE_MAX;
use lictor_base::supervise::Throttle;
use lictor_base::util::rate::TokenBucket;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::task::yield_now;
use tokio::time::sleep;

pub(super) struct ResponsePacer {
    unbatched: Throttle,
    turns: Throttle,
    /// Only the first calls in the queue reserve a turn, so that cancelled calls waste few.
    queue: Semaphore,
    downloads: Semaphore,
    prefetched_bytes: Throttle,
}

impl Default for ResponsePacer {
    fn default() -> Self {
        Self {
            unbatched: Throttle::new(UNBATCHED_RESPONSES),
            turns: Throttle::new(TURNS),
            queue: Semaphore::new(RESERVED_TURNS_MAX as usize),
            downloads: Semaphore::new(1),
            prefetched_bytes: Throttle::new(PREFETCHED_BYTES),
        }
    }
}

impl ResponsePacer {
    /// Waits until a blocking call may report its changes. Calls get their turns in order.
    pub(super) async fn wait_for_turn(&self) {
        let _permit = self.queue.acquire().await;
        let wait = self.turns.reserve(1, TURN_WAIT_MAX);
        if !wait.is_zero() {
            sleep(wait).await;
        }
    }

    /// Waits until a call may collect whole services. Only one does so at a time, and only after the
    /// server's other tasks have run, so that thousands of starting agents delay no write or probe.
    pub(super) async fn wait_for_download(&self) -> Option<SemaphorePermit<'_>> {
        let permit = self.downloads.acquire().await.ok();
        yield_now().await;
        permit
    }

    /// Returns whether agents must pause between their pages.
    pub(super) fn is_prefetch_busy(&self) -> bool {
        !self.record_page(0, Duration::ZERO).is_zero()
    }

    /// Counts a response, and returns whether the agent may call again without a pause.
    pub(super) fn record_response(&self, keys: usize) -> bool {
        self.unbatched.charge(u32::try_from(1 + keys / KEYS_PER_RESPONSE_COST).unwrap_or(u32::MAX))
    }

    /// Delays the next turns if one has taken long, because its response was large or the cores are busy.
    pub(super) fn record_turn(&self, work: Duration) {
        self.turns.reserve(count_tokens(work, TURN_INTERVAL).saturating_sub(1), TURN_WAIT_MAX);
    }

    /// Counts a page of prefetched services, and returns the pause before the agent's next one.
    pub(super) fn record_page(&self, bytes: usize, work: Duration) -> Duration {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        self.prefetched_bytes
            .reserve(bytes.max(count_tokens(work, BYTE_INTERVAL)), PREFETCH_PAUSE_MAX)
    }
}

fn count_tokens(work: Duration, interval: Duration) -> u32 {
    u32::try_from(work.min(WORK_MAX).as_nanos() * TIME_PER_WORK / interval.as_nanos())
        .unwrap_or(u32::MAX)
}

/// A longer time probably includes a pause of the process, which must not stall a lone agent.
const WORK_MAX: Duration = Duration::from_millis(25);

/// Building changes takes at most an eighth of one thread's time, and so does building pages.
const TIME_PER_WORK: u128 = 8;

/// The responses that a server sends before its subscribers pause between calls: 1,000 a second.
const UNBATCHED_RESPONSES: TokenBucket = TokenBucket::new(Duration::from_millis(1), 2_000);

/// Decoding and watching this many keys counts as one more response.
const KEYS_PER_RESPONSE_COST: usize = 32;

/// A single change reaches 2,000 subscribers at once. After that, each waits for its turn.
const TURNS: TokenBucket = TokenBucket::new(TURN_INTERVAL, 2_000);

const TURN_INTERVAL: Duration = Duration::from_micros(500);

const TURN_WAIT_MAX: Duration = Duration::from_millis(250);

const RESERVED_TURNS_MAX: u32 = 64;

/// A server sends 20 MB of prefetched services per second, unless the pauses reach their maximum.
const PREFETCHED_BYTES: TokenBucket = TokenBucket::new(BYTE_INTERVAL, 20_000_000);

const BYTE_INTERVAL: Duration = Duration::from_nanos(50);

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use tokio::time::{Instant, timeout};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn calls_beyond_the_burst_are_paced_and_cancelled_ones_cost_little() {
        let (pacer, started) = (ResponsePacer::default(), Instant::now());
        let wait = async |_| {
            pacer.wait_for_turn().await;
            started.elapsed().as_millis()
        };
        let mut times = join_all((0..5_000).map(wait)).await;
        times.sort_unstable();
        assert!(times[1_999] == 0 && (1_500..1_510).contains(&times[4_999]));
        timeout(Duration::from_millis(1), join_all((0..5_000).map(wait))).await.unwrap_err();
        assert!(wait(0).await < 1_600);
    }
}
