//! The agents of one datacenter × the network → who is alive: Consul's LAN pool.
//!
//! Agents find each other over any one of them, pass on what they learn, and notice within seconds who does not answer.
//! [`membership`] decides, without sockets or a clock, and `run.rs` does what it wants done. [`coordinates`] measures.
//! Datagrams carry probes and news; streams carry whole states, and ask the members that datagrams do not reach.
//! While UDP is blocked, TCP carries the datagrams too (`fallback.rs`).
//!
//! The servers of all datacenters form a pool of their own in the same way, Consul's WAN pool.
//!
//! Messages are encrypted if the agents have a key ([`keyring`]). Limits stand in `model/limits/gossip.rs`.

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

mod keyring;

mod key_file;

mod log;

mod member_file;

mod clock;

pub use self::error::GossipError;
pub use self::fallback::BlockedUdp;
pub use self::keyring::Keyring;
pub use self::member_file::MemberFile;
pub use self::pool::{GossipPool, JoinOutcome, PoolOptions};
pub use self::sockets::{
    DatagramSocket, GossipStream, IoFuture, PoolSockets, StreamDialer, StreamListener,
};
pub use self::timing::GossipTiming;
#[doc(hidden)]
pub use self::wire::{is_valid_datagram, reencode_frame};

#[cfg(test)]
mod tests;
