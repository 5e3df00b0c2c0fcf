//! Catalog ⇄ `state.bin`, in the format of Consul's snapshots.
//!
//! The file is a header `{LastIndex}`, then records to its end: a type byte and one MessagePack value each. A structure is
//! a map by field name, in which a missing field is zero and an unknown one is ignored.
//!
//! Invariants
//! - What only lictor has stands in fields whose names begin with `Lictor`, so a catalog comes back as it was saved.
//! - Consul can restore all that is written: one record that it refuses would end its server ([`mod@consul_compat`]).
//! - No fault and no [`SkippedRecords`] shows a value that may be secret.

#[macro_use]
mod packed;

mod registration;

mod misc;

mod acl;

mod consul_compat;

mod save;

mod load;

mod dangling;

mod provenance;

pub use self::load::AclRuleParser;
pub(super) use self::load::load;
pub use self::provenance::{ArchiveProvenance, SkippedRecords};
pub(super) use self::save::state_reader;

/// The type bytes of the records that lictor writes or takes.
mod record_type {
    /// A node, perhaps with one service or one check.
    pub(super) const REGISTRATION: u8 = 0;
    pub(super) const KEY: u8 = 2;
    pub(super) const SESSION: u8 = 3;
    /// A token of Consul before 1.4.
    pub(super) const LEGACY_TOKEN: u8 = 4;
    pub(super) const TOMBSTONE: u8 = 5;
    pub(super) const COORDINATES: u8 = 6;
    pub(super) const PREPARED_QUERY: u8 = 7;
    pub(super) const AUTOPILOT: u8 = 9;
    /// Whether the first token may still be made, before Consul 1.4.
    pub(super) const LEGACY_BOOTSTRAP: u8 = 11;
    /// When a table last changed. It also carries the rows of tables that Consul does not have.
    pub(super) const INDEX: u8 = 16;
    pub(super) const TOKEN: u8 = 17;
    pub(super) const POLICY: u8 = 19;
    pub(super) const ROLE: u8 = 23;
    pub(super) const BINDING_RULE: u8 = 25;
    pub(super) const AUTH_METHOD: u8 = 27;
    /// Pieces of large writes that were under way.
    pub(super) const CHUNKS: u8 = 29;
}

/// The index that says that the first token was made. Without it, anybody could make a token that may do everything.
const ACL_BOOTSTRAP_INDEX: &str = "acl-token-bootstrap";

#[cfg(test)]
mod tests;
