//! Parts of the program that run until it stops → started again where a panic ends them.
//!
//! A panic is a bug, and costs as little as it can: a request or a run of a check is [caught](catch) and answered with an
//! error; a [`Part`] pauses, and goes on with the state that it had. What cannot go on ends the process, so that whoever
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

pub use self::panic::{Panic, catch, catch_async, heard};
pub use self::process::{in_process, spawn_blocking};

/// A part of the program, and how it did until now.
pub struct Part {
    stop: CancellationToken,
    /// How long the next pause is.
    pause: Duration,
    /// Its entry in [`parts`].
    report: Arc<PartReport>,
}

/// What others may know of a [`Part`].
pub struct PartReport {
    /// What the log calls it.
    pub name: &'static str,
    pub begun: Instant,
    pub panics: AtomicU32,
}

/// The parts that run in this process, in the order of their starts.
pub fn parts() -> Vec<Arc<PartReport>> {
    lock(&PARTS).iter().filter_map(Weak::upgrade).collect()
}

impl Part {
    /// A part that the log calls so, and that runs until `stop`.
    #[must_use]
    pub fn new(name: &'static str, stop: &CancellationToken) -> Self {
        let report =
            Arc::new(PartReport { name, begun: Instant::now(), panics: AtomicU32::new(0) });
        let mut parts = lock(&PARTS);
        parts.retain(|part| 0 < part.strong_count());
        parts.push(Arc::downgrade(&report));
        Self { stop: stop.clone(), pause: PAUSE_MIN, report }
    }

    /// Runs it to its end; whether that was a panic, and it is to be run again. It has paused then, unless the stop came:
    /// a part that has something to do at the stop still does it.
    pub async fn has_panicked(&mut self, work: impl Future<Output = ()>) -> bool {
        let begun = Instant::now();
        let Err(panic) = catch_async(work).await else { return false };
        let pause = self.note(&panic, begun.elapsed());
        let is_stopping = self.stop.is_cancelled();
        self.stop.run_until_cancelled(sleep(pause)).await;
        !is_stopping
    }

    /// The same for a part that has a thread of its own. Unparking the thread ends the pause.
    pub fn has_panicked_here(&mut self, work: impl FnOnce()) -> bool {
        let begun = Instant::now();
        let Err(panic) = catch(work) else { return false };
        thread::park_timeout(self.note(&panic, begun.elapsed()));
        true
    }

    /// Says in the log that it panicked; how long to pause.
    fn note(&mut self, panic: &Panic, ran: Duration) -> Duration {
        let pause = if PAUSE_FORGOTTEN_AFTER <= ran { PAUSE_MIN } else { self.pause };
        self.pause = (pause * 2).min(PAUSE_MAX);
        self.report.panics.fetch_add(1, Ordering::Relaxed);
        let Panic { reason, place } = panic;
        tracing::error!(
            part = self.report.name, reason, place, next_start = %GoDuration(pause),
            "a part of the agent met a bug and is started again; please report it with this line"
        );
        pause
    }
}

static PARTS: Mutex<Vec<Weak<PartReport>>> = Mutex::new(Vec::new());

/// The pause after the first panic.
const PAUSE_MIN: Duration = Duration::from_millis(100);

/// The longest one: each begins with a line in the log.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// A part that ran so long begins with the shortest pause again.
const PAUSE_FORGOTTEN_AFTER: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests;
