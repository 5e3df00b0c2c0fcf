//! Records → a tree of sets, each record with its place, as far as they agree with each other.

use std::collections::BTreeMap;

use hickory_proto::rr::{Name, RData};
use lictor_base::model::limits::{ZONE_NAME_TYPES_MAX, ZONE_RECORDS_MAX};
use lictor_base::model::number::Ttl;

use crate::zone::findings::{Findings, Oddity};
use crate::zone::source::{Note, SourceMark};
use crate::zone::tree::{Branch, downward};
use crate::zone::word::spell_name;
use crate::zone::{field, layout};

/// The records of one name and type.
#[derive(Clone, Debug)]
pub(super) struct DraftSet {
    pub(super) code: u16,
    /// The TTL of all, where one has any.
    pub(super) ttl: Option<Ttl>,
    /// What they say, and where that was written.
    pub(super) data: Vec<(RData, SourceMark)>,
}

impl DraftSet {
    /// Where it was begun.
    pub(super) fn mark(&self) -> SourceMark {
        self.data.first().map_or(SourceMark { text: 0, at: 0 }, |(_, mark)| *mark)
    }
}

/// A record on its way into a zone.
pub(super) struct DraftRecord {
    pub(super) code: u16,
    /// Its TTL, unless the SOA says it.
    pub(super) ttl: Option<Ttl>,
    pub(super) data: RData,
    /// Where it was written.
    pub(super) mark: SourceMark,
}

/// The records of a zone, from the root down: which name is the zone's apex is known when its SOA came.
#[derive(Default)]
pub(super) struct ZoneDraft {
    pub(super) root: Branch<Vec<DraftSet>>,
    /// What denies names and types in a signed zone, with its signatures, by owner.
    pub(super) denials: BTreeMap<Name, Vec<DraftSet>>,
    /// The owner of the first SOA, and where that stands.
    pub(super) apex: Option<(Name, SourceMark)>,
    /// How many records there are.
    pub(super) records: usize,
}

impl ZoneDraft {
    /// Takes a record in.
    pub(super) fn add(&mut self, owner: &Name, record: DraftRecord, findings: &mut Findings) {
        self.records += 1;
        if ZONE_RECORDS_MAX < self.records {
            if self.records == ZONE_RECORDS_MAX + 1 {
                let text = format!("more than {ZONE_RECORDS_MAX} records");
                findings.faults.add(Note::new(record.mark, text).hint("split the zone"));
            }
            return;
        }
        if record.code == SOA && self.is_second_apex(owner, record.mark, findings) {
            return;
        }
        let sets = if is_denial(&record) {
            self.denials.entry(owner.clone()).or_default()
        } else {
            &mut self.root.grow(downward(owner)).value
        };
        let Some(set) = sets.iter_mut().find(|set| set.code == record.code) else {
            let DraftRecord { code, ttl, data, mark } = record;
            if sets.len() == ZONE_NAME_TYPES_MAX {
                let text =
                    format!("`{}` has more than {ZONE_NAME_TYPES_MAX} types", spell_name(owner));
                return findings.faults.add(Note::new(mark, text));
            }
            // Most sets have one record; a vector that grows would begin with room for four.
            let set = DraftSet { code, ttl, data: vec![(data, mark)] };
            sets.reserve_exact(1);
            sets.push(set);
            return;
        };
        // RFC 2181 §5.2: clients treat them so.
        if let (Some(before), Some(ttl)) = (set.ttl, record.ttl)
            && before != ttl
            // RFC 4034 §3: each has the TTL of what it signs.
            && record.code != RRSIG
        {
            let name = || format!("{} of `{}`", layout::word_of(record.code), spell_name(owner));
            findings.odd(Oddity::MixedTtl, record.mark, name);
        }
        set.ttl = set.ttl.into_iter().chain(record.ttl).min();
        set.data.push((record.data, record.mark));
    }

    /// Whether records beyond the limit were dropped, so that reading on is of no use.
    pub(super) fn is_full(&self) -> bool {
        ZONE_RECORDS_MAX < self.records
    }

    /// Makes the owner of the first SOA the apex, and says whether this one is of a name below it.
    fn is_second_apex(&mut self, owner: &Name, mark: SourceMark, findings: &mut Findings) -> bool {
        let Some((apex, first)) = &self.apex else {
            self.apex = Some((owner.clone(), mark));
            return false;
        };
        if apex == owner || !apex.zone_of(owner) {
            return false;
        }
        let note = Note::new(mark, "a second SOA, the first is at").other(*first);
        findings.faults.add(note.hint("write a zone into one file each"));
        true
    }
}

/// Whether a record denies names or types, or signs one that does.
fn is_denial(record: &DraftRecord) -> bool {
    let is_denial = |code| matches!(code, NSEC | NSEC3);
    is_denial(record.code)
        || record.code == RRSIG && field::covered(&record.data).is_some_and(is_denial)
}

const RRSIG: u16 = 46;

const NSEC: u16 = 47;

const NSEC3: u16 = 50;

/// The type that begins a zone.
pub(super) const SOA: u16 = 6;
