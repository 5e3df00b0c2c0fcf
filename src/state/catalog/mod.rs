//! `Command × Catalog → Reply + Changes`: the replicated state, and the only code that writes it.
//!
//! Invariants
//! - [`apply::apply`] is the only writer. It is deterministic: time, identity and randomness arrive inside
//!   the Command, maps are ordered, and nothing is a float, so replicas stay byte-identical.
//! - A clone of a [`Catalog`] costs a few reference counts and shares all its parts with the original; a
//!   published clone ([`View`]) never changes.
//! - Every instance carries its node and checks, so a reader joins nothing.
//! - [`Catalog::audit`] knows every invariant between the maps and is empty after every command.
//!
//! Words: a backup is the whole state as bytes, and an `Archive` the compressed, checksummed snapshot that people
//! keep. The parts of a backup that is being restored are `Staged` in the catalog until one Command puts all in place.
//!
//! An agent that is no server has a catalog of [`excerpt`]s only, and its [`View`] knows which.
//!
//! Deliberately absent: tokio, hickory, clocks, randomness, hash maps.

pub mod state;

pub mod zones;

pub mod command;

pub mod operation;

pub mod reply;

pub mod apply;

pub mod lookup;

pub mod row;

pub mod chunk_reader;

pub mod backup;

pub mod archive;

pub mod view;

pub mod excerpt;

pub mod coordinates;

pub mod prepared;

mod level;

mod acl;

mod edit;

mod edit_locks;

mod intern;

mod audit;

pub mod fixture;

pub use self::command::Command;
pub use self::excerpt::{Excerpt, ExcerptKey};
pub use self::level::CommandLevel;
pub use self::reply::{LockFailure, Rejection, Reply};
pub use self::state::{Catalog, Instance};
pub use self::view::View;
