//! Parts of the program that run until it stops → started again where a panic ends them.
//!
//! A panic is a bug, and costs as little as it can: a request or a run of a check is [caught](catch_panic) and answered with an
//! error; a [`TaskSupervisor`] pauses, and goes on with the state that it had. What cannot go on ends the process, so that whoever
//! started it starts it again: see `RaftNode::ended`.
//!
//! ```text
//! let mut part = Part::new("cluster log", &stop);
//! while part.has_panicked(log.run(&stop)).await {}
//! ```

mod panic;

pub mod process;

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::thread;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::model::lock::lock;
use crate::model::time::GoDuration;

pub use self::panic::{CaughtPanic, catch_panic, catch_panic_async, intercept_panic};
pub use self::process::{in_current_process, spawn_blocking};

/// A part of the program, and how it did until now.
pub struct TaskSupervisor {
    stop: CancellationToken,
    /// How long the next pause is.
    backoff: Duration,
    /// Its entry in [`supervised_tasks`].
    task: Arc<SupervisedTask>,
}

/// What others may know of a [`TaskSupervisor`].
pub struct SupervisedTask {
    /// What the log calls it.
    pub name: &'static str,
    pub started_at: Instant,
    pub panics: AtomicU32,
}

/// The parts that run in this process, in the order of their starts.
pub fn supervised_tasks() -> Vec<Arc<SupervisedTask>> {
    lock(&TASKS).iter().filter_map(Weak::upgrade).collect()
}

impl TaskSupervisor {
    /// A part that the log calls so, and that runs until `stop`.
    #[must_use]
    pub fn new(name: &'static str, stop: &CancellationToken) -> Self {
        let task = Arc::new(SupervisedTask {
            name,
            started_at: Instant::now(),
            panics: AtomicU32::new(0),
        });
        let mut tasks = lock(&TASKS);
        tasks.retain(|entry| 0 < entry.strong_count());
        tasks.push(Arc::downgrade(&task));
        Self { stop: stop.clone(), backoff: BACKOFF_MIN, task }
    }

    /// Runs it to its end; whether that was a panic, and it is to be run again. It has paused then, unless the stop came:
    /// a part that has something to do at the stop still does it.
    pub async fn should_restart_after(&mut self, work: impl Future<Output = ()>) -> bool {
        let started = Instant::now();
        let Err(panic) = catch_panic_async(work).await else { return false };
        let backoff = self.record_panic(&panic, started.elapsed());
        let is_stopping = self.stop.is_cancelled();
        self.stop.run_until_cancelled(sleep(backoff)).await;
        !is_stopping
    }

    /// The same for a part that has a thread of its own. Unparking the thread ends the pause.
    pub fn should_restart_after_blocking(&mut self, work: impl FnOnce()) -> bool {
        let started = Instant::now();
        let Err(panic) = catch_panic(work) else { return false };
        thread::park_timeout(self.record_panic(&panic, started.elapsed()));
        true
    }

    /// Says in the log that it panicked; how long to pause.
    fn record_panic(&mut self, panic: &CaughtPanic, uptime: Duration) -> Duration {
        let backoff = if BACKOFF_RESET_AFTER <= uptime { BACKOFF_MIN } else { self.backoff };
        self.backoff = (backoff * 2).min(BACKOFF_MAX);
        self.task.panics.fetch_add(1, Ordering::Relaxed);
        let CaughtPanic { reason, location } = panic;
        tracing::error!(
            part = self.task.name, reason, place = location, next_start = %GoDuration(backoff),
            "a part of the agent met a bug and is started again; please report it with this line"
        );
        backoff
    }
}

static TASKS: Mutex<Vec<Weak<SupervisedTask>>> = Mutex::new(Vec::new());

/// The pause after the first panic.
const BACKOFF_MIN: Duration = Duration::from_millis(100);

/// The longest one: each begins with a line in the log.
const BACKOFF_MAX: Duration = Duration::from_secs(10);

/// A part that ran so long begins with the shortest pause again.
const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests;
