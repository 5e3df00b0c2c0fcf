//! Provides the building blocks of all other crates: core types, task supervision, listeners,
//! connections, atomic file writes, TLS and platform-specific code.
//!
//! See `src/lib.rs` for a map of all crates and modules.

pub mod util;

pub mod model;

pub mod supervise;

pub mod problems;

pub mod accept;

pub mod network;

pub mod durable;

pub mod platform;

pub mod http_client;
pub mod tls;

pub mod fixture;
