//! The agents of one datacenter × the network → who is alive: Consul's LAN pool.
//!
//! Agents find each other over any one of them, pass on what they learn, and notice within seconds who does not answer.
//! [`membership`] decides, without sockets or a clock, and `run.rs` does what it wants done. [`coordinates`] measures.
//! Datagrams carry probes and news; streams carry whole states, and ask the members that datagrams do not reach.
//! While UDP is blocked, TCP carries the datagrams too (`fallback.rs`).
//!
//! The servers of all datacenters form a pool of their own in the same way, Consul's WAN pool.
//!
//! Messages are encrypted if the agents have a key ([`seal`]). Limits stand in `model/limits/gossip.rs`.

mod pool;

mod timing;

mod fault;

mod membership;

mod coordinates;

mod identity;

mod wire;

mod run;

mod sockets;

mod join;

mod stream;

mod fallback;

mod visitors;

mod seal;

mod key_file;

mod log;

mod member_file;

mod clock;

pub use self::fallback::BlockedUdp;
pub use self::fault::GossipFault;
pub use self::member_file::MemberFile;
pub use self::pool::{Joined, Pool, PoolOptions};
pub use self::seal::Seal;
pub use self::sockets::{
    DatagramSocket, Opening, PoolSockets, Stream, StreamDialer, StreamListener,
};
pub use self::timing::Timing;
#[doc(hidden)]
pub use self::wire::{read_datagram, rewrite_frame};

#[cfg(test)]
mod tests;
