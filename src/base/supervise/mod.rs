//! Restarts long-running components after a panic.
//!
//! A panic is a bug, and its impact should be as small as possible. A panic in a request or a check
//! run is [caught](catch_panic) and turned into an error. A [`TaskSupervisor`] backs off, then
//! restarts its component with the existing state. A component that cannot continue ends the
//! process, so that the service manager restarts it; see `RaftNode::wait_for_fatal_error`.
//!
//! ```text
//! let mut supervisor = TaskSupervisor::new("cluster log", &stop);
//! while supervisor.run_and_back_off_on_panic(log.run(&stop)).await {}
//! ```

pub mod repeats;

mod panic;

pub mod process;

mod group;
mod rate_window;
mod throttle;

mod log_throttle;

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::model::time::GoDuration;
use crate::util::backoff::Backoff;

pub use self::group::TaskGroup;
pub use self::log_throttle::LogThrottle;
pub use self::panic::{CaughtPanic, catch_panic, catch_panic_async, intercept_panic};
pub use self::process::{block_in_place, in_current_sim_process, spawn_blocking};
pub use self::rate_window::RateWindow;
pub use self::throttle::Throttle;

/// Tracks the panics of a long-running component and paces its restarts.
pub struct TaskSupervisor {
    stop: CancellationToken,
    backoff: Backoff,
    /// The status of this component, as listed by `supervised_tasks`.
    task: Arc<SupervisedTask>,
}

/// The name and status of a component that is restarted after a panic, as listed by
/// `supervised_tasks`.
pub struct SupervisedTask {
    /// The name used in log messages.
    pub name: &'static str,
    pub started_at: Instant,
    pub panics: AtomicU32,
}

/// Returns the components that are running in this process, in start order.
pub fn supervised_tasks() -> Vec<Arc<SupervisedTask>> {
    TASKS.lock().iter().filter_map(Weak::upgrade).collect()
}

impl TaskSupervisor {
    /// Creates a supervisor for a component that runs until `stop` is cancelled. `name` appears in
    /// log messages.
    #[must_use]
    pub fn new(name: &'static str, stop: &CancellationToken) -> Self {
        let task = Arc::new(SupervisedTask {
            name,
            started_at: Instant::now(),
            panics: AtomicU32::new(0),
        });
        let mut tasks = TASKS.lock();
        tasks.retain(|entry| 0 < entry.strong_count());
        tasks.push(Arc::downgrade(&task));
        Self { stop: stop.clone(), backoff: Backoff::new(BACKOFF_MIN, BACKOFF_MAX), task }
    }

    /// Runs `work`, and returns `true` if it panicked and should be restarted.
    ///
    /// Sleeps for the backoff before returning `true`. A shutdown during the backoff cuts it short,
    /// so that the component runs once more and can clean up.
    pub async fn run_and_back_off_on_panic(&mut self, work: impl Future<Output = ()>) -> bool {
        let started = Instant::now();
        let Err(panic) = catch_panic_async(work).await else { return false };
        let backoff = self.log_panic_and_compute_backoff(&panic, started.elapsed());
        let is_stopping = self.stop.is_cancelled();
        self.stop.run_until_cancelled(sleep(backoff)).await;
        !is_stopping
    }

    /// Blocking version of `run_and_back_off_on_panic`, for a component on its own thread. Unparking the
    /// thread cuts the backoff short.
    pub fn run_sync_and_back_off_on_panic(&mut self, work: impl FnOnce()) -> bool {
        let started = Instant::now();
        let Err(panic) = catch_panic(work) else { return false };
        thread::park_timeout(self.log_panic_and_compute_backoff(&panic, started.elapsed()));
        true
    }

    /// Logs a panic and returns the delay before the restart.
    fn log_panic_and_compute_backoff(&mut self, panic: &CaughtPanic, uptime: Duration) -> Duration {
        if BACKOFF_RESET_AFTER <= uptime {
            self.backoff.reset();
        }
        let backoff = self.backoff.next_delay();
        self.task.panics.fetch_add(1, Ordering::Relaxed);
        let CaughtPanic { reason, location } = panic;
        tracing::error!(
            part = self.task.name, reason, place = location, next_start = %GoDuration(backoff),
            "a component of the agent panicked and will be restarted; please report this bug with this line"
        );
        backoff
    }
}

static TASKS: Mutex<Vec<Weak<SupervisedTask>>> = Mutex::new(Vec::new());

/// Restart delay after the first panic.
const BACKOFF_MIN: Duration = Duration::from_millis(100);

/// Maximum restart delay. Every restart writes a log line.
const BACKOFF_MAX: Duration = Duration::from_secs(10);

/// The backoff is reset if the component ran this long without a panic.
const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests;
