//! Zone files → `StaticZone`s, and questions × `StaticZone` → what the zone knows.
//!
//! ```text
//!   bytes ─ source ─► text ─ lexer ─► entries ─ reader, generate ─► records ─► draft ─ check ─► StaticZone
//!                                                 │ layout × field: words → data
//!   name, type × StaticZone ─ lookup ─► Found { steps, end } ─ prove, chain ─► Proof
//! ```
//! Invariants
//! - The [`StaticZone`] of a file never changes, and keeps the rules of its kind: one SOA, NS at the apex, a CNAME
//!   alone, nothing but glue below a cut, nothing below a DNAME, one TTL in a set, no record twice.
//! - What two of BIND, NSD and Knot load is loaded. Records that break a rule without harm, as those that a
//!   delegation hides, are left out or put right, and each [`RecordAnomaly`] is one warning with their number.
//! - All that is wrong with a file is reported together, each with file, line and column, at most
//!   [`ERRORS_COLLECTED_MAX`]; a zone with a fault is not taken.
//! - Text of any kind, also half-written or binary, costs time in proportion to its length, and so do the
//!   records that it makes.
//! - A lookup costs a hash probe for each label that it walks down, whatever the number of names.
//! - Both forms of data, text and `\#` bytes, are read by one table of fields ([`layout`]) into the same
//!   bytes, and then by hickory; hickory's own text readers are not used, since they know neither relative
//!   names in every type, nor where in a line something is wrong, nor DNAME, LOC, URI, RP and `TYPEn`.
//!
//! Words: a `Rrset` is the records of one name and type (the RFCs' RRset). A `Cut` is a name that is delegated to other
//! servers.
//!
//! Deliberately absent: files and folders, which come in through [`IncludeResolver`]; classes other than IN;
//! signing: a zone that another program signed is served with its proofs.
//!
//! Refused although two of the three load it: a zero byte, since a file with one is no text; `\256`, a backslash
//! at a line's end, NULL as text and LOC sizes beyond RFC 1876, which they read in different ways; bytes that are no
//! data of a type that is read here; types of messages, since no client could read such an answer; and what is
//! beyond the limits.
//!
//! Limits: [`ZONE_BYTES_MAX`], [`ZONE_FILES_MAX`], [`ZONE_RECORDS_MAX`], [`ZONE_NAME_TYPES_MAX`],
//! [`ZONE_ENTRY_TOKENS_MAX`],
//! [`ZONE_INCLUDE_DEPTH_MAX`], [`GENERATE_STEPS_MAX`], [`ZONE_CNAME_CHAIN_MAX`].
//!
//! [`ERRORS_COLLECTED_MAX`]: lictor_base::model::limits::FAULTS_KEPT_MAX
//! [`ZONE_BYTES_MAX`]: lictor_base::model::limits::ZONE_BYTES_MAX
//! [`ZONE_FILES_MAX`]: lictor_base::model::limits::ZONE_FILES_MAX
//! [`ZONE_RECORDS_MAX`]: lictor_base::model::limits::ZONE_RECORDS_MAX
//! [`ZONE_NAME_TYPES_MAX`]: lictor_base::model::limits::ZONE_NAME_TYPES_MAX
//! [`ZONE_ENTRY_TOKENS_MAX`]: lictor_base::model::limits::ZONE_ENTRY_WORDS_MAX
//! [`ZONE_INCLUDE_DEPTH_MAX`]: lictor_base::model::limits::ZONE_INCLUDE_DEPTH_MAX
//! [`GENERATE_STEPS_MAX`]: lictor_base::model::limits::GENERATE_STEPS_MAX
//! [`ZONE_CNAME_CHAIN_MAX`]: lictor_base::model::limits::ZONE_CHAIN_MAX

mod source;

mod lexer;

mod token;

mod layout;

mod field;

mod loc;

mod svc_params;

mod rare_fields;

mod wire;

mod dnssec_fields;

mod presentation;

mod reader;

mod generate;

mod diagnostics;

mod draft;

mod validate;

mod targets;

mod tree;

mod rrset;

mod nsec_chain;

mod lookup;

mod dnssec_proof;

mod zones;

mod dynamic;

mod rdata_rules;

mod naptr_regexp;

mod rdata;

mod message;

pub use self::diagnostics::{AnomalyReport, RecordAnomaly};
pub use self::dnssec_proof::{DnssecProof, ProofRecord};
pub use self::dynamic::decode_rdata;
pub use self::lookup::{ChainRecord, GlueRrset, Referral, StaticZone, ZoneAnswer, ZoneOutcome};
pub use self::message::decode_message;
pub use self::presentation::{format_rdata, parse_type_mnemonic, type_mnemonic};
pub use self::rdata::{decompress_rdata, fold_rdata};
pub use self::rdata_rules::is_valid_rdata;
pub use self::rrset::Rrset;
pub use self::source::{IncludeResolver, IncludedFile, NoIncludes};
pub use self::token::format_name;
#[cfg(test)]
pub(crate) use self::tree::probes;
pub use self::zones::{ApexIndex, ZoneSet};

pub mod fixture;

use hickory_proto::rr::Name;
use lictor_base::model::config_error::ConfigError;

use self::lexer::ZoneToken;
use self::reader::ZoneReader;

/// A zone that was read.
#[derive(Clone, Debug)]
pub struct ParsedZone {
    pub zone: StaticZone,
    /// What is odd about it, in the order of the files.
    pub warnings: Vec<ConfigError>,
    /// Records that are odd in the same way.
    pub anomalies: AnomalyReport,
}

/// A zone that was not taken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ZoneParseError {
    /// What is wrong with it, in the order of the files; never nothing.
    pub errors: Vec<ConfigError>,
    /// What is odd about it.
    pub warnings: Vec<ConfigError>,
    /// Records that are odd in the same way.
    pub anomalies: AnomalyReport,
}

/// Reads a zone from the bytes of a master file (RFC 1035 §5).
///
/// `name` is what faults call the file and what [`IncludeResolver::read`] is told that an `$INCLUDE` stands in;
/// `origin` holds until the first `$ORIGIN`. The zone's apex is the owner of its SOA.
///
/// # Errors
/// [`ZoneParseError`] with all that is wrong.
pub fn parse(
    name: &str,
    bytes: &[u8],
    origin: Option<&Name>,
    files: &mut dyn IncludeResolver,
) -> Result<ParsedZone, ZoneParseError> {
    let mut reader = ZoneReader::new(files);
    reader.read(name, bytes, origin.cloned());
    let ZoneReader { sources, mut diagnostics, draft, .. } = reader;
    let zone = validate::build_zone(draft, &mut diagnostics);
    let (warnings, anomalies) =
        (sources.resolve(&diagnostics.warnings), diagnostics.anomaly_report(&sources));
    match zone {
        Some(zone) => Ok(ParsedZone { zone, warnings, anomalies }),
        None => Err(ZoneParseError {
            errors: sources.resolve(&diagnostics.errors),
            warnings,
            anomalies,
        }),
    }
}

/// The zone that a text names, as `example.test`: absolute, also without a dot at its end.
#[must_use]
pub fn parse_zone_name(text: &str) -> Option<Name> {
    token::parse_name(ZoneToken { offset: 0, raw: text, is_quoted: true }, Some(&Name::root())).ok()
}

/// A name as the configuration and the catalog spell it: in lower case, with the last dot.
#[must_use]
pub fn folded_name(name: &Name) -> String {
    format_name(&name.to_lowercase())
}

#[cfg(test)]
pub mod tests;
