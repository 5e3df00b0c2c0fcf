//! Applies dynamic DNS updates (RFC 2136 §3.2, §3.4.2).
//!
//! Prerequisites are evaluated here, in log order, so that only one of two clients can claim a name
//! that both saw as unused.

use std::collections::BTreeMap;

use imbl::OrdMap;
use lictor_base::model::limits::{
    DYNAMIC_NAME_BYTES_MAX, DYNAMIC_NAME_RECORDS_MAX, DYNAMIC_ZONE_BYTES_MAX,
    DYNAMIC_ZONE_RECORDS_MAX,
};
use lictor_base::model::number::Revision;
use lictor_base::model::zone_update::{
    UpdateOutcome, UpdatePrerequisite, ZoneChange, ZoneRecord, ZoneUpdate,
};

use crate::catalog::apply::is_newer_serial;
use crate::catalog::reply::{Changes, Reply, Topic};
use crate::catalog::row::RowKey;
use crate::catalog::state::Catalog;
use crate::catalog::zones::{DynamicZone, total_rdata_bytes};

pub(super) fn update_zone(
    catalog: &mut Catalog,
    _: Revision,
    update: &ZoneUpdate,
    changes: &mut Changes,
) -> Reply {
    if let Some(outcome) = catalog.previous_update_outcome(update.receipt) {
        return Reply::Updated(outcome);
    }
    // `update_receipts` remembers each signed update until its TSIG signature expires, so that a
    // replay is not applied twice. Judge expiry by the earlier of the leader's clock and this
    // update's signing time. Otherwise a leader with a fast clock would forget updates whose
    // signatures other servers still accept.
    let now = catalog.tables.clock.min(update.receipt.earliest_signing_time());
    while let Some(&(oldest, _)) = catalog.update_receipts.get_min()
        && oldest.until < now
    {
        catalog.update_receipts.remove(&oldest);
        changes.rows.insert(RowKey::Receipt(oldest));
    }
    let outcome = apply_zone_update_atomically(catalog, update, changes);
    catalog.update_receipts.insert(update.receipt, outcome);
    changes.rows.insert(RowKey::Receipt(update.receipt));
    Reply::Updated(outcome)
}

/// Applies an update to a copy of the zone, so that it is atomic (RFC 2136 §3.7).
fn apply_zone_update_atomically(
    catalog: &mut Catalog,
    update: &ZoneUpdate,
    changes: &mut Changes,
) -> UpdateOutcome {
    let apex = &update.zone;
    let before = catalog
        .zones
        .get(apex)
        .cloned()
        .unwrap_or_else(|| DynamicZone::new(apex, update.seed.clone()));
    if let Some(unmet) = update
        .prerequisites
        .iter()
        .find_map(|(name, it)| find_prerequisite_failure(before.records_at(name), it))
    {
        return unmet;
    }
    // An update can change one name thousands of times, so collect the edits per name, then copy
    // and sort each name's records only once.
    let mut edited = BTreeMap::new();
    let mut outcome = UpdateOutcome::Done;
    for (number, (name, change)) in update.changes.iter().enumerate() {
        let records = edited.entry(name).or_insert_with(|| before.records_at(name).to_vec());
        if !try_apply_record_change(records, change, name == apex) {
            outcome = UpdateOutcome::DoneWithout(number);
        }
    }
    let mut after = before.clone();
    let mut names = Vec::new();
    for (name, records) in edited {
        after.set_records(name, records);
        if before.records_at(name) != after.records_at(name) {
            names.push(name);
        }
    }
    let is_full = |records: &[ZoneRecord]| {
        DYNAMIC_NAME_RECORDS_MAX < records.len()
            || DYNAMIC_NAME_BYTES_MAX < total_rdata_bytes(records)
    };
    if names.iter().any(|name| is_full(after.records_at(name))) {
        return UpdateOutcome::NameFull;
    }
    if DYNAMIC_ZONE_RECORDS_MAX < after.record_count || DYNAMIC_ZONE_BYTES_MAX < after.rdata_bytes {
        return UpdateOutcome::ZoneFull;
    }
    // An update that only changes the letter case of names neither creates the zone nor advances its
    // SOA serial. Stored logs depend on that.
    let is_changed = names
        .iter()
        .any(|name| !is_same_ignoring_case(before.records_at(name), after.records_at(name)));
    if is_changed || !names.is_empty() && catalog.zones.contains_key(apex) {
        // RFC 2136 §3.6: advance the serial unless the update already did.
        let old = soa_serial(before.records_at(apex));
        if is_changed && soa_serial(after.records_at(apex)) == old {
            set_soa_serial(&mut after, apex, catalog.next_soa_serial(old));
        }
        after.is_reset &= !is_changed;
        catalog.zones.insert(apex.clone(), after);
        changes.rows.extend(
            names
                .into_iter()
                .chain([apex])
                .map(|name| RowKey::ZoneName(apex.clone(), name.clone())),
        );
        changes.topics.insert(Topic::Zones);
    }
    outcome
}

/// After a backup is restored, sets each dynamic zone's SOA serial higher than both its serial in
/// the backup and its serial in `before`, so that secondary DNS servers transfer the zone again.
pub(super) fn advance_zone_serials_after_restore(
    catalog: &mut Catalog,
    before: &OrdMap<String, DynamicZone>,
) {
    for (apex, mut zone) in catalog.zones.clone() {
        let restored_serial = soa_serial(zone.records_at(&apex));
        let newer = before
            .get(&apex)
            .map(|old| soa_serial(old.records_at(&apex)))
            .filter(|old| is_newer_serial(*old, restored_serial));
        set_soa_serial(&mut zone, &apex, catalog.next_soa_serial(newer.unwrap_or(restored_serial)));
        catalog.zones.insert(apex, zone);
    }
    // A zone that existed before the restore but is not in the backup loses its records. Keep its
    // SOA and NS records and advance the serial, so that secondary DNS servers transfer the emptied
    // zone.
    for (apex, old) in before.clone().relative_complement(catalog.zones.clone()) {
        let mut zone = DynamicZone::new(
            &apex,
            old.records_at(&apex)
                .iter()
                .filter(|it| matches!(it.kind, SOA | NS))
                .cloned()
                .collect(),
        );
        set_soa_serial(
            &mut zone,
            &apex,
            catalog.next_soa_serial(soa_serial(old.records_at(&apex))),
        );
        zone.is_reset = true;
        catalog.zones.insert(apex, zone);
    }
}

fn find_prerequisite_failure(
    records: &[ZoneRecord],
    prerequisite: &UpdatePrerequisite,
) -> Option<UpdateOutcome> {
    let rrset = |record_type: u16| {
        records.iter().filter(move |it| it.kind == record_type).map(|it| &it.data)
    };
    let (is_met, failure) = match prerequisite {
        UpdatePrerequisite::Present(None) => (!records.is_empty(), UpdateOutcome::NameAbsent),
        UpdatePrerequisite::Absent(None) => (records.is_empty(), UpdateOutcome::NamePresent),
        UpdatePrerequisite::Present(Some(record_type)) => {
            (rrset(*record_type).next().is_some(), UpdateOutcome::SetAbsent)
        }
        UpdatePrerequisite::Absent(Some(record_type)) => {
            (rrset(*record_type).next().is_none(), UpdateOutcome::SetPresent)
        }
        UpdatePrerequisite::Equal(record_type, data) => {
            (rrset(*record_type).eq(data), UpdateOutcome::SetAbsent)
        }
    };
    (!is_met).then_some(failure)
}

/// Compares two lists of records, ignoring the letter case of names in their data.
fn is_same_ignoring_case(one: &[ZoneRecord], other: &[ZoneRecord]) -> bool {
    let key = |record: &ZoneRecord| (record.kind, record.ttl, record.data.clone());
    one.iter().map(key).eq(other.iter().map(key))
}

/// Changes the records of a name. Returns `false` and changes nothing if a CNAME would coexist with
/// other types.
fn try_apply_record_change(
    records: &mut Vec<ZoneRecord>,
    change: &ZoneChange,
    is_apex: bool,
) -> bool {
    let is_protected = |record_type| is_apex && matches!(record_type, SOA | NS);
    match change {
        ZoneChange::Add(new)
            if records.iter().any(|it| (it.kind == CNAME) != (new.kind == CNAME)) =>
        {
            return false;
        }
        ZoneChange::Add(new)
            if new.kind == SOA
                && !(is_apex && is_newer_serial(soa_serial([new]), soa_serial(&*records))) => {}
        ZoneChange::Add(new) => {
            records.retain(|it| {
                it.kind != new.kind || !(matches!(it.kind, SOA | CNAME) || it.data == new.data)
            });
            // RFC 2181 §5.2: all records of an RRset have the same TTL.
            records.iter_mut().filter(|it| it.kind == new.kind).for_each(|it| it.ttl = new.ttl);
            records.push(new.clone());
        }
        ZoneChange::DeleteSets(record_type) => {
            records.retain(|it| {
                is_protected(it.kind)
                    || record_type.is_some_and(|record_type| record_type != it.kind)
            });
        }
        ZoneChange::DeleteRecord(record_type, data) => {
            if !is_protected(*record_type)
                || 1 < records.iter().filter(|it| it.kind == *record_type).count()
            {
                records.retain(|it| it.kind != *record_type || it.data != *data);
            }
        }
    }
    true
}

fn soa_serial<'r>(records: impl IntoIterator<Item = &'r ZoneRecord>) -> u32 {
    records.into_iter().find_map(ZoneRecord::serial).unwrap_or(0)
}

fn set_soa_serial(zone: &mut DynamicZone, apex: &str, serial: u32) {
    let mut records = zone.records_at(apex).to_vec();
    for record in &mut records {
        record.set_serial(serial);
    }
    zone.set_records(apex, records);
}

const NS: u16 = 2;

const CNAME: u16 = 5;

const SOA: u16 = 6;

#[cfg(test)]
mod tests {
    use lictor_base::model::time::Now;
    use lictor_base::model::zone_update::UpdateReceipt;

    use super::*;
    use crate::catalog::Command;
    use crate::catalog::apply::apply;

    /// Applies an update signed at second `now` that adds `names` names, each with one record of
    /// `bytes` bytes.
    fn add_names(catalog: &mut Catalog, now: u64, names: usize, bytes: usize) -> Reply {
        let record = ZoneRecord { kind: 16, ttl: 0, data: vec![0; bytes].into(), spelling: None };
        let update = ZoneUpdate {
            zone: "z.".to_owned(),
            seed: Vec::new(),
            prerequisites: Vec::new(),
            changes: (0..names)
                .map(|it| (format!("{it}.z."), ZoneChange::Add(record.clone())))
                .collect(),
            receipt: UpdateReceipt::new(now, 300, 0),
        };
        apply(catalog, Revision(now), Now(now * 1_000), &Command::ZoneUpdate(Box::new(update))).0
    }

    #[test]
    fn oversized_update_is_rejected_and_receipts_expire() {
        let catalog = &mut Catalog::default();
        assert_eq!(
            add_names(catalog, 1, 1, DYNAMIC_NAME_BYTES_MAX + 1),
            Reply::Updated(UpdateOutcome::NameFull)
        );
        assert_eq!(
            add_names(catalog, 2, 1_000, DYNAMIC_NAME_BYTES_MAX),
            Reply::Updated(UpdateOutcome::ZoneFull)
        );
        assert_eq!((catalog.zones.len(), catalog.update_receipts.len()), (0, 2));
        assert_eq!(add_names(catalog, 2_000, 1, 1), Reply::Updated(UpdateOutcome::Done));
        assert_eq!((catalog.zones["z."].record_count, catalog.update_receipts.len()), (1, 1));
        catalog.zones["z."].record_count = DYNAMIC_ZONE_RECORDS_MAX;
        assert_eq!(add_names(catalog, 2_001, 2, 1), Reply::Updated(UpdateOutcome::ZoneFull));
    }
}
