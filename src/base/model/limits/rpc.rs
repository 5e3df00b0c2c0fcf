//! Defines the limits for RPC between agents.

use std::time::Duration;

/// Maximum size of a request or response body. Fits a command of [`super::COMMAND_BYTES_MAX`] plus
/// its envelope.
pub const RPC_BODY_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Maximum length of the error message for a refused call.
pub const RPC_REASON_BYTES_MAX: usize = 4 * 1024;

/// Bytes added to the body size of each RPC call when it is counted toward the memory limits for
/// in-flight calls, so that calls with tiny bodies are limited too.
pub const RPC_CALL_OVERHEAD_BYTES: usize = 1_024;

/// Maximum total size of the in-flight RPC calls on one connection. At the limit, no more calls are
/// read. A connection with no call in flight may always send one, whatever its size.
pub const RPC_CONNECTION_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Maximum total size of in-flight calls across all connections of one RPC traffic class (lane).
/// Further calls wait.
pub const RPC_LANE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Maximum number of bytes queued for writing on one RPC connection. Above it, no further calls are
/// sent or read on that connection until the queue shrinks.
pub const RPC_UNWRITTEN_BYTES_MAX: usize = 1024 * 1024;

/// Timeout for the handshake of an RPC connection, matching Consul's `rpc_handshake_timeout`.
pub const RPC_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of connections to the RPC port, if the file descriptor limit allows.
pub const RPC_CONNECTIONS_MAX: usize = 16_384;

/// Maximum number of RPC connections per client address (Consul's `rpc_max_conns_per_client`). An
/// agent opens one for each RPC traffic class.
pub const RPC_CONNECTIONS_PER_CLIENT_MAX: u32 = 100;

/// Maximum number of concurrent HTTP API requests that an agent forwards to a server over one
/// connection. A blocking query counts toward this limit for minutes.
pub const RELAYED_REQUESTS_MAX: u32 = 1_000;

/// Maximum number of connections that an agent opens to forward HTTP API requests to servers.
pub const RELAY_CONNECTIONS_MAX: usize = 10;

/// HTTP/2 flow control window for the body of one API request or response that is forwarded between
/// an agent and a server.
pub const RELAY_STREAM_WINDOW_BYTES: u32 = 128 * 1024;

/// HTTP/2 flow control window for all request bodies that a server receives on one connection over
/// which an agent forwards API requests. It covers every stream, so that bodies that wait for memory
/// cannot block the others.
pub const RELAY_CONNECTION_WINDOW_BYTES: u32 = RELAYED_REQUESTS_MAX * RELAY_STREAM_WINDOW_BYTES;
