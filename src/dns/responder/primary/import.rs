//! Builds the Raft command that imports a zone file as the initial records of a dynamic zone.
//!
//! The command is an ordinary `ZoneUpdate`. Its
//! prerequisites let it succeed only if the zone does not exist yet, or was emptied by a snapshot
//! restore. It is therefore harmless if several servers propose it.

use hickory_proto::rr::{Name, RData};
use hickory_proto::serialize::binary::{BinEncodable as _, BinEncoder, NameEncoding};
use lictor_base::model::limits::{
    DYNAMIC_NAME_BYTES_MAX, DYNAMIC_NAME_RECORDS_MAX, IMPORT_BYTES_MAX,
    IMPORT_RECORD_OVERHEAD_BYTES,
};
use lictor_base::model::zone_update::{
    UpdatePrerequisite, UpdateReceipt, ZoneChange, ZoneRecord, ZoneUpdate,
};
use lictor_state::catalog::apply::is_newer_serial;
use lictor_state::catalog::zones::DynamicZone;

use crate::responder::primary::update::UNSUPPORTED_TYPES;
use crate::zone::{Rrset, StaticZone, folded_name, lowercase_rdata_names, type_mnemonic};

/// The records of a zone file, validated for import into a dynamic zone.
#[derive(Debug)]
pub struct ZoneImport {
    apex: String,
    /// Sorted by owner.
    records: Vec<(String, ZoneRecord)>,
}

/// The reason why a zone file cannot be imported into a dynamic zone.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ZoneImportError {
    #[error("`{owner}` has a record of type {}, which dynamic zones do not support", type_mnemonic(*kind))]
    UnsupportedType { owner: String, kind: u16 },
    #[error(
        "`{0}` has more than {DYNAMIC_NAME_RECORDS_MAX} records or {DYNAMIC_NAME_BYTES_MAX} bytes"
    )]
    NameTooLarge(String),
    #[error("its records exceed the import limit of {IMPORT_BYTES_MAX} bytes")]
    ZoneTooLarge,
}

impl ZoneImport {
    /// Converts the records of a zone file.
    ///
    /// # Errors
    /// Returns a [`ZoneImportError`] if a record type is unsupported or a size limit is exceeded.
    pub fn new(zone: &StaticZone) -> Result<Self, ZoneImportError> {
        let mut records = Vec::new();
        let mut bytes = 0;
        for (owner, set) in zone.rrsets().chain(zone.nsec_rrsets()) {
            for data in set.data() {
                let (owner, record) = to_zone_record(&owner, set, data)?;
                let original_case_bytes = record.spelling.as_deref().map_or(0, <[u8]>::len);
                bytes += owner.len()
                    + record.data.len()
                    + original_case_bytes
                    + IMPORT_RECORD_OVERHEAD_BYTES;
                if IMPORT_BYTES_MAX < bytes {
                    return Err(ZoneImportError::ZoneTooLarge);
                }
                records.push((owner, record));
            }
        }
        // The zone's iteration order is random, so sort the records to make the reported error
        // deterministic.
        records.sort_by(|(one, _), (other, _)| one.cmp(other));
        records
            .chunk_by(|(one, _), (other, _)| one == other)
            .try_for_each(validate_owner_records)?;
        Ok(Self { apex: zone.folded_apex(), records })
    }

    /// Builds the command that imports the records. `reset` is the existing zone if a snapshot
    /// restore emptied it, or `None` if the zone does not exist. If another command creates or
    /// changes the zone first, a prerequisite fails and the outcome is `SetAbsent` (NXRRSET).
    #[must_use]
    pub fn into_update(self, reset: Option<&DynamicZone>, receipt: UpdateReceipt) -> ZoneUpdate {
        match reset {
            Some(zone) => self.into_update_for_emptied_zone(zone, receipt),
            None => self.into_update_for_new_zone(receipt),
        }
    }

    /// Builds an update that imports the records into a zone that a snapshot restore emptied,
    /// replacing its SOA and NS records. It applies only if the zone's serial is unchanged.
    fn into_update_for_emptied_zone(
        self,
        reset: &DynamicZone,
        receipt: UpdateReceipt,
    ) -> ZoneUpdate {
        let Self { apex, mut records } = self;
        let mut prerequisites = Vec::new();
        let mut deletions = Vec::new();
        for old in reset.records_at(&apex) {
            let is_same = |(owner, new): &(String, ZoneRecord)| {
                *owner == apex && new.kind == old.kind && new.data == old.data
            };
            if let Some(serial) = old.serial() {
                prerequisites.push((
                    apex.clone(),
                    UpdatePrerequisite::Equal(old.kind, vec![old.data.clone()]),
                ));
                // RFC 2136 §3.4.2.2: an SOA record with an older serial would be ignored.
                for (_, new) in &mut records {
                    if new.serial().is_some_and(|new_serial| !is_newer_serial(new_serial, serial)) {
                        new.set_serial(serial.wrapping_add(1));
                    }
                }
            } else if !records.iter().any(is_same) {
                deletions
                    .push((apex.clone(), ZoneChange::DeleteRecord(old.kind, old.data.clone())));
            }
        }
        // Add the file's NS records before deleting the old ones, because an update cannot delete
        // the last NS record of a zone.
        let additions = records.into_iter().map(|(owner, record)| (owner, ZoneChange::Add(record)));
        let changes = additions.chain(deletions).collect();
        ZoneUpdate { zone: apex, seed: Vec::new(), prerequisites, changes, receipt }
    }

    fn into_update_for_new_zone(self, receipt: UpdateReceipt) -> ZoneUpdate {
        let Self { apex, records } = self;
        let (at_apex, below): (Vec<_>, Vec<_>) =
            records.into_iter().partition(|(owner, _)| *owner == apex);
        // RFC 2136 has no prerequisite for "the zone does not exist", so emulate one. The catalog
        // inserts the `seed` records only when it creates the zone. A dummy record in `seed`,
        // required as a prerequisite, thus makes the update fail for an existing zone. The first
        // change deletes the dummy again.
        let marker =
            ZoneRecord { kind: MARKER_TYPE, ttl: 0, data: Vec::new().into(), spelling: None };
        let remove_marker = (apex.clone(), ZoneChange::DeleteSets(Some(MARKER_TYPE)));
        let additions = below.into_iter().map(|(owner, record)| (owner, ZoneChange::Add(record)));
        ZoneUpdate {
            seed: at_apex.into_iter().map(|(_, record)| record).chain([marker]).collect(),
            prerequisites: vec![(apex.clone(), UpdatePrerequisite::Present(Some(MARKER_TYPE)))],
            changes: std::iter::once(remove_marker).chain(additions).collect(),
            zone: apex,
            receipt,
        }
    }
}

fn to_zone_record(
    owner: &Name,
    set: &Rrset,
    data: &RData,
) -> Result<(String, ZoneRecord), ZoneImportError> {
    let owner = folded_name(owner);
    let record_type = u16::from(set.record_type());
    let mut wire = Vec::new();
    let mut encoder = BinEncoder::new(&mut wire);
    encoder.set_name_encoding(NameEncoding::Uncompressed);
    // Encoding only fails if the data exceeds the maximum message size.
    data.emit(&mut encoder).map_err(|_| ZoneImportError::NameTooLarge(owner.clone()))?;
    Ok((
        owner,
        ZoneRecord::new(
            record_type,
            set.ttl().0,
            lowercase_rdata_names(record_type, &wire).into(),
            &wire,
        ),
    ))
}

/// Checks the types, number and total size of the records of one owner name.
fn validate_owner_records(records: &[(String, ZoneRecord)]) -> Result<(), ZoneImportError> {
    let mut bytes = 0;
    for (owner, ZoneRecord { kind: record_type, data, .. }) in records {
        bytes += data.len();
        if UNSUPPORTED_TYPES.contains(record_type) {
            return Err(ZoneImportError::UnsupportedType {
                owner: owner.clone(),
                kind: *record_type,
            });
        }
        if DYNAMIC_NAME_RECORDS_MAX < records.len() || DYNAMIC_NAME_BYTES_MAX < bytes {
            return Err(ZoneImportError::NameTooLarge(owner.clone()));
        }
    }
    Ok(())
}

/// The record type of the dummy record that `into_update_for_new_zone` uses to detect that the zone
/// was just created. It is ANY, so it cannot collide with a real record.
const MARKER_TYPE: u16 = 255;
