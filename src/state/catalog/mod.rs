//! Defines the replicated state (the catalog) and the commands that modify it.
//!
//! Invariants
//! - [`apply::apply`] is the only writer. It is deterministic, so replicas stay byte-identical:
//!   timestamps, IDs and random values arrive inside the command, maps are ordered, and there are
//!   no floats.
//! - Cloning a [`Catalog`] only increments a few reference counts; the clone shares its data with
//!   the original. A published clone ([`View`]) is immutable.
//! - Every instance references its node and checks, so readers need no joins.
//! - [`Catalog::find_violations`] checks every invariant between the maps and finds no violation after any
//!   command.
//!
//! A *backup* is the serialized state. An `Archive` is the compressed, checksummed snapshot file
//! that operators save. During a restore, the parts of a backup are *staged* in the catalog until
//! one command swaps in the new state.
//!
//! A client agent's catalog contains only [`excerpt`]s, and its [`View`] records which ones. Its
//! services and its nodes are cached separately, so they need not agree.
//!
//! This module deliberately does not use tokio, hickory, clocks, randomness or hash maps.

pub mod state;

pub mod zones;

pub mod command;

pub mod operation;

pub mod reply;

pub mod apply;

pub mod authorize;

pub mod lookup;

pub mod row;

pub mod chunk_reader;

pub mod backup;

pub mod archive;

pub mod view;

pub mod change_stamps;

pub mod excerpt;

pub mod delta;

pub mod digest;

mod new_output;

pub mod coordinates;

pub mod prepared;

pub mod pki;

mod maintenance;

pub mod failover;

pub mod selection;

pub mod plan;

mod external;
pub mod severity;

pub mod history;

mod level;

pub mod acl;

pub mod revocation;

pub mod diff;
mod edit;

mod edit_locks;

pub mod folders;

pub mod multi_map;

mod intern;

mod invariants;

pub mod fixture;

pub use self::command::Command;
pub use self::excerpt::{Excerpt, ExcerptKey};
pub use self::level::CommandLevel;
pub use self::reply::{LockFailure, Rejection, Reply};
pub use self::state::{Catalog, Instance};
pub use self::view::View;
