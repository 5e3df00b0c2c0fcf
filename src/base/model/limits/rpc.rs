//! Bounds of the calls between agents.

use std::time::Duration;

/// Largest body of a call or an answer, in bytes: room for a command of [`super::COMMAND_BYTES_MAX`] and what is said
/// around it.
pub const RPC_BODY_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Longest reason for which a call is refused, in bytes.
pub const RPC_REASON_BYTES_MAX: usize = 4 * 1024;

/// What a call costs beside its body where calls are bounded by bytes.
pub const RPC_CALL_OVERHEAD_BYTES: usize = 1_024;

/// Bytes of calls under way on one connection; beyond it no further call is read. One call is always taken.
pub const RPC_CONNECTION_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Bytes of calls under way on all connections of a lane together; a further call waits for its turn.
pub const RPC_LANE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Bytes that a connection has to write, beyond which no further call is sent or read.
pub const RPC_UNWRITTEN_BYTES_MAX: usize = 1024 * 1024;

/// Time for the first messages of a connection (Consul's `rpc_handshake_timeout`).
pub const RPC_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Connections to the RPC port, where the process may open files enough.
pub const RPC_CONNECTIONS_MAX: usize = 16_384;

/// Connections of one address (Consul's `rpc_max_conns_per_client`). An agent has one for each lane.
pub const RPC_CONNECTIONS_PER_CLIENT_MAX: u32 = 100;

/// Requests of its clients that an agent passes on over one connection at a time. A blocking query is one for minutes.
pub const RELAYED_REQUESTS_MAX: u32 = 1_000;

/// Connections on which an agent passes requests on.
pub const RELAY_CONNECTIONS_MAX: usize = 10;

/// Bytes of one body that an agent or a server may have sent before the other side has taken some.
pub const RELAY_STREAM_WINDOW_BYTES: u32 = 128 * 1024;

/// The same of all bodies that a server takes on one connection.
pub const RELAY_CONNECTION_WINDOW_BYTES: u32 = 4 * 1024 * 1024;
