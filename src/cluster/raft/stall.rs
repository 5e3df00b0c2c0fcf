//! Tracks disk I/O that is overdue.
//!
//! A stall is not a failure: the I/O is still pending, and its result is valid whenever it arrives. Nothing is cancelled or
//! reopened, so the server continues as soon as the disk does. A stall of [`HUNG_AFTER`] is a hang: the server then refuses
//! work that would queue up behind the disk.

use std::io;
use std::pin::pin;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// The start time of each overdue operation.
#[derive(Default)]
pub(in crate::raft) struct Stalls(watch::Sender<Vec<Instant>>);

/// Counts an operation as overdue until it is dropped.
struct StallGuard<'a> {
    stalls: &'a Stalls,
    begun: Instant,
}

impl Stalls {
    /// Awaits an operation, which is overdue after `limit`.
    pub(in crate::raft) async fn observe<T>(
        &self,
        operation: impl Future<Output = T>,
        limit: Duration,
    ) -> T {
        let (begun, mut operation) = (Instant::now(), pin!(operation));
        match timeout(limit, operation.as_mut()).await {
            Ok(result) => result,
            Err(_elapsed) => self.finish_overdue(operation, begun).await,
        }
    }

    /// Awaits an operation that may write many bytes, which is overdue after the time that [`time_limited`] allows.
    pub(in crate::raft) async fn observe_bulk<T>(
        &self,
        operation: impl Future<Output = T>,
        bytes: impl FnOnce() -> u64,
    ) -> T {
        let (begun, mut operation) = (Instant::now(), pin!(operation));
        match time_limited(operation.as_mut(), bytes).await {
            Ok(result) => result,
            Err(_elapsed) => self.finish_overdue(operation, begun).await,
        }
    }

    async fn finish_overdue<T>(&self, operation: impl Future<Output = T>, begun: Instant) -> T {
        tracing::warn!(seconds = begun.elapsed().as_secs(), "the disk is not responding");
        self.0.send_modify(|overdue| overdue.push(begun));
        let _guard = StallGuard { stalls: self, begun };
        let result = operation.await;
        tracing::info!(seconds = begun.elapsed().as_secs(), "the disk is responding again");
        result
    }

    /// How long the oldest overdue operation has been running.
    pub(in crate::raft) fn longest(&self) -> Option<Duration> {
        self.0.borrow().iter().min().map(Instant::elapsed)
    }

    pub(in crate::raft) fn is_hung(&self) -> bool {
        self.longest().is_some_and(|stall| HUNG_AFTER <= stall)
    }

    /// Waits until an operation is overdue.
    pub(in crate::raft) async fn stalled(&self) {
        // The sender lives as long as `self`.
        let _ = self.0.subscribe().wait_for(|overdue| !overdue.is_empty()).await;
    }
}

impl Drop for StallGuard<'_> {
    fn drop(&mut self) {
        self.stalls.0.send_modify(|overdue| {
            if let Some(index) = overdue.iter().position(|begun| *begun == self.begun) {
                overdue.swap_remove(index);
            }
        });
    }
}

/// Awaits an operation for [`HUNG_AFTER`] plus the time that a slow disk needs for `bytes`, which is evaluated only if the
/// operation takes long.
///
/// # Errors
/// [`io::ErrorKind::TimedOut`] after that time.
pub(in crate::raft) async fn time_limited<T>(
    operation: impl Future<Output = T>,
    bytes: impl FnOnce() -> u64,
) -> io::Result<T> {
    let mut operation = pin!(operation);
    if let Ok(result) = timeout(HUNG_AFTER, operation.as_mut()).await {
        return Ok(result);
    }
    let extra = Duration::from_secs(bytes() / BYTES_PER_SECOND_MIN);
    let timed_out = |_elapsed| io::Error::new(io::ErrorKind::TimedOut, hang_reason());
    timeout(extra, operation).await.map_err(timed_out)
}

pub(in crate::raft) fn hang_reason() -> String {
    format!("the disk did not answer for {} s", HUNG_AFTER.as_secs())
}

/// The shortest time after which a write to the log is overdue.
pub(in crate::raft) const STALL_MIN: Duration = Duration::from_secs(3);

/// Disks give up on a request after 30 s, and retry it once.
const HUNG_AFTER: Duration = Duration::from_secs(60);

/// The throughput of the slowest disk.
const BYTES_PER_SECOND_MIN: u64 = 1024 * 1024;
