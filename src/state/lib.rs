//! The replicated state: what it holds, how Commands change it, who may see it, and how readers get it.
//!
//! `src/lib.rs` has the map of all floors and rooms.

pub mod acl;

pub mod catalog;

pub mod publish;

pub mod cluster;
