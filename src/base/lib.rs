//! What all other floors use: the vocabulary, supervision of tasks, listeners, small files, TLS.
//!
//! `src/lib.rs` has the map of all floors and rooms.

pub mod model;

pub mod supervise;

pub mod accept;

pub mod durable;

pub mod tls;
