//! Provides the forwarder's only clock. It is monotonic, so that intervals do not jump when the
//! system time changes.

use lictor_base::model::time::Now;
use tokio::time::Instant;

/// A clock that measures the time since its creation.
#[derive(Debug)]
pub(in crate::forward) enum MonotonicClock {
    /// Tokio's clock. Times are measured from the stored instant.
    Running(Instant),
    /// A clock that tests advance manually, in milliseconds.
    #[cfg(test)]
    Manual(std::sync::atomic::AtomicU64),
}

impl MonotonicClock {
    pub(in crate::forward) fn start() -> Self {
        Self::Running(Instant::now())
    }

    pub(in crate::forward) fn now(&self) -> Now {
        match self {
            Self::Running(started) => Now::default().after(started.elapsed()),
            #[cfg(test)]
            Self::Manual(ms) => Now(ms.load(std::sync::atomic::Ordering::Relaxed)),
        }
    }
}
