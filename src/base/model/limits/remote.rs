//! Defines the limits for a client agent's catalog cache, and its timeouts for server requests.

use std::time::Duration;

/// Maximum number of services and nodes that a client agent subscribes to. The least recently used
/// are evicted.
pub const EXCERPTS_MAX: usize = 1_024;

/// Maximum number of the primary datacenter's tokens that an agent in another datacenter subscribes
/// to.
pub const PRIMARY_TOKENS_MAX: usize = 16_384;

/// Maximum number of nodes across all cached excerpts, counting a node once per subscribed service
/// on it. This many use a few tens of megabytes.
pub const EXCERPT_NODES_MAX: usize = 16_384;

/// Maximum number of instances in a cached service. Every query for a larger service is sent to a
/// server.
pub const EXCERPT_INSTANCES_MAX: usize = 4_096;

/// Maximum encoded size of the excerpts in one response. The rest follow in the next response. A
/// single excerpt above this limit is too large to subscribe to.
pub const EXCERPTS_BYTES_MAX: usize = 4 * 1024 * 1024;

/// How long a client agent stays subscribed to an excerpt that is not queried.
pub const EXCERPT_IDLE_MAX: Duration = Duration::from_secs(4 * 3_600);

/// How long a server waits for a change before it responds that nothing has changed.
pub const SUBSCRIPTION_WAIT_MAX: Duration = Duration::from_secs(300);

/// How long a server whose catalog is older than the client agent's waits to catch up with the
/// leader.
pub const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// Timeout for the first fetch of a service or node. DNS clients retry after about five seconds.
pub const FIRST_EXCERPT_TIMEOUT: Duration = Duration::from_secs(3);

/// Maximum number of services and nodes being fetched for the first time. Further requests fail
/// immediately.
pub const EXCERPTS_PENDING_MAX: usize = 1_024;

/// Maximum size of the file in which a client agent persists its excerpts.
pub const EXCERPT_FILE_BYTES_MAX: u64 = 256 * 1024 * 1024;

/// Size that the excerpt change log must exceed before it is compacted, even if the excerpt file is
/// smaller.
pub const EXCERPT_LOG_COMPACT_BYTES_MIN: u64 = 256 * 1024;

/// Capacity of a client agent's cache of DNS answers from servers, used while no server is
/// reachable.
pub const SERVER_ANSWER_CACHE_BYTES_MAX: usize = 1024 * 1024;

/// Default of `dns_config.prefetch_limit`: the number of instances up to which a client agent
/// prefetches all services.
pub const PREFETCH_INSTANCES_DEFAULT: u32 = 10_000;

/// Maximum encoded size of the prefetched services. Leaves space for the excerpts within
/// [`EXCERPT_FILE_BYTES_MAX`].
pub const PREFETCH_BYTES_MAX: usize = 128 * 1024 * 1024;

/// Amount of prefetched data per response. It is small so that it does not delay updates of
/// subscribed services.
pub const PREFETCH_PAGE_BYTES: usize = 256 * 1024;

/// Maximum interval between updates of the prefetched services.
pub const PREFETCH_PAUSE_MAX: Duration = Duration::from_secs(10);

/// How long the first query for a prefetched service waits for a server before the prefetched copy
/// answers it.
pub const PREFETCH_FALLBACK_AFTER: Duration = Duration::from_millis(300);

/// How long DNS queries wait for the catalog after a server restarts. Without a leader, the stored
/// catalog is published after 3 s.
pub const STORED_CATALOG_WAIT_MAX: Duration = Duration::from_secs(4);
