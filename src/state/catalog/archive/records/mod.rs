//! Converts the catalog to and from `state.bin` in Consul's snapshot format.
//!
//! The file is a `{LastIndex}` header followed by records, each a type byte and one MessagePack
//! value. Structs are maps keyed by field name. Missing fields are zero, and unknown fields are
//! reported ([`mod@lost_fields`]).
//!
//! Invariants
//! - lictor-specific data is stored in fields whose names begin with `Lictor`, so a catalog
//!   round-trips exactly.
//! - Consul can restore every record written here. A record that it rejects would crash its server
//!   ([`mod@consul_compat`]).
//! - Errors and [`SkippedRecords`] never include values that may be secret.

#[macro_use]
mod packed;

mod registration;

mod misc;

mod acl;

mod consul_compat;

mod save;

mod parse;

mod load;

mod dangling;

mod query_guard;

mod lost_fields;

mod json;

mod provenance;

pub(super) use self::json::decode_records;
pub use self::load::AclRuleParser;
pub(super) use self::load::load;
pub use self::parse::read_last_index;
pub use self::provenance::{ArchiveProvenance, SkippedRecords};
pub(super) use self::save::state_file_reader;

/// Type bytes of the records that lictor reads or writes.
mod record_type {
    /// A node, optionally with one service or one check.
    pub(super) const REGISTRATION: u8 = 0;
    pub(super) const KEY: u8 = 2;
    pub(super) const SESSION: u8 = 3;
    /// A token in the format used before Consul 1.4.
    pub(super) const LEGACY_TOKEN: u8 = 4;
    pub(super) const TOMBSTONE: u8 = 5;
    pub(super) const COORDINATES: u8 = 6;
    pub(super) const PREPARED_QUERY: u8 = 7;
    pub(super) const AUTOPILOT: u8 = 9;
    /// Records whether ACL bootstrap is still allowed. Used before Consul 1.4.
    pub(super) const LEGACY_BOOTSTRAP: u8 = 11;
    /// The type of a record that holds a table's last-modified index. lictor also embeds its own
    /// data, such as dynamic zones, in records of this type, because Consul ignores the extra
    /// fields.
    pub(super) const INDEX: u8 = 16;
    pub(super) const TOKEN: u8 = 17;
    pub(super) const POLICY: u8 = 19;
    pub(super) const ROLE: u8 = 23;
    pub(super) const BINDING_RULE: u8 = 25;
    pub(super) const AUTH_METHOD: u8 = 27;
    /// The type of the record in which Consul saves partly received writes that it had split across
    /// several Raft log entries.
    pub(super) const CHUNKS: u8 = 29;
}

/// Key of the index record that marks ACLs as bootstrapped. Without it, any client could create a
/// management token.
const ACL_BOOTSTRAP_INDEX: &str = "acl-token-bootstrap";

#[cfg(test)]
mod tests;
