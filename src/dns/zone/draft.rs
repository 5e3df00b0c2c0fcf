//! Records → a tree of sets, each record with its place, as far as they agree with each other.

use std::collections::BTreeMap;

use hickory_proto::rr::{Name, RData};
use lictor_base::model::limits::{ZONE_NAME_TYPES_MAX, ZONE_RECORDS_MAX};
use lictor_base::model::number::Ttl;

use crate::zone::diagnostics::{RecordAnomaly, ZoneDiagnostics};
use crate::zone::source::{Diagnostic, SourceMark};
use crate::zone::token::format_name;
use crate::zone::tree::{NameTree, labels_from_root};
use crate::zone::{field, layout};

/// The records of one name and type.
#[derive(Clone, Debug)]
pub(super) struct DraftRrset {
    pub(super) type_code: u16,
    /// The TTL of all, where one has any.
    pub(super) ttl: Option<Ttl>,
    /// What they say, and where that was written.
    pub(super) data: Vec<(RData, SourceMark)>,
}

impl DraftRrset {
    /// Where it was begun.
    pub(super) fn mark(&self) -> SourceMark {
        self.data.first().map_or(SourceMark { source: 0, offset: 0 }, |(_, mark)| *mark)
    }
}

/// A record on its way into a zone.
pub(super) struct DraftRecord {
    pub(super) type_code: u16,
    /// Its TTL, unless the SOA says it.
    pub(super) ttl: Option<Ttl>,
    pub(super) data: RData,
    /// Where it was written.
    pub(super) mark: SourceMark,
}

/// The records of a zone, from the root down: which name is the zone's apex is known when its SOA came.
#[derive(Default)]
pub(super) struct ZoneDraft {
    pub(super) root: NameTree<Vec<DraftRrset>>,
    /// What denies names and types in a signed zone, with its signatures, by owner.
    pub(super) nsec_records: BTreeMap<Name, Vec<DraftRrset>>,
    /// The owner of the first SOA, and where that stands.
    pub(super) apex: Option<(Name, SourceMark)>,
    /// How many records there are.
    pub(super) record_count: usize,
}

impl ZoneDraft {
    /// Takes a record in.
    pub(super) fn add(
        &mut self,
        owner: &Name,
        record: DraftRecord,
        diagnostics: &mut ZoneDiagnostics,
    ) {
        self.record_count += 1;
        if ZONE_RECORDS_MAX < self.record_count {
            if self.record_count == ZONE_RECORDS_MAX + 1 {
                let message = format!("more than {ZONE_RECORDS_MAX} records");
                diagnostics
                    .errors
                    .add(Diagnostic::new(record.mark, message).hint("split the zone"));
            }
            return;
        }
        if record.type_code == SOA && self.register_soa(owner, record.mark, diagnostics) {
            return;
        }
        let sets = if is_denial(&record) {
            self.nsec_records.entry(owner.clone()).or_default()
        } else {
            &mut self.root.get_or_insert(labels_from_root(owner)).value
        };
        let Some(set) = sets.iter_mut().find(|set| set.type_code == record.type_code) else {
            let DraftRecord { type_code, ttl, data, mark } = record;
            if sets.len() == ZONE_NAME_TYPES_MAX {
                let message =
                    format!("`{}` has more than {ZONE_NAME_TYPES_MAX} types", format_name(owner));
                return diagnostics.errors.add(Diagnostic::new(mark, message));
            }
            // Most sets have one record; a vector that grows would begin with room for four.
            let set = DraftRrset { type_code, ttl, data: vec![(data, mark)] };
            sets.reserve_exact(1);
            sets.push(set);
            return;
        };
        // RFC 2181 §5.2: clients treat them so.
        if let (Some(previous), Some(ttl)) = (set.ttl, record.ttl)
            && previous != ttl
            // RFC 4034 §3: each has the TTL of what it signs.
            && record.type_code != RRSIG
        {
            let name = || {
                format!(
                    "{} of `{}`",
                    layout::format_type_code(record.type_code),
                    format_name(owner)
                )
            };
            diagnostics.record_anomaly(RecordAnomaly::MixedTtl, record.mark, name);
        }
        set.ttl = set.ttl.into_iter().chain(record.ttl).min();
        set.data.push((record.data, record.mark));
    }

    /// Whether records beyond the limit were dropped, so that reading on is of no use.
    pub(super) fn is_full(&self) -> bool {
        ZONE_RECORDS_MAX < self.record_count
    }

    /// Makes the owner of the first SOA the apex, and says whether this one is of a name below it.
    fn register_soa(
        &mut self,
        owner: &Name,
        mark: SourceMark,
        diagnostics: &mut ZoneDiagnostics,
    ) -> bool {
        let Some((apex, first)) = &self.apex else {
            self.apex = Some((owner.clone(), mark));
            return false;
        };
        if apex == owner || !apex.zone_of(owner) {
            return false;
        }
        let diagnostic = Diagnostic::new(mark, "a second SOA, the first is at").related(*first);
        diagnostics.errors.add(diagnostic.hint("write a zone into one file each"));
        true
    }
}

/// Whether a record denies names or types, or signs one that does.
fn is_denial(record: &DraftRecord) -> bool {
    let is_denial = |type_code| matches!(type_code, NSEC | NSEC3);
    is_denial(record.type_code)
        || record.type_code == RRSIG && field::type_covered(&record.data).is_some_and(is_denial)
}

const RRSIG: u16 = 46;

const NSEC: u16 = 47;

const NSEC3: u16 = 50;

/// The type that begins a zone.
pub(super) const SOA: u16 = 6;
