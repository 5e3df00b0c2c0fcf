//! Returns freed memory to the operating system, even while the process is idle.
//!
//! mimalloc releases memory that has been free for a second, but only checks for it when a large
//! block is freed. A process that is idle after a load spike frees no such block, and would
//! otherwise keep its peak memory.

use std::hint::black_box;
use std::time::Duration;

/// Periodically frees a large block, which makes the allocator release unused memory.
pub(crate) async fn release_memory_periodically() {
    let mut clock = tokio::time::interval(INTERVAL);
    loop {
        clock.tick().await;
        // The block is never written to, so it uses no physical memory.
        drop(black_box(Vec::<u8>::with_capacity(BLOCK_BYTES)));
    }
}

const INTERVAL: Duration = Duration::from_secs(1);

/// Large enough for mimalloc to give the block its own pages.
const BLOCK_BYTES: usize = 1024 * 1024;
