//! Collects parsed records into a tree of RRsets, keeping each record's source position for
//! validation.

use std::collections::BTreeMap;

use hickory_proto::rr::{Name, RData};
use lictor_base::model::limits::{ZONE_NAME_TYPES_MAX, ZONE_RECORDS_MAX};
use lictor_base::model::number::Ttl;

use crate::zone::diagnostics::{RecordAnomaly, ZoneDiagnostics};
use crate::zone::source::{Diagnostic, SourceMark};
use crate::zone::token::format_name;
use crate::zone::tree::{NameTree, labels_from_root};
use crate::zone::{field, layout};

/// An RRset that has not been validated yet.
#[derive(Clone, Debug)]
pub(super) struct DraftRrset {
    pub(super) type_code: u16,
    /// The lowest TTL of the records, or `None` if no record has one.
    pub(super) ttl: Option<Ttl>,
    /// The data and source position of each record.
    pub(super) data: Vec<(RData, SourceMark)>,
}

impl DraftRrset {
    /// Returns the source position of the first record.
    pub(super) fn source_position(&self) -> SourceMark {
        self.data.first().map_or(SourceMark { source: 0, offset: 0 }, |(_, mark)| *mark)
    }
}

/// A parsed record that has not been added to a zone yet.
pub(super) struct DraftRecord {
    pub(super) type_code: u16,
    /// `None` if the file gives no TTL, in which case the SOA's minimum applies.
    pub(super) ttl: Option<Ttl>,
    pub(super) data: RData,
    pub(super) mark: SourceMark,
}

/// The records of a zone being parsed. The tree starts at the DNS root, because the apex is unknown
/// until the SOA is read.
#[derive(Default)]
pub(super) struct ZoneDraft {
    pub(super) root: NameTree<Vec<DraftRrset>>,
    /// NSEC and NSEC3 records and their signatures, by owner.
    pub(super) nsec_records: BTreeMap<Name, Vec<DraftRrset>>,
    /// The owner and source position of the first SOA record.
    pub(super) apex: Option<(Name, SourceMark)>,
    pub(super) record_count: usize,
}

impl ZoneDraft {
    /// Adds a record, reporting exceeded limits and TTL mismatches to `diagnostics`.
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
        if record.type_code == SOA
            && self.set_apex_or_report_nested_soa(owner, record.mark, diagnostics)
        {
            return;
        }
        let sets = if is_nsec_or_its_signature(&record) {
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
            // Most RRsets have one record, and pushing to an empty `Vec` would allocate space for
            // four.
            let set = DraftRrset { type_code, ttl, data: vec![(data, mark)] };
            sets.reserve_exact(1);
            sets.push(set);
            return;
        };
        // RFC 2181 §5.2: if the TTLs in an RRset differ, clients use the lowest.
        if let (Some(previous), Some(ttl)) = (set.ttl, record.ttl)
            && previous != ttl
            // RFC 4034 §3: each RRSIG has the TTL of the RRset that it covers, so their TTLs may
            // differ.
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

    /// Returns whether the record limit was exceeded, in which case parsing can stop.
    pub(super) fn is_over_record_limit(&self) -> bool {
        ZONE_RECORDS_MAX < self.record_count
    }

    /// Handles an SOA record. The first one sets the zone's apex. A later one below the apex would
    /// start another zone, so it is reported as an error. Returns `true` in that case, meaning that
    /// the record must be dropped.
    fn set_apex_or_report_nested_soa(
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
        diagnostics.errors.add(diagnostic.hint("put each zone in its own file"));
        true
    }
}

/// Returns whether `record` is an NSEC or NSEC3 record, or an RRSIG that covers one.
fn is_nsec_or_its_signature(record: &DraftRecord) -> bool {
    let is_denial = |type_code| matches!(type_code, NSEC | NSEC3);
    is_denial(record.type_code)
        || record.type_code == RRSIG && field::type_covered(&record.data).is_some_and(is_denial)
}

const RRSIG: u16 = 46;

const NSEC: u16 = 47;

const NSEC3: u16 = 50;

pub(super) const SOA: u16 = 6;
