//! Implements clustering: RPC, gossip, Raft, the client agent's catalog cache and the leader's
//! background work.
//!
//! See `src/lib.rs` for an overview of all crates and modules.

mod outbound;

pub mod rpc;

pub mod gossip;

pub mod raft;

pub mod raft_threads;

pub mod remote;

pub mod leader;

pub use self::outbound::connect_from;
