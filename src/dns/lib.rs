//! Implements DNS: zone files and their signing, answering queries, and forwarding all other names
//! to recursors.
//!
//! See `src/lib.rs` for a map of all crates and modules.

pub mod zone;

pub mod signer;

pub mod responder;

pub mod forward;
