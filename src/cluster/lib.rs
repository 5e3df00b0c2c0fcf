//! How agents find each other and servers agree: calls, gossip, Raft, and what the leader does by itself.
//!
//! `src/lib.rs` has the map of all floors and rooms.

mod outbound;

pub mod rpc;

pub mod gossip;

pub mod raft;

pub mod remote;

pub mod leader;
