//! DNS: zone files, the answer to a query, and recursors for all other names.
//!
//! `src/lib.rs` has the map of all floors and rooms.

pub mod zone;

pub mod responder;

pub mod forward;
