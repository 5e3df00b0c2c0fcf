//! Defines the limits for gossip.

use std::time::Duration;

/// Maximum number of members that an agent tracks, in any status. Each may use 1 KiB.
pub const MEMBERS_MAX: usize = 32_768;

/// Maximum encoded size of a gossip member's tags, as in Serf. The tags must fit in one datagram
/// together with other gossip messages.
pub const MEMBER_TAGS_BYTES_MAX: usize = 512;

/// Maximum number of members that an agent persists in order to rejoin after a restart.
pub const MEMBERS_PERSISTED_MAX: usize = 512;

/// Maximum size of the file in which an agent persists the known gossip members, in order to rejoin
/// after a restart.
pub const MEMBER_FILE_BYTES_MAX: u64 = 256 * 1024;

/// Maximum size of a gossip datagram, chosen to avoid fragmentation at an MTU of 1,500 bytes.
pub const GOSSIP_DATAGRAM_BYTES_MAX: usize = 1_400;

/// An agent's budget for updates, checks of suspects and reconnections, while its probes succeed.
pub const GOSSIP_BYTES_PER_SECOND_MAX: u64 = 48_000;

/// That budget while its probes keep failing.
pub const GOSSIP_BYTES_PER_SECOND_MIN: u64 = 3_000;

/// Maximum size of a frame on a gossip stream. A large member list spans several frames.
pub const GOSSIP_FRAME_BYTES_MAX: usize = 64 * 1024;

/// Number of user events that an agent remembers for deduplication.
pub const EVENTS_SEEN_MAX: usize = 4_096;

/// Maximum number of user events that an agent broadcasts at a time. The newest events take
/// priority.
pub const EVENT_BROADCASTS_MAX: usize = 512;

/// Capacity of the queue of received user events. Further events are dropped.
pub const EVENTS_WAITING_MAX: usize = 1_024;

/// Maximum number of incoming gossip streams. Hundreds of agents may join at once after a power
/// outage.
pub const GOSSIP_STREAMS_MAX: usize = 1_024;

/// Maximum number of incoming gossip streams per IP address. Several agents may share a host.
pub const GOSSIP_STREAMS_PER_ADDRESS_MAX: u32 = 16;

/// Timeout for exchanging the complete member list with another agent over TCP (push/pull).
pub const GOSSIP_STREAM_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum number of outgoing connections for gossip over TCP, which replaces UDP while UDP is
/// blocked. At the limit, further gossip messages are dropped.
pub const GOSSIP_FALLBACK_STREAMS_MAX: usize = 64;

/// Maximum number of connections to one member for gossip over TCP, which replaces UDP while UDP is
/// blocked. The member accepts only `GOSSIP_STREAMS_PER_ADDRESS_MAX` connections from this host, so
/// this lower limit leaves some for liveness checks.
pub const GOSSIP_FALLBACK_STREAMS_PER_MEMBER_MAX: usize = 8;

/// When gossip uses TCP because UDP is blocked: the maximum number of gossip messages that a member
/// sends back in response to one message.
pub const GOSSIP_FALLBACK_REPLIES_MAX: usize = 4;

/// Timeout for sending a gossip datagram over TCP and reading the reply, which takes two round
/// trips including the handshake.
pub const GOSSIP_FALLBACK_TIMEOUT: Duration = Duration::from_secs(3);

/// Added to `node_failure_timeout` if a member's port is closed. Its machine is then running, and
/// its agent may be restarting.
pub const CLOSED_PORT_EXTRA_TIME: Duration = Duration::from_secs(1);

/// Maximum number of live but unreachable members that an agent keeps testing, and reports.
pub const UNREACHABLE_MEMBERS_MAX: usize = 8;

/// Minimum of the `node_failure_timeout` setting.
pub const NODE_FAILURE_TIMEOUT_MIN: Duration = Duration::from_secs(3);
