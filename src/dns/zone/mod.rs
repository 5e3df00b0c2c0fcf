//! Parses zone files into [`StaticZone`]s and looks up names in them.
//!
//! A file is decoded (`source`), tokenized (`lexer`) and parsed into records (`reader`, `generate`,
//! `field`). The records are collected (`draft`) and checked (`validate`). `lookup` then answers
//! queries, and `dnssec_proof` adds the DNSSEC records.
//!
//! Invariants:
//! - The [`StaticZone`] of a file is immutable and well-formed: it has one SOA, NS records at the
//!   apex, no other data beside a CNAME, only glue below a zone cut (delegation), no records below
//!   a DNAME, one TTL per RRset, and no duplicates.
//! - A file that at least two of BIND, NSD and Knot accept is accepted. Harmless violations, such
//!   as records occluded by a delegation, are dropped or corrected, and each kind of
//!   [`RecordAnomaly`] yields one warning with a count.
//! - All errors in a file are reported together, with file, line and column, up to
//!   [`ERRORS_COLLECTED_MAX`]. A zone with any error is rejected.
//! - Parsing time is linear in the size of the input and of the records it generates, even for
//!   truncated or binary input.
//! - A lookup costs one hash probe per label visited, regardless of the size of the zone.
//! - Record data in text form and in generic `\#` form is converted to wire format using one field
//!   table ([`layout`]), and then decoded by hickory. hickory's text parsers are not used: they do
//!   not support relative names in every type, error columns, or DNAME, LOC, URI, RP and `TYPEn`.
//!
//! Out of scope: file I/O (see [`IncludeResolver`]), classes other than IN, and signing (see
//! [`crate::signer`]). A zone signed by another program is served with its DNSSEC records.
//!
//! The following are rejected even though two of the three servers accept them:
//! - a NUL byte, because such a file is not text;
//! - `\256`, a backslash at the end of a line, NULL records in text form, and LOC sizes beyond RFC
//!   1876, which the servers interpret differently;
//! - malformed generic data for a type that lictor interprets;
//! - meta-types, because no client could parse such an answer;
//! - input that exceeds a limit.
//!
//! Limits: [`ZONE_BYTES_MAX`], [`ZONE_FILES_MAX`], [`ZONE_RECORDS_MAX`], [`ZONE_NAME_TYPES_MAX`],
//! [`ZONE_ENTRY_TOKENS_MAX`], [`ZONE_INCLUDE_DEPTH_MAX`], [`GENERATE_STEPS_MAX`],
//! [`ZONE_CNAME_CHAIN_MAX`].
//!
//! [`ERRORS_COLLECTED_MAX`]: lictor_base::model::limits::ERRORS_COLLECTED_MAX
//! [`ZONE_BYTES_MAX`]: lictor_base::model::limits::ZONE_BYTES_MAX
//! [`ZONE_FILES_MAX`]: lictor_base::model::limits::ZONE_FILES_MAX
//! [`ZONE_RECORDS_MAX`]: lictor_base::model::limits::ZONE_RECORDS_MAX
//! [`ZONE_NAME_TYPES_MAX`]: lictor_base::model::limits::ZONE_NAME_TYPES_MAX
//! [`ZONE_ENTRY_TOKENS_MAX`]: lictor_base::model::limits::ZONE_ENTRY_TOKENS_MAX
//! [`ZONE_INCLUDE_DEPTH_MAX`]: lictor_base::model::limits::ZONE_INCLUDE_DEPTH_MAX
//! [`GENERATE_STEPS_MAX`]: lictor_base::model::limits::GENERATE_STEPS_MAX
//! [`ZONE_CNAME_CHAIN_MAX`]: lictor_base::model::limits::ZONE_CNAME_CHAIN_MAX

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
pub(crate) use self::message::decode_message_leniently;
pub use self::presentation::{format_rdata, parse_type_mnemonic, type_mnemonic};
pub use self::rdata::{decompress_rdata, lowercase_rdata_names};
pub use self::rdata_rules::is_valid_rdata;
pub use self::rrset::Rrset;
pub use self::source::{IncludeResolver, IncludedFile, NoIncludes};
pub use self::token::format_name;
#[cfg(test)]
pub(crate) use self::tree::probes;
pub use self::zones::{ApexIndex, ZoneSet};

pub mod fixture;

use hickory_proto::rr::Name;
use lictor_base::util::config_error::ConfigError;

use self::lexer::ZoneToken;
use self::reader::ZoneReader;

/// A successfully parsed zone and its warnings.
#[derive(Clone, Debug)]
pub struct ParsedZone {
    pub zone: StaticZone,
    /// Warnings in source order.
    pub warnings: Vec<ConfigError>,
    /// Recurring record problems, aggregated by kind.
    pub anomalies: AnomalyReport,
}

/// The diagnostics of a zone that was rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ZoneParseError {
    /// The zone that the file was meant to define: the owner of its SOA, or else its origin.
    pub apex: Option<Box<Name>>,
    /// Errors in source order. Never empty.
    pub errors: Vec<ConfigError>,
    pub warnings: Vec<ConfigError>,
    /// Recurring record problems, aggregated by kind.
    pub anomalies: AnomalyReport,
}

/// Parses a zone from a master file (RFC 1035 §5).
///
/// `name` identifies the file in diagnostics and is passed to [`IncludeResolver::read`] as the
/// including file. `origin` applies until the first `$ORIGIN`. The zone's apex is the owner of its
/// SOA.
///
/// # Errors
/// Returns a [`ZoneParseError`] with all errors found.
pub fn parse_zone_file(
    name: &str,
    bytes: &[u8],
    origin: Option<&Name>,
    files: &mut dyn IncludeResolver,
) -> Result<ParsedZone, ZoneParseError> {
    let mut reader = ZoneReader::new(files);
    reader.read(name, bytes, origin.cloned());
    let ZoneReader { sources, mut diagnostics, draft, first_origin, intended_apex, .. } = reader;
    let zone = validate::build_zone(draft, &mut diagnostics);
    let warnings = sources.to_errors_with_locations(&diagnostics.warnings);
    let anomalies = diagnostics.anomaly_report(&sources);
    match zone {
        Some(zone) => Ok(ParsedZone { zone, warnings, anomalies }),
        None => Err(ZoneParseError {
            apex: intended_apex.or_else(|| guess_apex(origin, first_origin)).map(Box::new),
            errors: sources.to_errors_with_locations(&diagnostics.errors),
            warnings,
            anomalies,
        }),
    }
}

/// Chooses between the origin that the caller gave, which may come from an arbitrary file name, and
/// the first `$ORIGIN`, which may be the parent of the apex.
fn guess_apex(given: Option<&Name>, first_origin: Option<Name>) -> Option<Name> {
    let given = given.filter(|given| first_origin.as_ref().is_none_or(|it| it.zone_of(given)));
    given.cloned().or(first_origin)
}

/// Parses a zone name such as `example.test`. The name is absolute even without a trailing dot.
#[must_use]
pub fn parse_zone_name(text: &str) -> Option<Name> {
    token::parse_name(ZoneToken { offset: 0, raw: text, is_quoted: true }, Some(&Name::root())).ok()
}

/// Formats a name as the configuration and the catalog store it: in lower case, with a trailing
/// dot.
#[must_use]
pub fn folded_name(name: &Name) -> String {
    format_name(&name.to_lowercase())
}

#[cfg(test)]
pub mod tests;
