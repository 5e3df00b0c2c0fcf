//! Tracks disk I/O that is overdue.
//!
//! A stall is not a failure: the I/O is still pending, and its result is valid whenever it arrives. Nothing is cancelled or
//! reopened, so the server continues as soon as the disk does. A stall of [`HANG_THRESHOLD`] is a hang: the server then refuses
//! work that would queue up behind the disk.

use std::io;
use std::pin::pin;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// The start time of each overdue operation.
#[derive(Default)]
pub(in crate::raft) struct StallTracker(watch::Sender<Vec<Instant>>);

/// Counts an operation as overdue until it is dropped.
struct StallGuard<'a> {
    stalls: &'a StallTracker,
    started: Instant,
}

impl StallTracker {
    /// Awaits an operation, which is overdue after `limit`.
    pub(in crate::raft) async fn track<T>(
        &self,
        operation: impl Future<Output = T>,
        limit: Duration,
    ) -> T {
        let (started, mut operation) = (Instant::now(), pin!(operation));
        match timeout(limit, operation.as_mut()).await {
            Ok(result) => result,
            Err(_elapsed) => self.finish_overdue(operation, started).await,
        }
    }

    /// Awaits an operation that may write many bytes, which is overdue after the time that [`with_disk_timeout`] allows.
    pub(in crate::raft) async fn track_bulk<T>(
        &self,
        operation: impl Future<Output = T>,
        bytes: impl FnOnce() -> u64,
    ) -> T {
        let (started, mut operation) = (Instant::now(), pin!(operation));
        match with_disk_timeout(operation.as_mut(), bytes).await {
            Ok(result) => result,
            Err(_elapsed) => self.finish_overdue(operation, started).await,
        }
    }

    async fn finish_overdue<T>(&self, operation: impl Future<Output = T>, started: Instant) -> T {
        tracing::warn!(seconds = started.elapsed().as_secs(), "the disk is not responding");
        self.0.send_modify(|overdue| overdue.push(started));
        let _guard = StallGuard { stalls: self, started };
        let result = operation.await;
        tracing::info!(seconds = started.elapsed().as_secs(), "the disk is responding again");
        result
    }

    /// How long the oldest overdue operation has been running.
    pub(in crate::raft) fn longest_stall(&self) -> Option<Duration> {
        self.0.borrow().iter().min().map(Instant::elapsed)
    }

    pub(in crate::raft) fn is_hung(&self) -> bool {
        self.longest_stall().is_some_and(|stall| HANG_THRESHOLD <= stall)
    }

    /// Waits until an operation is overdue.
    pub(in crate::raft) async fn wait_for_stall(&self) {
        // The sender lives as long as `self`.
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

/// Awaits an operation for [`HANG_THRESHOLD`] plus the time that a slow disk needs for `bytes`, which is evaluated only if the
/// operation takes long.
///
/// # Errors
/// [`io::ErrorKind::TimedOut`] after that time.
pub(in crate::raft) async fn with_disk_timeout<T>(
    operation: impl Future<Output = T>,
    bytes: impl FnOnce() -> u64,
) -> io::Result<T> {
    let mut operation = pin!(operation);
    if let Ok(result) = timeout(HANG_THRESHOLD, operation.as_mut()).await {
        return Ok(result);
    }
    let extra = Duration::from_secs(bytes() / BYTES_PER_SECOND_MIN);
    let timed_out = |_elapsed| io::Error::new(io::ErrorKind::TimedOut, hang_message());
    timeout(extra, operation).await.map_err(timed_out)
}

pub(in crate::raft) fn hang_message() -> String {
    format!("the disk did not answer for {} s", HANG_THRESHOLD.as_secs())
}

/// The shortest time after which a write to the log is overdue.
pub(in crate::raft) const STALL_THRESHOLD_MIN: Duration = Duration::from_secs(3);

/// Disks give up on a request after 30 s, and retry it once.
const HANG_THRESHOLD: Duration = Duration::from_secs(60);

/// The throughput of the slowest disk.
const BYTES_PER_SECOND_MIN: u64 = 1024 * 1024;
