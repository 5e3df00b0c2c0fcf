//! Tracks which agents of a datacenter are alive, like Consul's LAN gossip pool.
//!
//! An agent can join through any member. Members propagate updates and detect failures within
//! seconds. [`membership`] holds the state machine, which has no sockets or clock, and `driver.rs`
//! performs its I/O. [`coordinates`] estimates round-trip times. UDP datagrams carry probes and
//! updates. TCP streams carry full state exchanges, and liveness checks of members that do not
//! answer probes. While UDP is blocked, TCP also carries the datagrams (`fallback.rs`).
//!
//! The servers of all datacenters form a separate pool in the same way, like Consul's WAN pool.
//!
//! Messages are encrypted if the agents have a key ([`keyring`]). Limits are defined in
//! `model/limits/gossip.rs`.

mod pool;

mod timing;

mod error;

mod membership;

mod coordinates;

mod identity;

mod wire;

mod driver;

mod sockets;

mod join;

mod stream;

mod fallback;

mod inbound;

mod callback;

mod foreign;

mod keyring;

mod key_file;

mod log;

mod member_file;

mod clock;

pub use self::callback::CallbackOutcome;
pub use self::error::{GossipError, MISSED_ROTATION_REMEDY};
pub use self::fallback::BlockedUdp;
pub use self::keyring::Keyring;
pub use self::member_file::MemberFile;
pub use self::pool::{GossipPool, JoinOutcome, NameStatus, PoolOptions};
pub use self::sockets::{
    DatagramSocket, GossipStream, IoFuture, PoolSockets, StreamDialer, StreamListener,
};
pub use self::timing::{GossipTiming, LARGE_POOL_MIN, pause_after_pass};
#[doc(hidden)]
pub use self::wire::{is_valid_datagram, reencode_frame};

#[cfg(test)]
mod tests;
