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
//!   delegation hides, are left out or put right, and each [`Oddity`] is one warning with their number.
//! - All that is wrong with a file is reported together, each with file, line and column, at most
//!   [`ERRORS_COLLECTED_MAX`]; a zone with a fault is not taken.
//! - Text of any kind, also half-written or binary, costs time in proportion to its length, and so do the
//!   records that it makes.
//! - A lookup costs a hash probe for each label that it walks down, whatever the number of names.
//! - Both forms of data, text and `\#` bytes, are read by one table of fields ([`layout`]) into the same
//!   bytes, and then by hickory; hickory's own text readers are not used, since they know neither relative
//!   names in every type, nor where in a line something is wrong, nor DNAME, LOC, URI, RP and `TYPEn`.
//!
//! Words: a `Set` is the records of one name and type (the RFCs' RRset). A `Cut` is a name that is delegated to other
//! servers.
//!
//! Deliberately absent: files and folders, which come in through [`Files`]; classes other than IN;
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

mod word;

mod layout;

mod field;

mod location;

mod parameters;

mod rare;

mod bare;

mod proof;

mod show;

mod reader;

mod generate;

mod findings;

mod draft;

mod check;

mod pointers;

mod tree;

mod set;

mod chain;

mod lookup;

mod prove;

mod zones;

mod dynamic;

mod soundness;

mod substitution;

mod rdata;

mod message;

pub use self::dynamic::read_data;
pub use self::findings::{OddRecords, Oddity};
pub use self::lookup::{End, Glue, Referral, StaticZone, Step, ZoneAnswer};
pub use self::message::decode_message;
pub use self::prove::{Proof, ProofRecord};
pub use self::rdata::{decompress_rdata, fold_rdata};
pub use self::set::Set;
pub use self::show::{show_data, type_code, type_word};
pub use self::soundness::is_sound;
pub use self::source::{File, Files, NoFiles};
#[cfg(test)]
pub(crate) use self::tree::probes;
pub use self::word::spell_name;
pub use self::zones::{ApexIndex, Zones};

pub mod fixture;

use hickory_proto::rr::Name;
use lictor_base::model::config_error::ConfigError;

use self::lexer::Word;
use self::reader::ZoneReader;

/// A zone that was read.
#[derive(Clone, Debug)]
pub struct Parsed {
    pub zone: StaticZone,
    /// What is odd about it, in the order of the files.
    pub warnings: Vec<ConfigError>,
    /// Records that are odd in the same way.
    pub odd: OddRecords,
}

/// A zone that was not taken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    /// What is wrong with it, in the order of the files; never nothing.
    pub faults: Vec<ConfigError>,
    /// What is odd about it.
    pub warnings: Vec<ConfigError>,
    /// Records that are odd in the same way.
    pub odd: OddRecords,
}

/// Reads a zone from the bytes of a master file (RFC 1035 §5).
///
/// `name` is what faults call the file and what [`Files::read`] is told that an `$INCLUDE` stands in;
/// `origin` holds until the first `$ORIGIN`. The zone's apex is the owner of its SOA.
///
/// # Errors
/// [`Refused`] with all that is wrong.
pub fn parse(
    name: &str,
    bytes: &[u8],
    origin: Option<&Name>,
    files: &mut dyn Files,
) -> Result<Parsed, Refused> {
    let mut reader = ZoneReader::new(files);
    reader.read(name, bytes, origin.cloned());
    let ZoneReader { texts, mut findings, draft, .. } = reader;
    let zone = check::finish(draft, &mut findings);
    let (warnings, odd) = (texts.resolve(&findings.warnings), findings.odd_records(&texts));
    match zone {
        Some(zone) => Ok(Parsed { zone, warnings, odd }),
        None => Err(Refused { faults: texts.resolve(&findings.faults), warnings, odd }),
    }
}

/// The zone that a text names, as `example.test`: absolute, also without a dot at its end.
#[must_use]
pub fn zone_name(text: &str) -> Option<Name> {
    word::name(Word { at: 0, raw: text, is_quoted: true }, Some(&Name::root())).ok()
}

/// A name as the configuration and the catalog spell it: in lower case, with the last dot.
#[must_use]
pub fn folded_name(name: &Name) -> String {
    spell_name(&name.to_lowercase())
}

#[cfg(test)]
pub mod tests;
