//! Limits the work that a server does for its subscribers. Under load, each response is later and
//! carries more changes.

use std::time::Duration;

use lictor_base::model::limits::{PREFETCH_PAGE_BYTES, PREFETCH_PAUSE_MAX};
use lictor_base::supervise::Throttle;
use lictor_base::util::rate::TokenBucket;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

pub(super) struct ResponsePacer {
    unbatched: Throttle,
    turns: Throttle,
    /// Only the first calls in the queue reserve a turn, so that cancelled calls waste few.
    queue: Semaphore,
    /// The responses with whole services, which must not delay those with changes.
    pub(super) downloads: BuildQueue,
    pub(super) updates: BuildQueue,
    prefetched_bytes: Throttle,
}

impl Default for ResponsePacer {
    fn default() -> Self {
        Self {
            unbatched: Throttle::new(UNBATCHED_RESPONSES),
            turns: Throttle::new(TURNS),
            queue: Semaphore::new(RESERVED_TURNS_MAX as usize),
            downloads: BuildQueue::new(),
            updates: BuildQueue::new(),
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

    /// Returns the deadline for building a page of prefetched services, if the server is busy. A new agent
    /// has not paused yet, so it gets only a single service, and the pause for a full page.
    pub(super) fn start_page(&self, is_new: bool) -> Option<Instant> {
        if self.record_page(0, Duration::ZERO).is_zero() {
            return None;
        }
        if is_new {
            self.record_page(PREFETCH_PAGE_BYTES, Duration::ZERO);
            return Some(Instant::now());
        }
        Some(Instant::now() + BUSY_PAGE_WORK)
    }

    /// Counts a response, and returns whether the agent may call again without a pause.
    pub(super) fn record_response(&self, keys: usize) -> bool {
        self.unbatched.charge(u32::try_from(1 + keys / KEYS_PER_RESPONSE_COST).unwrap_or(u32::MAX))
    }

    /// Counts a page of prefetched services, and returns the pause before the agent's next one.
    pub(super) fn record_page(&self, bytes: usize, work: Duration) -> Duration {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        self.prefetched_bytes.reserve(
            bytes.max(count_tokens(work, BYTE_INTERVAL / TIME_PER_PAGE_WORK)),
            PREFETCH_PAUSE_MAX,
        )
    }
}

/// Limits the building of responses to half of one thread's time. After a mass change, it would
/// otherwise occupy the runtime for seconds, and delay writes, gossip and the leader's verdicts.
pub(super) struct BuildQueue {
    work: Throttle,
    /// The first of the waiting calls holds this permit.
    head: Semaphore,
}

impl BuildQueue {
    fn new() -> Self {
        Self { work: Throttle::new(BUILD_TIME), head: Semaphore::new(1) }
    }

    /// Runs `build` at once, or after the earlier calls if the time is used up.
    pub(super) async fn run<T>(&self, build: impl FnOnce() -> T) -> T {
        let is_busy = self.head.available_permits() == 0 || !self.charge(Duration::ZERO).is_zero();
        let _permit = if is_busy { self.head.acquire().await.ok() } else { None };
        if let Some(wait) = Some(self.charge(Duration::ZERO)).filter(|it| !it.is_zero()) {
            sleep(wait).await;
        }
        let (started, built) = (Instant::now(), build());
        self.charge(started.elapsed());
        built
    }

    /// Returns the time until the next call may build.
    fn charge(&self, work: Duration) -> Duration {
        self.work.reserve(count_tokens(work, Duration::from_micros(1)), TURN_WAIT_MAX)
    }
}

fn count_tokens(work: Duration, per_token: Duration) -> u32 {
    u32::try_from(work.min(WORK_MAX).as_nanos() / per_token.as_nanos()).unwrap_or(u32::MAX)
}

/// A token is a microsecond of work.
const BUILD_TIME: TokenBucket = TokenBucket::new(Duration::from_micros(2), 25_000);

/// This suffices for a page of existing packs. During a mass change, packing a whole page again takes
/// far longer, and the result is soon outdated.
const BUSY_PAGE_WORK: Duration = Duration::from_millis(1);

/// A longer time probably includes a pause of the process, which must not stall a lone agent.
const WORK_MAX: Duration = Duration::from_millis(25);

/// Building pages gets an eighth of one thread's time, unless the pauses reach their maximum.
const TIME_PER_PAGE_WORK: u32 = 8;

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
    use tokio::time::timeout;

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

    #[tokio::test(start_paused = true)]
    async fn expensive_responses_are_built_in_order_with_pauses() {
        let (queue, started) = (BuildQueue::new(), Instant::now());
        let build = || {
            queue.charge(Duration::from_millis(10));
            started.elapsed().as_millis()
        };
        assert_eq!(join_all((0..6).map(|_| queue.run(build))).await, [0, 0, 0, 10, 30, 50]);
    }

    #[tokio::test(start_paused = true)]
    async fn pages_are_shortened_only_while_the_server_is_busy() {
        let (pacer, now) = (ResponsePacer::default(), Instant::now());
        // The process was paused while it built this page.
        assert_eq!(pacer.record_page(1_000, Duration::from_secs(60)), Duration::ZERO);
        assert_eq!([true, false].map(|is_new| pacer.start_page(is_new)), [None, None]);
        assert_eq!(pacer.record_page(1_000_000_000, Duration::ZERO), PREFETCH_PAUSE_MAX);
        assert_eq!(pacer.start_page(true), Some(now));
        assert_eq!(pacer.start_page(false), Some(now + BUSY_PAGE_WORK));
    }
}
