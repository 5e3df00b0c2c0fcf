//! Defines the limits for the HTTP server and API.

use std::time::Duration;

/// Maximum size of a request body other than a KV value.
pub const HTTP_BODY_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Maximum size of the request for a plan, which has about 150 bytes for each instance.
pub const PLAN_BODY_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Time that a client has to send a request's body.
pub const HTTP_BODY_TIMEOUT: Duration = Duration::from_secs(60);

/// An idle HTTP connection is closed after at least this long, and at most twice this long. Go
/// clients reuse idle connections for 90 seconds, so a shorter timeout would make them write to
/// closed connections.
pub const HTTP_IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// Default limit on the request line plus headers, which `http_config.max_header_bytes` overrides.
pub const HTTP_HEAD_BYTES_MAX: usize = 64 * 1024;

/// Lowest allowed value of `http_config.max_header_bytes`. It equals the number of bytes that are
/// read from a connection at a time.
pub const HTTP_HEAD_SETTING_MIN: i64 = 8 * 1024;

/// Maximum `http_config.max_header_bytes` (Go's default).
pub const HTTP_HEAD_SETTING_MAX: i64 = 1024 * 1024;

/// Time that a client has to send the request line and headers, measured from their first byte. If
/// that byte was read together with the previous request (pipelining), `HTTP_IDLE_TIMEOUT` applies
/// instead.
pub const HTTP_HEAD_READ_TIMEOUT: Duration = Duration::from_secs(20);

/// Time that a client has to finish sending and disconnect after the final response on a
/// connection.
pub const HTTP_LINGER_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of bytes that the server reads and discards after its final response, while it
/// waits for the client to close the connection.
pub const HTTP_LINGER_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// A connection is closed if the client reads nothing of a pending response for this long, so that
/// responses are not buffered forever.
pub const HTTP_WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// Maximum total size of all request bodies in memory, not counting the first
/// `HTTP_BODY_EXEMPT_BYTES` of each. At the limit, the server stops reading bodies until memory is
/// freed.
pub const HTTP_BODIES_BUFFERED_BYTES_MAX: usize = 128 * 1024 * 1024;

/// The first this many bytes of each request body do not count toward
/// `HTTP_BODIES_BUFFERED_BYTES_MAX`, so that typical registrations and KV writes never wait for
/// memory.
pub const HTTP_BODY_EXEMPT_BYTES: usize = 16 * 1024;

/// Maximum total size of the responses in memory that clients have not read yet, not counting the
/// first `HTTP_UNREAD_EXEMPT_BYTES` of each. A response that would exceed it is replaced with an
/// error.
pub const HTTP_UNREAD_BYTES_MAX: u64 = 512 * 1024 * 1024;

/// The share of `HTTP_UNREAD_BYTES_MAX` that one client address may use.
pub const HTTP_CLIENT_UNREAD_BYTES_MAX: u64 = HTTP_UNREAD_BYTES_MAX / 4;

/// The first this many bytes of each response do not count toward `HTTP_UNREAD_BYTES_MAX`, the
/// memory limit for responses that clients have not read yet.
pub const HTTP_UNREAD_EXEMPT_BYTES: u64 = 64 * 1024;

/// Maximum number of concurrent requests on one HTTP/2 connection.
pub const HTTP2_STREAMS_MAX: u32 = 1_000;

/// The flow control window for the body of one HTTP/2 request.
pub const HTTP2_STREAM_WINDOW_BYTES: u32 = 128 * 1024;

/// Maximum number of concurrent HTTP/2 requests of one client address, unless
/// `limits.http_max_conns_per_client` allows more connections than that.
pub const HTTP2_CLIENT_STREAMS_MAX: u32 = 4_096;

/// Maximum number of concurrent HTTP/2 requests of all clients, unless the open-file limit allows
/// more connections than that.
pub const HTTP2_TOTAL_STREAMS_MAX: usize = 16_384;

/// Maximum number of streams that a client may reset on one HTTP/2 connection, at once and per
/// second. A reset frees a stream at no cost to the client (CVE-2023-44487).
pub const HTTP2_RESETS_MAX: u32 = 2 * HTTP2_STREAMS_MAX;

/// A read that visits more rows than this is large, and runs on the read pool.
pub const SMALL_READ_ROWS_MAX: usize = 256;

/// Maximum number of distinct large reads that wait for the read pool.
pub const LARGE_READS_QUEUED_MAX: usize = 2_048;

/// The share of `LARGE_READS_QUEUED_MAX` that one client address may use.
pub const CLIENT_LARGE_READS_QUEUED_MAX: usize = 256;

/// A connection that exceeds a connection limit is kept open briefly to send it an error response.
/// This is the maximum number of such connections at a time, per protocol. Further ones are closed
/// without a response.
pub const CONNECTIONS_REFUSED_MAX: usize = 64;

/// Maximum number of path prefixes in `http_config.block_endpoints`.
pub const HTTP_BLOCKED_ENDPOINTS_MAX: usize = 1_000;

/// Maximum number of networks in `http_config.allow_write_http_from`.
pub const HTTP_WRITE_NETWORKS_MAX: usize = 1_000;

/// Maximum length of a Unix socket path: 108 bytes including the trailing NUL (see unix(7)).
pub const SOCKET_PATH_BYTES_MAX: usize = 107;

/// Maximum wait time of a blocking query (`max_query_time`).
pub const BLOCKING_WAIT_MAX_MS: u64 = 600_000;

/// Wait time of a blocking query that does not set one (`default_query_time`).
pub const BLOCKING_WAIT_DEFAULT_MS: u64 = 300_000;

/// Maximum length of a request's `filter` expression.
pub const FILTER_BYTES_MAX: usize = 16 * 1024;

/// Maximum nesting depth of parentheses and `not` in a filter expression. For comparison, Consul
/// needs ten seconds for a filter with ten levels.
pub const FILTER_DEPTH_MAX: usize = 64;

/// Maximum number of comparisons in a filter. Each is evaluated for every item of the response.
pub const FILTER_COMPARISONS_MAX: usize = 512;

/// Maximum number of regular expressions in a filter.
pub const FILTER_PATTERNS_MAX: usize = 16;

/// Memory limit for each compiled regular expression in a filter, and separately for its match
/// cache.
pub const FILTER_PATTERN_BYTES_MAX: usize = 256 * 1024;

/// Maximum nesting of groups in a filter's regular expression.
pub const FILTER_PATTERN_DEPTH_MAX: u32 = 64;

/// Maximum number of distinct metric label values that come from client requests, such as a queried
/// tag or the name of an unknown service. Each value uses memory until the process exits, so
/// further values share one label.
pub const METRIC_LABEL_VALUES_MAX: usize = 1_024;

/// Maximum size of a file served from `ui_config.dir`.
pub const UI_FILE_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// Maximum number of `?cached` responses at a client agent, and also of its cached reads of keys.
pub const RESPONSE_CACHE_ENTRIES_MAX: usize = 4_096;

/// Maximum total size of the responses of either kind.
pub const RESPONSE_CACHE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// A client agent relays a larger response without caching it.
pub const CACHED_RESPONSE_BYTES_MAX: usize = 8 * 1024 * 1024;

/// A client agent relays a request with a longer URL without caching its response.
pub const CACHED_URL_BYTES_MAX: usize = 4 * 1024;

/// Maximum number of blocking queries that refresh a client agent's cached responses. Half of them
/// are reserved for responses that were requested more than once.
pub const CACHE_REFRESHES_MAX: usize = 1_024;

/// A client agent stops refreshing a response that has been unused for this long.
pub const CACHE_REFRESH_IDLE_TIME: Duration = Duration::from_secs(600);
