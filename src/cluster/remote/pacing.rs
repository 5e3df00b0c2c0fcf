//! Limits the work that a server does for its subscribers. Under load, each response is later and
//! carries more changes.

use std::time::Duration;

use lictor_base::model::limits::{PREFETCH_PAGE_BYTES, PREFETCH_PAUSE_MAX};
use lictor_base::supervise::Throttle;
use lictor_base::util::rate::TokenBucket;
use parking_lot::Mutex;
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

    /// Counts a response, and returns whether the agent may call again without a pause.
    pub(super) fn record_response(&self, keys: usize) -> bool {
        self.unbatched.charge(u32::try_from(1 + keys / KEYS_PER_RESPONSE_COST).unwrap_or(u32::MAX))
    }

    /// Returns whether prefetching must yield, because updates have recently waited to be built. After
    /// a mass change, each agent would otherwise download every service before the next one's turn.
    pub(super) fn is_overloaded(&self) -> bool {
        self.updates.last_backlog_at.lock().is_some_and(|it| it.elapsed() < OVERLOAD_MEMORY)
    }

    /// Counts a page of prefetched services, and returns the pause before the agent's next one.
    pub(super) fn record_page(&self, bytes: usize) -> Duration {
        // A shortened page counts in full, so that the pause grows with the number of agents.
        let bytes = if self.is_overloaded() { bytes.max(PREFETCH_PAGE_BYTES) } else { bytes };
        self.prefetched_bytes.reserve(u32::try_from(bytes).unwrap_or(u32::MAX), PREFETCH_PAUSE_MAX)
    }
}

/// Limits the building of responses to half of one thread's time. After a mass change, it would
/// otherwise occupy the runtime for seconds, and delay writes, gossip and the leader's verdicts.
pub(super) struct BuildQueue {
    work: Throttle,
    /// The first of the waiting calls holds this permit.
    head: Semaphore,
    last_backlog_at: Mutex<Option<Instant>>,
}

impl BuildQueue {
    fn new() -> Self {
        Self {
            work: Throttle::new(BUILD_TIME),
            head: Semaphore::new(1),
            last_backlog_at: Mutex::default(),
        }
    }

    /// Runs `build` at once, or after the earlier calls if the time is used up.
    pub(super) async fn run<T>(&self, build: impl FnOnce() -> T) -> T {
        let is_busy = self.head.available_permits() == 0 || !self.charge(Duration::ZERO).is_zero();
        let queued_at = Instant::now();
        let _permit = if is_busy { self.head.acquire().await.ok() } else { None };
        if BACKLOG_MIN <= queued_at.elapsed() {
            *self.last_backlog_at.lock() = Some(Instant::now());
        }
        if let Some(wait) = Some(self.charge(Duration::ZERO)).filter(|it| !it.is_zero()) {
            sleep(wait).await;
        }
        let started = Instant::now();
        let built = build();
        self.charge(started.elapsed());
        built
    }

    /// Returns the time until the next call may build.
    fn charge(&self, work: Duration) -> Duration {
        let tokens = u32::try_from(work.min(WORK_MAX).as_micros()).unwrap_or(u32::MAX);
        self.work.reserve(tokens, TURN_WAIT_MAX)
    }
}

/// A token is a microsecond of work.
const BUILD_TIME: TokenBucket = TokenBucket::new(Duration::from_micros(2), 25_000);

/// A longer time probably includes a pause of the process, which must not stall a lone agent.
const WORK_MAX: Duration = Duration::from_millis(25);

/// A few expensive responses wait less than this, so a small site is never overloaded.
const BACKLOG_MIN: Duration = Duration::from_millis(100);

/// This bridges the gaps between the batches of a mass change.
const OVERLOAD_MEMORY: Duration = Duration::from_secs(2);

/// The responses that a server sends before its subscribers pause between calls: 1,000 a second.
const UNBATCHED_RESPONSES: TokenBucket = TokenBucket::new(Duration::from_millis(1), 2_000);

/// Decoding and watching this many keys counts as one more response.
const KEYS_PER_RESPONSE_COST: usize = 32;

/// A single change reaches 2,000 subscribers at once. After that, each waits for its turn.
const TURNS: TokenBucket = TokenBucket::new(Duration::from_micros(500), 2_000);

const TURN_WAIT_MAX: Duration = Duration::from_millis(250);

const RESERVED_TURNS_MAX: u32 = 64;

/// A server sends 20 MB of prefetched services per second, unless the pauses reach their maximum.
const PREFETCHED_BYTES: TokenBucket = TokenBucket::new(Duration::from_nanos(50), 20_000_000);

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn calls_beyond_the_burst_are_paced_and_cancelled_ones_cost_little() {
        let pacer = ResponsePacer::default();
        let started = Instant::now();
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
        let queue = BuildQueue::new();
        let started = Instant::now();
        let build = || {
            queue.charge(Duration::from_millis(10));
            started.elapsed().as_millis()
        };
        assert_eq!(join_all((0..6).map(|_| queue.run(build))).await, [0, 0, 0, 10, 30, 50]);
    }

    #[tokio::test(start_paused = true)]
    async fn prefetch_pauses_beyond_its_bandwidth() {
        let pacer = ResponsePacer::default();
        let pauses = [20_000_000, 20_000_000, 1_000_000_000].map(|it| pacer.record_page(it));
        assert_eq!(pauses, [Duration::ZERO, Duration::from_secs(1), PREFETCH_PAUSE_MAX]);
    }

    #[tokio::test(start_paused = true)]
    async fn prefetch_yields_only_while_updates_wait() {
        let pacer = ResponsePacer::default();
        let pause_after = |agents| (0..agents).map(|_| pacer.record_page(1)).max().unwrap();
        let fill = async |queue: &BuildQueue, count| {
            join_all((0..count).map(|_| queue.run(|| queue.charge(WORK_MAX)))).await;
            pause_after(200)
        };
        assert_eq!(fill(&pacer.downloads, 9).await, Duration::ZERO);
        assert_eq!(fill(&pacer.updates, 3).await, Duration::ZERO);
        assert_eq!(fill(&pacer.updates, 9).await.as_secs(), 1);
        assert_eq!(pause_after(1_000), PREFETCH_PAUSE_MAX);
        sleep(PREFETCH_PAUSE_MAX + Duration::from_secs(1)).await;
        assert_eq!(pause_after(1_000), Duration::ZERO);
    }
}
