//! Bounds of the pool of agents.

use std::time::Duration;

/// Members that an agent keeps, whatever their status. Each may take 1 KiB.
pub const MEMBERS_MAX: usize = 32_768;

/// Tags of a member, in bytes, encoded (Serf: 512): they share datagrams with other news.
pub const MEMBER_TAGS_BYTES_MAX: usize = 512;

/// Members that an agent writes down, to find one of them when it starts again.
pub const MEMBERS_PERSISTED_MAX: usize = 512;

/// The file in which they stand, in bytes.
pub const MEMBER_FILE_BYTES_MAX: u64 = 256 * 1024;

/// Largest datagram between agents, in bytes: it crosses a network with an MTU of 1,500 bytes in one piece.
pub const GOSSIP_DATAGRAM_BYTES_MAX: usize = 1_400;

/// One frame on a stream between agents, in bytes. A state of many members takes several.
pub const GOSSIP_FRAME_BYTES_MAX: usize = 64 * 1024;

/// User events that an agent remembers, so that each counts once.
pub const EVENTS_SEEN_MAX: usize = 4_096;

/// User events that an agent passes on at one time. Of more, the latest ones spread.
pub const EVENT_BROADCASTS_MAX: usize = 512;

/// User events of other agents that wait to be looked at; one beyond them is lost.
pub const EVENTS_WAITING_MAX: usize = 1_024;

/// Streams that other agents may have open at one time: hundreds join at once when the power is back.
pub const GOSSIP_STREAMS_MAX: usize = 1_024;

/// Those of one address. Several agents may share a machine.
pub const GOSSIP_STREAMS_PER_ADDRESS_MAX: u32 = 16;

/// Time for one exchange of states over a stream, from its first byte to its last.
pub const GOSSIP_STREAM_TIMEOUT: Duration = Duration::from_secs(10);

/// Outgoing TCP connections that carry datagrams while UDP is blocked. Further datagrams are dropped.
pub const GOSSIP_FALLBACK_STREAMS_MAX: usize = 64;

/// Those to one member. Stays below [`GOSSIP_STREAMS_PER_ADDRESS_MAX`], so that liveness checks are still accepted.
pub const GOSSIP_FALLBACK_STREAMS_PER_MEMBER_MAX: usize = 8;

/// Datagrams in the response on such a connection.
pub const GOSSIP_FALLBACK_REPLIES_MAX: usize = 4;

/// Lifetime of such a connection. It needs two round trips.
pub const GOSSIP_FALLBACK_TIMEOUT: Duration = Duration::from_secs(3);
