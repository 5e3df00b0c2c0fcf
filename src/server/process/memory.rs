//! Returns freed memory to the operating system, even while the process is idle.
//!
//! mimalloc releases memory that has been free for a few seconds, but only checks for it after many
//! allocations. A process that is idle after a load spike would therefore keep its peak memory.

use std::time::Duration;

pub(crate) async fn release_memory_periodically() {
    let mut clock = tokio::time::interval(INTERVAL);
    loop {
        clock.tick().await;
        // A forced collection would also release the memory that a busy process is about to reuse.
        mimalloc::collect(false);
    }
}

const INTERVAL: Duration = Duration::from_secs(1);
