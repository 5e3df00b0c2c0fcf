//! Converts signed UPDATE messages to catalog commands, and their outcomes to rcodes (RFC 2136 §3).

use std::collections::{BTreeMap, BTreeSet};

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::{Name, RecordType};
use lictor_base::model::config::primary::UpdatePermission;
use lictor_base::model::limits::{
    DYNAMIC_NAME_BYTES_MAX, DYNAMIC_NAME_RECORDS_MAX, DYNAMIC_ZONE_BYTES_MAX,
    DYNAMIC_ZONE_RECORDS_MAX,
};
use lictor_base::model::zone_update::{
    UpdateOutcome, UpdatePrerequisite, ZoneChange, ZoneRecord, ZoneUpdate,
};
use lictor_state::catalog::zones::DynamicZone;

use crate::responder::QueryContext;
use crate::responder::primary::served::initial_apex_records;
use crate::responder::primary::transfer::ZoneSource;
use crate::responder::primary::tsig::VerifiedMessage;
use crate::responder::primary::{PrimaryError, PrimaryTask, pattern};
use crate::responder::wire::cursor::MessageCursor;
use crate::responder::wire::question::{CLASS_ANY, CLASS_IN, QuestionSection};
use crate::zone::{
    decode_rdata, decompress_rdata, folded_name, is_valid_rdata, lowercase_rdata_names,
    type_mnemonic,
};

/// A record from the prerequisite or update section. Its class selects the operation.
struct UpdateRecord {
    name: String,
    class: u16,
    record: ZoneRecord,
}

/// Validates and authorizes an update. Unlike in RFC 2136 §3.3, permissions are checked before
/// prerequisites, so that an unauthorized client cannot cause a write.
pub(super) fn authorize_update(
    question: &QuestionSection<'_>,
    signed: Option<VerifiedMessage<'_>>,
    context: &QueryContext<'_>,
) -> Result<PrimaryTask, PrimaryError> {
    if question.qtype != RecordType::SOA || question.class != CLASS_IN {
        return Err(malformed_update_error(
            "the zone of an update needs the type SOA and the class IN",
        ));
    }
    ZoneSource::for_apex(&question.name, context)?;
    let apex = question.name.to_name();
    let zone = folded_name(&question.name.to_name());
    if !context.config.primary.zones.contains(&zone) {
        return Err(refused_error(format!(
            "`{zone}` does not accept updates: it is not listed in `dns_zones`"
        )));
    }
    let VerifiedMessage { key_name, key, message, receipt } =
        signed.ok_or_else(|| refused_error(format!("an update of `{zone}` needs a key")))?;
    let permission = key
        .update
        .get(&zone)
        .ok_or_else(|| refused_error(format!("key `{key_name}` may not update `{zone}`")))?;
    let stored = context.view.dynamic_zone(&zone);
    let [required, updates] = parse_prerequisite_and_update_sections(&message, &apex)?
        .map(|section| match_case_of_stored_rdata(section, stored));
    let prerequisites = parse_prerequisites(required)?;
    let mut changes = Vec::new();
    for updates in updates {
        let UpdateRecord { name, record, .. } = &updates;
        let allowed = restrict_to_allowed_types(permission, parse_change(&updates)?)
            .filter(|_| can_update_name(permission, &zone, name));
        let allowed = allowed.ok_or_else(|| {
            refused_error(format!(
                "key `{key_name}` may not change {} of `{name}`",
                type_mnemonic(record.kind)
            ))
        })?;
        changes.extend(allowed.into_iter().map(|change| (name.clone(), change)));
    }
    Ok(PrimaryTask::Update(
        key_name,
        Box::new(ZoneUpdate {
            zone,
            seed: initial_apex_records(context.config),
            prerequisites,
            changes,
            receipt,
        }),
    ))
}

/// Returns the rcode for the outcome of an update.
///
/// # Errors
/// Returns a [`PrimaryError`] if the outcome should also be logged. Unmet prerequisites are not
/// logged, since they are routine for DHCP servers.
pub fn outcome_to_rcode(
    update: &ZoneUpdate,
    outcome: UpdateOutcome,
) -> Result<ResponseCode, PrimaryError> {
    let full = |what, records, bytes| {
        Err(refused_error(format!(
            "{what} `{}` would have more than {records} records or {bytes} bytes",
            update.zone
        )))
    };
    match outcome {
        UpdateOutcome::Done => Ok(ResponseCode::NoError),
        UpdateOutcome::NameAbsent => Ok(ResponseCode::NXDomain),
        UpdateOutcome::NamePresent => Ok(ResponseCode::YXDomain),
        UpdateOutcome::SetAbsent => Ok(ResponseCode::NXRRSet),
        UpdateOutcome::SetPresent => Ok(ResponseCode::YXRRSet),
        // RFC 2136 §3.4.2.2: a record that conflicts with a CNAME is ignored, and the reply is
        // NOERROR.
        UpdateOutcome::DoneWithout(number) => {
            let name = update.changes.get(number).map_or("", |(name, _)| name);
            Err(PrimaryError::new(
                ResponseCode::NoError,
                format!("a record of `{name}` is ignored: a CNAME cannot coexist with other types"),
            ))
        }
        UpdateOutcome::NameFull => {
            full("a name of", DYNAMIC_NAME_RECORDS_MAX, DYNAMIC_NAME_BYTES_MAX)
        }
        UpdateOutcome::ZoneFull => {
            full("the zone", DYNAMIC_ZONE_RECORDS_MAX, DYNAMIC_ZONE_BYTES_MAX)
        }
    }
}

/// Parses the prerequisite section and the update section, and returns them in that order.
fn parse_prerequisite_and_update_sections(
    bytes: &[u8],
    apex: &Name,
) -> Result<[Vec<UpdateRecord>; 2], PrimaryError> {
    let unreadable = || malformed_update_error("a record of the update cannot be read");
    let mut cursor = MessageCursor { bytes, offset: 6 };
    let mut header = || {
        Some((
            cursor.read_u16()?,
            cursor.read_u16()?,
            (cursor.read_u16()?, cursor.read_name()?, cursor.read_u32()?),
        ))
    };
    let (required, updates, _additionals_and_zone) = header().ok_or_else(unreadable)?;
    let mut next = |_| {
        let (owner, class, record) = read_record(&mut cursor).ok_or_else(unreadable)?;
        let name = folded_name(&owner);
        if !apex.zone_of(&owner) {
            return Err(PrimaryError::new(
                ResponseCode::NotZone,
                format!("`{name}` is not in `{}`", folded_name(apex)),
            ));
        }
        Ok(UpdateRecord { name, class, record })
    };
    Ok([
        (0..required).map(&mut next).collect::<Result<_, _>>()?,
        (0..updates).map(next).collect::<Result<_, _>>()?,
    ])
}

fn read_record(cursor: &mut MessageCursor<'_>) -> Option<(Name, u16, ZoneRecord)> {
    let owner = cursor.read_name()?;
    let kind = cursor.read_u16()?;
    let class = cursor.read_u16()?;
    let ttl = cursor.read_u32()?;
    let length = cursor.read_length_prefixed()?.len();
    let wire = decompress_rdata(kind, cursor.bytes, cursor.offset - length..cursor.offset)?;
    Some((
        owner,
        class,
        ZoneRecord::new(kind, ttl, lowercase_rdata_names(kind, &wire).into(), &wire),
    ))
}

/// Rewrites the RDATA of each update record to the bytes of the stored record that differs from it
/// only in the case of embedded names. If several stored records do, the update record is repeated
/// for each.
///
/// The catalog compares RDATA byte by byte, and names in RDATA are normally stored in lowercase.
/// But older lictor versions did that only for NS, CNAME, PTR, SOA, MX and SRV. Without this step,
/// an update could not match or delete, for example, an old NAPTR record with an uppercase name.
fn match_case_of_stored_rdata(
    section: Vec<UpdateRecord>,
    zone: Option<&DynamicZone>,
) -> Vec<UpdateRecord> {
    let Some(zone) = zone else { return section };
    let mut unfolded_by_name = BTreeMap::new();
    let mut matched = Vec::with_capacity(section.len());
    for UpdateRecord { name, class, record } in section {
        let unfolded = unfolded_by_name.entry(name.clone()).or_insert_with(|| {
            let folded = zone
                .records_at(&name)
                .iter()
                .map(|stored| (stored, lowercase_rdata_names(stored.kind, &stored.data)));
            folded.filter(|(stored, folded)| stored.data != *folded).collect::<Vec<_>>()
        });
        let is_equal =
            |stored: &ZoneRecord| stored.kind == record.kind && stored.data == record.data;
        let equal = unfolded
            .iter()
            .filter(|(stored, folded)| stored.kind == record.kind && record.data == *folded);
        let mut forms: Vec<_> = equal.map(|(stored, _)| stored.data.clone()).collect();
        if forms.is_empty() || zone.records_at(&name).iter().any(is_equal) {
            forms.push(record.data.clone());
        }
        matched.extend(forms.into_iter().map(|data| {
            let record =
                ZoneRecord::new(record.kind, record.ttl, data, record.rdata_in_original_case());
            UpdateRecord { name: name.clone(), class, record }
        }));
    }
    matched
}

/// Parses the prerequisites. Records with data are grouped by name and type, because they specify
/// complete RRsets (RFC 2136 §3.2).
fn parse_prerequisites(
    section: Vec<UpdateRecord>,
) -> Result<Vec<(String, UpdatePrerequisite)>, PrimaryError> {
    let mut all = Vec::new();
    let mut sets = BTreeMap::<_, BTreeSet<_>>::new();
    for UpdateRecord { name, class, record: ZoneRecord { kind, ttl, data, .. } } in section {
        match (class, ttl, data.is_empty()) {
            (CLASS_ANY, 0, true) => {
                all.push((name, UpdatePrerequisite::Present(record_type_or_none_for_any(kind))));
            }
            (CLASS_NONE, 0, true) => {
                all.push((name, UpdatePrerequisite::Absent(record_type_or_none_for_any(kind))));
            }
            (CLASS_IN, 0, _) => sets.entry((name, kind)).or_default().extend([data]),
            _ => {
                return Err(malformed_update_error(format!(
                    "the prerequisite for `{name}` has an invalid class, TTL or data"
                )));
            }
        }
    }
    all.extend(sets.into_iter().map(|((name, kind), data)| {
        (name, UpdatePrerequisite::Equal(kind, data.into_iter().collect()))
    }));
    Ok(all)
}

/// Parses a record of the update section. Its class determines whether it adds or deletes (RFC 2136 §3.4.1).
fn parse_change(
    UpdateRecord { name, class, record }: &UpdateRecord,
) -> Result<ZoneChange, PrimaryError> {
    let ZoneRecord { kind, ttl, data, spelling } = record.clone();
    let is_parsable = decode_rdata(kind, record.rdata_in_original_case()).is_some();
    // RFC 4592 §4.2: a delegation at a wildcard has no defined meaning.
    let is_wildcard_delegation = RecordType::from(kind) == RecordType::NS && name.starts_with("*.");
    match (*class, ttl) {
        (CLASS_IN, _) if UNSUPPORTED_TYPES.contains(&kind) => {
            Err(refused_error(format!("an update cannot add {} records", type_mnemonic(kind))))
        }
        (CLASS_IN, _)
            if is_parsable && (is_wildcard_delegation || !is_valid_rdata(kind, &data)) =>
        {
            Err(refused_error(format!(
                "this {} record of `{name}` would cause secondaries to reject the zone",
                type_mnemonic(kind)
            )))
        }
        // RFC 2181 §8: a TTL with the top bit set is treated as 0.
        (CLASS_IN, _) if is_parsable => Ok(ZoneChange::Add(ZoneRecord {
            kind,
            ttl: if ttl.cast_signed() < 0 { 0 } else { ttl },
            data,
            spelling,
        })),
        (CLASS_ANY, 0) if data.is_empty() && !(128..255).contains(&kind) => {
            Ok(ZoneChange::DeleteSets(record_type_or_none_for_any(kind)))
        }
        (CLASS_NONE, 0) if is_parsable => Ok(ZoneChange::DeleteRecord(kind, data)),
        _ => Err(malformed_update_error(format!(
            "{} of `{name}` has an invalid class, TTL or data",
            type_mnemonic(kind)
        ))),
    }
}

/// Returns whether the key may change `name`.
fn can_update_name(permission: &UpdatePermission, zone: &str, name: &str) -> bool {
    let patterns = permission.names.as_ref();
    patterns.is_none_or(|patterns| {
        patterns.iter().any(|it| pattern::matches_name_pattern(it, zone, name))
    })
}

/// Restricts a change to the record types that the TSIG key may update, or returns `None` if it is
/// forbidden. "Delete all RRsets of a name", which DHCP servers send when a lease ends, becomes one
/// deletion for each allowed type.
fn restrict_to_allowed_types(
    permission: &UpdatePermission,
    change: ZoneChange,
) -> Option<Vec<ZoneChange>> {
    let Some(types) = &permission.types else { return Some(vec![change]) };
    match change {
        ZoneChange::DeleteSets(None) => {
            Some(types.iter().map(|kind| ZoneChange::DeleteSets(Some(*kind))).collect())
        }
        ZoneChange::Add(ZoneRecord { kind, .. })
        | ZoneChange::DeleteSets(Some(kind))
        | ZoneChange::DeleteRecord(kind, _) => types.contains(&kind).then(|| vec![change]),
    }
}

fn record_type_or_none_for_any(kind: u16) -> Option<u16> {
    Some(kind).filter(|kind| RecordType::from(*kind) != RecordType::ANY)
}

fn refused_error(cause: String) -> PrimaryError {
    PrimaryError::new(ResponseCode::Refused, cause)
}

fn malformed_update_error(cause: impl Into<String>) -> PrimaryError {
    PrimaryError::new(ResponseCode::FormErr, cause)
}

const CLASS_NONE: u16 = 254;

/// Record types that dynamic zones reject:
/// - the obsolete mail types of RFC 1035, which use name compression;
/// - DNAME, because secondaries reject names below it;
/// - RRSIG, NSEC, NSEC3 and NSEC3PARAM, which the next update would invalidate.
pub(super) const UNSUPPORTED_TYPES: [u16; 11] = [3, 4, 7, 8, 9, 14, 39, 46, 47, 50, 51];
