//! Dynamic updates (RFC 2136 §3.2, §3.4.2). Prerequisites are judged here, in the order of the log, so that only one of two
//! clients gets a name that both found free.

use std::collections::BTreeSet;

use imbl::OrdMap;
use lictor_base::model::limits::{
    DYNAMIC_NAME_BYTES_MAX, DYNAMIC_NAME_RECORDS_MAX, DYNAMIC_ZONE_BYTES_MAX,
    DYNAMIC_ZONE_RECORDS_MAX,
};
use lictor_base::model::number::Revision;
use lictor_base::model::zone_update::{
    Prerequisite, UpdateOutcome, ZoneChange, ZoneRecord, ZoneUpdate,
};

use crate::catalog::apply::is_newer;
use crate::catalog::reply::{Changes, Reply, Topic};
use crate::catalog::row::RowKey;
use crate::catalog::state::Catalog;
use crate::catalog::zones::{DynamicZone, data_bytes};

pub(super) fn update(
    catalog: &mut Catalog,
    _: Revision,
    update: &ZoneUpdate,
    changes: &mut Changes,
) -> Reply {
    if let Some(outcome) = catalog.update_outcome(update.receipt) {
        return Reply::Updated(outcome);
    }
    // Two clocks have to agree: a leader's that is ahead would drop receipts whose signatures other servers accept.
    let now = catalog.tables.clock.min(update.receipt.signed_after());
    while let Some(&(oldest, _)) = catalog.receipts.get_min()
        && oldest.until < now
    {
        catalog.receipts.remove(&oldest);
        changes.rows.insert(RowKey::Receipt(oldest));
    }
    let outcome = update_once(catalog, update, changes);
    catalog.receipts.insert(update.receipt, outcome);
    changes.rows.insert(RowKey::Receipt(update.receipt));
    Reply::Updated(outcome)
}

/// Works on a copy, so that all changes are made or none (§3.7).
fn update_once(catalog: &mut Catalog, update: &ZoneUpdate, changes: &mut Changes) -> UpdateOutcome {
    let apex = &update.zone;
    let before = catalog
        .zones
        .get(apex)
        .cloned()
        .unwrap_or_else(|| DynamicZone::new(apex, update.seed.clone()));
    if let Some(unmet) =
        update.prerequisites.iter().find_map(|(name, it)| unmet(before.at(name), it))
    {
        return unmet;
    }
    let (mut after, mut outcome) = (before.clone(), UpdateOutcome::Done);
    for (number, (name, change)) in update.changes.iter().enumerate() {
        match changed(after.at(name).to_vec(), change, name == apex) {
            Some(records) => after.put(name, records),
            None => outcome = UpdateOutcome::DoneWithout(number),
        }
    }
    let mut names: BTreeSet<&String> = update.changes.iter().map(|(name, _)| name).collect();
    names.retain(|name| before.at(name) != after.at(name));
    let is_full = |records: &[ZoneRecord]| {
        DYNAMIC_NAME_RECORDS_MAX < records.len() || DYNAMIC_NAME_BYTES_MAX < data_bytes(records)
    };
    if names.iter().any(|name| is_full(after.at(name))) {
        return UpdateOutcome::NameFull;
    }
    if DYNAMIC_ZONE_RECORDS_MAX < after.records || DYNAMIC_ZONE_BYTES_MAX < after.bytes {
        return UpdateOutcome::ZoneFull;
    }
    if !names.is_empty() {
        // §3.6: unless the update has a new serial itself.
        let old = serial(before.at(apex));
        if serial(after.at(apex)) == old {
            set_serial(&mut after, apex, catalog.serial_after(old));
        }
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

/// After a restore: gives each zone a serial above its own, and above that of the state before.
pub(super) fn outnumber(catalog: &mut Catalog, before: &OrdMap<String, DynamicZone>) {
    for (apex, mut zone) in catalog.zones.clone() {
        let own = serial(zone.at(&apex));
        let newer =
            before.get(&apex).map(|old| serial(old.at(&apex))).filter(|old| is_newer(*old, own));
        set_serial(&mut zone, &apex, catalog.serial_after(newer.unwrap_or(own)));
        catalog.zones.insert(apex, zone);
    }
    // A zone that the backup lacks is empty now, which its secondaries have to hear too.
    for (apex, old) in before.clone().relative_complement(catalog.zones.clone()) {
        let mut zone = DynamicZone::new(
            &apex,
            old.at(&apex).iter().filter(|it| matches!(it.kind, SOA | NS)).cloned().collect(),
        );
        set_serial(&mut zone, &apex, catalog.serial_after(serial(old.at(&apex))));
        catalog.zones.insert(apex, zone);
    }
}

fn unmet(records: &[ZoneRecord], prerequisite: &Prerequisite) -> Option<UpdateOutcome> {
    let set = |kind: u16| records.iter().filter(move |it| it.kind == kind).map(|it| &it.data);
    let (holds, otherwise) = match prerequisite {
        Prerequisite::Present(None) => (!records.is_empty(), UpdateOutcome::NameAbsent),
        Prerequisite::Absent(None) => (records.is_empty(), UpdateOutcome::NamePresent),
        Prerequisite::Present(Some(kind)) => {
            (set(*kind).next().is_some(), UpdateOutcome::SetAbsent)
        }
        Prerequisite::Absent(Some(kind)) => {
            (set(*kind).next().is_none(), UpdateOutcome::SetPresent)
        }
        Prerequisite::Equal(kind, data) => (set(*kind).eq(data), UpdateOutcome::SetAbsent),
    };
    (!holds).then_some(otherwise)
}

/// The records of a name after a change; nothing where a CNAME would stand beside other types.
fn changed(
    mut records: Vec<ZoneRecord>,
    change: &ZoneChange,
    is_apex: bool,
) -> Option<Vec<ZoneRecord>> {
    let is_needed = |kind| is_apex && matches!(kind, SOA | NS);
    match change {
        ZoneChange::Add(new)
            if records.iter().any(|it| (it.kind == CNAME) != (new.kind == CNAME)) =>
        {
            return None;
        }
        ZoneChange::Add(new)
            if new.kind == SOA && !(is_apex && is_newer(serial([new]), serial(&records))) => {}
        ZoneChange::Add(new) => {
            records.retain(|it| {
                it.kind != new.kind || !(matches!(it.kind, SOA | CNAME) || it.data == new.data)
            });
            // RFC 2181 §5.2: a set has one TTL.
            records.iter_mut().filter(|it| it.kind == new.kind).for_each(|it| it.ttl = new.ttl);
            records.push(new.clone());
        }
        ZoneChange::DeleteSets(kind) => {
            records.retain(|it| is_needed(it.kind) || kind.is_some_and(|kind| kind != it.kind));
        }
        ZoneChange::DeleteRecord(kind, data) => {
            if !is_needed(*kind) || 1 < records.iter().filter(|it| it.kind == *kind).count() {
                records.retain(|it| it.kind != *kind || it.data != *data);
            }
        }
    }
    Some(records)
}

fn serial<'r>(records: impl IntoIterator<Item = &'r ZoneRecord>) -> u32 {
    let numbers = records
        .into_iter()
        .find(|it| it.kind == SOA)
        .and_then(|soa| soa.data.last_chunk::<SOA_NUMBERS_BYTES>());
    numbers.and_then(|numbers| numbers.first_chunk()).copied().map_or(0, u32::from_be_bytes)
}

fn set_serial(zone: &mut DynamicZone, apex: &str, serial: u32) {
    let mut records = zone.at(apex).to_vec();
    for soa in records.iter_mut().filter(|it| it.kind == SOA) {
        if let Some((names, [_, _, _, _, timers @ ..])) =
            soa.data.split_last_chunk::<SOA_NUMBERS_BYTES>()
        {
            soa.data = [names, &serial.to_be_bytes(), timers].concat().into();
        }
    }
    zone.put(apex, records);
}

const NS: u16 = 2;

const CNAME: u16 = 5;

const SOA: u16 = 6;

/// An SOA ends with its serial and four timers (RFC 1035 §3.3.13).
const SOA_NUMBERS_BYTES: usize = 20;

#[cfg(test)]
mod tests {
    use lictor_base::model::time::Now;
    use lictor_base::model::zone_update::Receipt;

    use super::*;
    use crate::catalog::Command;
    use crate::catalog::apply::apply;

    /// Adds so many names, each with a record of so many bytes, in a message that is signed at this second.
    fn add(catalog: &mut Catalog, now: u64, names: usize, bytes: usize) -> Reply {
        let record = ZoneRecord { kind: 16, ttl: 0, data: vec![0; bytes].into() };
        let update = ZoneUpdate {
            zone: "z.".to_owned(),
            seed: Vec::new(),
            prerequisites: Vec::new(),
            changes: (0..names)
                .map(|it| (format!("{it}.z."), ZoneChange::Add(record.clone())))
                .collect(),
            receipt: Receipt::new(now, 300, 0),
        };
        apply(catalog, Revision(now), Now(now * 1_000), &Command::ZoneUpdate(Box::new(update))).0
    }

    #[test]
    fn an_update_beyond_a_limit_changes_nothing_and_old_receipts_go() {
        let catalog = &mut Catalog::default();
        assert_eq!(
            add(catalog, 1, 1, DYNAMIC_NAME_BYTES_MAX + 1),
            Reply::Updated(UpdateOutcome::NameFull)
        );
        assert_eq!(
            add(catalog, 2, 1_000, DYNAMIC_NAME_BYTES_MAX),
            Reply::Updated(UpdateOutcome::ZoneFull)
        );
        assert_eq!((catalog.zones.len(), catalog.receipts.len()), (0, 2));
        assert_eq!(add(catalog, 2_000, 1, 1), Reply::Updated(UpdateOutcome::Done));
        assert_eq!((catalog.zones["z."].records, catalog.receipts.len()), (1, 1));
        catalog.zones["z."].records = DYNAMIC_ZONE_RECORDS_MAX;
        assert_eq!(add(catalog, 2_001, 2, 1), Reply::Updated(UpdateOutcome::ZoneFull));
    }
}
