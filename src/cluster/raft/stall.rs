//! Tracks overdue disk I/O.
//!
//! A stall is not a failure: the I/O is still pending, and its result is valid whenever it arrives.
//! No operation is cancelled and no file is reopened, so the server resumes as soon as the disk
//! does. A stall that reaches [`HANG_THRESHOLD`] is a hang, during which the server rejects work
//! that would queue up behind the disk.

use std::io;
use std::pin::pin;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// Tracks the start time of each overdue disk operation.
#[derive(Default)]
pub(in crate::raft) struct StallTracker(watch::Sender<Vec<Instant>>);

/// Marks a disk operation as overdue until this guard is dropped.
struct StallGuard<'a> {
    stalls: &'a StallTracker,
    started: Instant,
}

impl StallTracker {
    /// Awaits a disk operation, and reports a stall if it takes longer than `limit`.
    pub(in crate::raft) async fn await_with_stall_detection<T>(
        &self,
        operation: impl Future<Output = T>,
        limit: Duration,
    ) -> T {
        let started = Instant::now();
        let mut operation = pin!(operation);
        match timeout(limit, operation.as_mut()).await {
            Ok(result) => result,
            Err(_elapsed) => self.record_stall_until_finished(operation, started).await,
        }
    }

    /// Awaits a write of `bytes` bytes, and reports a disk stall if it takes longer than
    /// `HANG_THRESHOLD` plus the time that a slow disk needs for that size.
    pub(in crate::raft) async fn await_write_and_detect_stall<T>(
        &self,
        operation: impl Future<Output = T>,
        bytes: impl FnOnce() -> u64,
    ) -> T {
        let started = Instant::now();
        let mut operation = pin!(operation);
        match with_disk_timeout(operation.as_mut(), bytes).await {
            Ok(result) => result,
            Err(_elapsed) => self.record_stall_until_finished(operation, started).await,
        }
    }

    async fn record_stall_until_finished<T>(
        &self,
        operation: impl Future<Output = T>,
        started: Instant,
    ) -> T {
        tracing::warn!(seconds = started.elapsed().as_secs(), "the disk is not responding");
        self.0.send_modify(|overdue| overdue.push(started));
        let _guard = StallGuard { stalls: self, started };
        let result = operation.await;
        tracing::info!(seconds = started.elapsed().as_secs(), "the disk is responding again");
        result
    }

    /// Returns how long the oldest overdue operation has been running.
    pub(in crate::raft) fn longest_current_stall(&self) -> Option<Duration> {
        self.0.borrow().iter().min().map(Instant::elapsed)
    }

    pub(in crate::raft) fn is_hung(&self) -> bool {
        self.longest_current_stall().is_some_and(|stall| HANG_THRESHOLD <= stall)
    }

    pub(in crate::raft) async fn wait_for_stall(&self) {
        // This cannot fail, because `self` owns the sender.
        let _ = self.0.subscribe().wait_for(|overdue| !overdue.is_empty()).await;
    }
}

impl Drop for StallGuard<'_> {
    fn drop(&mut self) {
        self.stalls.0.send_modify(|overdue| {
            if let Some(index) = overdue.iter().position(|started| *started == self.started) {
                overdue.swap_remove(index);
            }
        });
    }
}

/// Awaits a disk operation for at most [`HANG_THRESHOLD`] plus the time that a slow disk needs to
/// write `bytes`. `bytes` is called only if the threshold is exceeded.
///
/// # Errors
/// Returns [`io::ErrorKind::TimedOut`] on timeout.
pub(in crate::raft) async fn with_disk_timeout<T>(
    operation: impl Future<Output = T>,
    bytes: impl FnOnce() -> u64,
) -> io::Result<T> {
    let mut operation = pin!(operation);
    if let Ok(result) = timeout(HANG_THRESHOLD, operation.as_mut()).await {
        return Ok(result);
    }
    let extra = Duration::from_secs(bytes() / BYTES_PER_SECOND_MIN);
    let timed_out = |_elapsed| io::Error::new(io::ErrorKind::TimedOut, disk_hung_message());
    timeout(extra, operation).await.map_err(timed_out)
}

pub(in crate::raft) fn disk_hung_message() -> String {
    format!("the disk did not answer for {} s", HANG_THRESHOLD.as_secs())
}

/// The minimum duration after which a log write counts as stalled.
pub(in crate::raft) const STALL_THRESHOLD_MIN: Duration = Duration::from_secs(3);

/// How long a disk operation must be pending before the disk counts as hung and writes are
/// rejected. This allows for a 30 s disk request timeout and one retry.
const HANG_THRESHOLD: Duration = Duration::from_secs(60);

/// The lowest disk throughput that timeouts allow for.
const BYTES_PER_SECOND_MIN: u64 = 1024 * 1024;
