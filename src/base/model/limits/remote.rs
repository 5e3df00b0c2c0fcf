//! Defines the limits for a client agent's catalog cache, and its timeouts for server requests.

use std::time::Duration;

/// Maximum number of services and nodes that a client agent subscribes to. The least recently used
/// are evicted.
pub const EXCERPTS_MAX: usize = 1_024;

/// Maximum number of ACL tokens that an agent in a secondary datacenter subscribes to in the
/// primary datacenter.
pub const PRIMARY_TOKENS_MAX: usize = 16_384;

/// Maximum number of nodes in a client agent's catalog cache, counting a node once per subscribed
/// service on it. A full cache uses a few tens of megabytes.
pub const EXCERPT_NODES_MAX: usize = 16_384;

/// Maximum number of instances in a cached service. Every query for a larger service is sent to a
/// server.
pub const EXCERPT_INSTANCES_MAX: usize = 4_096;

/// Maximum encoded size of the service and node data in one subscription response; the rest follows
/// in the next response. A service or node that alone exceeds this limit cannot be subscribed to.
pub const EXCERPTS_BYTES_MAX: usize = 4 * 1024 * 1024;

/// How long a client agent stays subscribed to a service or node that is not queried.
pub const EXCERPT_IDLE_MAX: Duration = Duration::from_secs(4 * 3_600);

/// How long a server holds a client agent's subscription request before it responds that nothing
/// has changed.
pub const SUBSCRIPTION_WAIT_MAX: Duration = Duration::from_secs(300);

/// How long a server waits for its catalog to reach the revision that a subscribing client agent
/// has already seen.
pub const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// Timeout for the first fetch of a service or node. DNS clients retry after about five seconds.
pub const FIRST_EXCERPT_TIMEOUT: Duration = Duration::from_secs(3);

/// Maximum number of services and nodes being fetched for the first time. Further requests fail
/// immediately.
pub const EXCERPTS_PENDING_MAX: usize = 1_024;

/// Maximum size of the file in which a client agent persists its catalog cache.
pub const EXCERPT_FILE_BYTES_MAX: u64 = 256 * 1024 * 1024;

/// A client agent compacts the change log of its persisted catalog cache once the log is larger
/// than both this size and the cache's snapshot file.
pub const EXCERPT_LOG_COMPACT_BYTES_MIN: u64 = 256 * 1024;

/// Capacity of a client agent's cache of DNS answers from servers, used while no server is
/// reachable.
pub const SERVER_ANSWER_CACHE_BYTES_MAX: usize = 1024 * 1024;

/// Default of `dns_config.prefetch_limit`: a client agent caches all services in advance if the
/// catalog has at most this many instances.
pub const PREFETCH_INSTANCES_DEFAULT: u32 = 10_000;

/// Maximum encoded size of the services that a client agent prefetches. Leaves space for the
/// subscribed services and nodes within `EXCERPT_FILE_BYTES_MAX`.
pub const PREFETCH_BYTES_MAX: usize = 128 * 1024 * 1024;

/// Amount of prefetched data per response. It is small so that it does not delay updates of
/// subscribed services.
pub const PREFETCH_PAGE_BYTES: usize = 256 * 1024;

/// Maximum interval between updates of the prefetched services.
pub const PREFETCH_PAUSE_MAX: Duration = Duration::from_secs(10);

/// How long the first query for a prefetched service waits for current data from a server before it
/// is answered from the prefetched data.
pub const PREFETCH_FALLBACK_AFTER: Duration = Duration::from_millis(300);

/// How long DNS queries wait for the catalog to become available after a server restarts. It
/// exceeds the 3 s after which a server without a leader serves the catalog from its disk.
pub const STORED_CATALOG_WAIT_MAX: Duration = Duration::from_secs(4);
