//! Defines the limits for a client agent's catalog cache, and its timeouts for server requests.

use std::time::Duration;

/// Maximum number of services, nodes and tokens that an agent caches and receives updates for.
/// Beyond it, the least recently used are evicted.
pub const EXCERPTS_MAX: usize = 16_384;

/// Maximum estimated memory of those entries.
pub const EXCERPT_CACHE_BYTES_MAX: usize = 128 * 1024 * 1024;

/// Maximum number of other nodes that a client agent pins in its cache for alias checks.
pub const ALIASED_NODES_MAX: usize = 512;

/// Maximum number of instances that a service may have for a client agent to cache it. Every query
/// for a larger service is sent to a server.
pub const EXCERPT_INSTANCES_MAX: usize = 16_384;

/// Maximum encoded size of a cached service before its compression.
pub const EXCERPT_INFLATED_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Maximum encoded size of the services and nodes in one cache update from a server to a client
/// agent; the rest follows in the next update. A single service or node that exceeds this size
/// cannot be cached.
pub const EXCERPTS_BYTES_MAX: usize = 4 * 1024 * 1024;

/// How long a client agent stays subscribed to a service or node that is not queried.
pub const EXCERPT_IDLE_MAX: Duration = Duration::from_hours(4);

/// A client agent long-polls a server for changes to its cached services and nodes. After this long
/// without a change, the server sends an empty response.
pub const SUBSCRIPTION_WAIT_MAX: Duration = Duration::from_secs(300);

/// If a client agent has already seen a newer catalog revision than its server has, the server
/// waits at most this long to catch up.
pub const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a client agent waits for a server to return a service or node that is not cached yet.
/// DNS clients retry after about five seconds.
pub const FIRST_EXCERPT_TIMEOUT: Duration = Duration::from_secs(3);

/// Maximum number of uncached services and nodes that a client agent is fetching from a server at
/// once. Lookups of further ones fail immediately.
pub const EXCERPTS_PENDING_MAX: usize = 1_024;

/// Maximum size of the file in which a client agent persists its catalog cache.
pub const EXCERPT_FILE_BYTES_MAX: u64 = 256 * 1024 * 1024;

/// A client agent persists its catalog cache as a snapshot file plus a log of later changes. It
/// writes a new snapshot once the log is larger than both this size and the current snapshot.
pub const EXCERPT_LOG_COMPACT_BYTES_MIN: u64 = 256 * 1024;

/// Capacity of a client agent's cache of DNS answers from servers, used while no server is
/// reachable.
pub const SERVER_ANSWER_CACHE_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Default of `dns_config.prefetch_limit`: the number of instances that a client agent caches in
/// advance.
pub const PREFETCH_INSTANCES_DEFAULT: u32 = 100_000;

/// Maximum encoded size of the services that a client agent caches in advance, before any query for
/// them. They share a file of at most `EXCERPT_FILE_BYTES_MAX` with the services and nodes that are
/// cached on demand.
pub const PREFETCH_BYTES_MAX: usize = 128 * 1024 * 1024;

/// Amount of data per server response while a client agent downloads all services in advance. It is
/// small so that the download does not delay updates of the services that are being queried.
pub const PREFETCH_PAGE_BYTES: usize = 256 * 1024;

/// Maximum interval at which a client agent refreshes the services that it has cached in advance
/// but that have not been queried.
pub const PREFETCH_PAUSE_MAX: Duration = Duration::from_secs(10);

/// On the first query for a service that a client agent has cached in advance, how long it waits
/// for current data from a server. After that it answers from the possibly older cached data.
pub const PREFETCH_FALLBACK_AFTER: Duration = Duration::from_millis(300);

/// How long after a server's start DNS queries wait for its catalog to become available. A server
/// that finds no leader within 3 s serves the catalog stored on its disk, so this wait is slightly
/// longer.
pub const STORED_CATALOG_WAIT_MAX: Duration = Duration::from_secs(4);
