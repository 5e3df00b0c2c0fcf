//! Implements DNS: zone files, answering queries, and forwarding all other names to recursors.
//!
//! See `src/lib.rs` for a map of all crates and modules.

pub mod zone;

pub mod responder;

pub mod forward;
