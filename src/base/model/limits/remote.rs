//! Bounds of an agent that is no server: what it holds of the catalog, and how long it waits for servers.

use std::time::Duration;

/// Services and nodes that an agent follows. Past it, those go that nobody has asked for the longest.
pub const EXCERPTS_MAX: usize = 1_024;

/// Tokens of the primary datacenter that an agent of another one follows.
pub const PRIMARY_TOKENS_MAX: usize = 16_384;

/// Nodes in all that an agent follows, each counted once for each service on it that is followed. An agent with as many
/// takes some tens of megabytes.
pub const EXCERPT_NODES_MAX: usize = 16_384;

/// Instances of a service that agents follow. Questions about a larger service go to a server each time.
pub const EXCERPT_INSTANCES_MAX: usize = 4_096;

/// Excerpts of one answer, in bytes, encoded. What has no room comes with the next answer; one that is larger alone
/// counts as too large to be followed.
pub const EXCERPTS_BYTES_MAX: usize = 4 * 1024 * 1024;

/// How long an agent follows what nobody asks for.
pub const EXCERPT_IDLE_MAX: Duration = Duration::from_secs(4 * 3_600);

/// How long a server waits for a change before it tells an agent that there was none.
pub const SUBSCRIPTION_WAIT_MAX: Duration = Duration::from_secs(300);

/// How long a server that knows less than the agent waits for the leader's news.
pub const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// Time for the first answer about a service or a node: DNS clients repeat a question after about five seconds.
pub const FIRST_EXCERPT_TIMEOUT: Duration = Duration::from_secs(3);

/// Services and nodes that an agent asks about for the first time at one moment; one beyond it fails at once.
pub const EXCERPTS_PENDING_MAX: usize = 1_024;

/// The file in which an agent keeps its excerpts, in bytes.
pub const EXCERPT_FILE_BYTES_MAX: u64 = 256 * 1024 * 1024;

/// Changes of excerpts that are kept beside that file before it is written anew, in bytes, however small it is.
pub const EXCERPT_LOG_COMPACT_BYTES_MIN: u64 = 256 * 1024;

/// Replies of servers to DNS questions that an agent keeps for times without servers, in bytes.
pub const SERVER_ANSWER_CACHE_BYTES_MAX: usize = 1024 * 1024;

/// Default of `dns_config.prefetch_limit`: the number of instances up to which a client agent prefetches all services.
pub const PREFETCH_INSTANCES_DEFAULT: u32 = 10_000;

/// Prefetched services, in bytes, encoded. It leaves space for the excerpts within [`EXCERPT_FILE_BYTES_MAX`].
pub const PREFETCH_BYTES_MAX: usize = 128 * 1024 * 1024;

/// Prefetched data in one answer, in bytes. It is small, so that it does not delay the changes of followed services.
pub const PREFETCH_PAGE_BYTES: usize = 256 * 1024;

/// The longest pause between two updates of the prefetched services.
pub const PREFETCH_PAUSE_MAX: Duration = Duration::from_secs(10);

/// How long the first query for a prefetched service waits for a server before the prefetched copy answers it.
pub const PREFETCH_FALLBACK_AFTER: Duration = Duration::from_millis(300);

/// How long after a server's restart DNS queries wait for its catalog. Without a leader it is published after 3 s.
pub const STORED_CATALOG_WAIT_MAX: Duration = Duration::from_secs(4);
