//! What clients control an agent with: its services and checks, logins, and the HTTP API.
//!
//! `src/lib.rs` has the map of all floors and rooms.

pub mod agent;

pub mod login;

pub mod api;
