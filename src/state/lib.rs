//! Implements the replicated state: its contents, the commands that change it, access control, and
//! publication to readers.
//!
//! See `src/lib.rs` for a map of all crates and modules.

pub mod acl;

pub mod catalog;

pub mod publish;

pub mod cluster;

pub mod audit;

pub mod key_history;

pub mod diagnosis;
