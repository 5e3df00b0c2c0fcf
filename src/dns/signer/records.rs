//! Passes a zone's RRsets to hickory-server, which builds the NSEC chain and the signatures, and
//! assembles the signed zone.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt::Display;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use hickory_proto::dnssec::DnssecSigner;
use hickory_proto::rr::rdata::{NULL, SOA};
use hickory_proto::rr::{Name, RData, Record, RecordSet, RecordType, RrKey};
use hickory_proto::serialize::binary::{BinEncodable as _, BinEncoder, NameEncoding};
use hickory_server::dnssec::NxProofKind;
use hickory_server::store::in_memory::InMemoryZoneHandler;
use hickory_server::zone_handler::{AxfrPolicy, ZoneType};

use crate::signer::runtime::FixedTimeRuntime;
use crate::signer::{SignError, ZoneKey};
use crate::zone::{Rrset, StaticZone, format_name, lowercase_rdata_names, type_mnemonic};

pub(super) struct SigningParams<'k> {
    pub(super) keys: &'k [ZoneKey],
    pub(super) serial: u32,
    /// The inception and the expiration, in Unix time.
    pub(super) validity_secs: Range<u64>,
}

/// Signs a zone, replacing the keys, signatures and NSEC records of an earlier call.
pub(super) fn sign_zone(
    zone: &StaticZone,
    params: &SigningParams<'_>,
) -> Result<StaticZone, SignError> {
    let mut handler = InMemoryZoneHandler::<FixedTimeRuntime>::empty(
        zone.apex().clone(),
        ZoneType::Primary,
        AxfrPolicy::Deny,
        Some(NxProofKind::Nsec),
    );
    let mut records = Vec::new();
    for (owner, set) in zone.rrsets() {
        let record_type = set.record_type();
        if record_type == RecordType::RRSIG
            || record_type == RecordType::DNSKEY && owner == *zone.apex()
        {
            continue;
        }
        let canonical = canonicalize(&owner, set, params.serial, &mut records)?;
        if let Some(key) = signer_map_key(zone, owner, record_type) {
            handler.records_get_mut().insert(key, Arc::new(canonical));
        }
    }
    run_signer(&mut handler, zone, params)?;
    for (key, set) in std::mem::take(handler.records_get_mut()) {
        // RFC 4035 §2.2: the NS records of a delegation are not signed.
        if key.record_type == DELEGATION_NS {
            continue;
        }
        // hickory only logs a signature that it cannot create.
        if set.rrsigs().len() != params.keys.len() {
            let mnemonic = type_mnemonic(set.record_type().into());
            let rrset = format!("{mnemonic} of `{}`", format_name(set.name()));
            return Err(SignError::MissingSignature(rrset));
        }
        let generated =
            set.records_without_rrsigs().filter(|it| matches!(it.data, RData::DNSSEC(_)));
        for record in generated.chain(set.rrsigs()) {
            let data = undecoded(record.record_type(), encode_rdata(&record.data)?);
            records.push(Record::from_rdata(record.name.clone(), record.ttl, data));
        }
    }
    StaticZone::from_records(records).ok_or(SignError::TooLarge)
}

/// Returns the canonical form of an RRset (RFC 4034 §6.2), and appends its records to `served` in
/// their original case. Records that differ only in the case of a name are duplicates (§6.3).
///
/// The data is passed as bytes, because hickory sorts typed data before it lowercases the names,
/// and does not know the names in types such as DNAME.
fn canonicalize(
    owner: &Name,
    set: &Rrset,
    serial: u32,
    served: &mut Vec<Record>,
) -> Result<RecordSet, SignError> {
    let record_type = set.record_type();
    let ttl = set.ttl().0;
    let mut distinct = BTreeSet::new();
    for data in set.data() {
        let data = with_serial(data, serial);
        let mut wire = encode_rdata(&data)?;
        if TYPES_WITH_LOWERCASED_NAMES.contains(&record_type.into()) {
            wire = lowercase_rdata_names(record_type.into(), &wire);
        }
        if distinct.insert(wire) {
            served.push(Record::from_rdata(owner.clone(), ttl, data.into_owned()));
        }
    }
    let record = |wire| Record::from_rdata(owner.clone(), ttl, undecoded(record_type, wire));
    let mut canonical = RecordSet::with_ttl(owner.clone(), record_type, ttl);
    canonical.set_records(distinct.into_iter().map(record).collect());
    Ok(canonical)
}

/// Returns the key of an RRset in hickory's map, or `None` for glue, which is neither signed nor in
/// the NSEC chain. hickory builds the chain from the map's keys, and signs its values.
fn signer_map_key(zone: &StaticZone, owner: Name, record_type: RecordType) -> Option<RrKey> {
    let (name, record_type) = match (record_type, zone.is_delegated(&owner)) {
        (RecordType::NS, true) => (owner, DELEGATION_NS),
        // Under a key outside the zone, the SOA is signed unchanged; see `run_signer`.
        (RecordType::SOA, _) => (Name::root(), record_type),
        (RecordType::DS, true) | (_, false) => (owner, record_type),
        (_, true) => return None,
    };
    Some(RrKey::new(name.into(), record_type))
}

/// Adds the DNSKEY and NSEC records to `handler`, and signs all its RRsets.
fn run_signer(
    handler: &mut InMemoryZoneHandler<FixedTimeRuntime>,
    zone: &StaticZone,
    SigningParams { keys, validity_secs, .. }: &SigningParams<'_>,
) -> Result<(), SignError> {
    let apex = zone.apex();
    let apex_key = |record_type| RrKey::new(apex.into(), record_type);
    // hickory increments the serial of the apex's SOA, and uses its MINIMUM as the TTL of NSEC
    // records. A temporary SOA protects our serial, and gives them the TTL of RFC 9077 §3.
    let soa = SOA::new(Name::root(), Name::root(), 0, 0, 0, 0, zone.negative_ttl().0);
    let soa = RecordSet::from(Record::from_rdata(apex.clone(), 0, RData::SOA(soa)));
    handler.records_get_mut().insert(apex_key(RecordType::SOA), Arc::new(soa));
    let duration = Duration::from_secs(validity_secs.end - validity_secs.start);
    for key in *keys {
        let signer = DnssecSigner::new(
            key.dnskey().clone(),
            Box::new(key.clone()),
            apex.to_lowercase(),
            duration,
        );
        handler.add_zone_signing_key_mut(signer).map_err(signer_error)?;
    }
    // hickory also uses MINIMUM for the keys, although it is meant for negative answers.
    if let Some(set) = handler.records_get_mut().get_mut(&apex_key(RecordType::DNSKEY)) {
        Arc::make_mut(set).set_ttl(zone.soa().ttl().0);
    }
    FixedTimeRuntime::set_time(validity_secs.start);
    handler.secure_zone_mut().map_err(signer_error)?;
    handler.records_get_mut().remove(&apex_key(RecordType::SOA));
    Ok(())
}

/// Replaces the serial of SOA data, and returns other data unchanged.
pub(super) fn with_serial(data: &RData, serial: u32) -> Cow<'_, RData> {
    let RData::SOA(soa) = data else { return Cow::Borrowed(data) };
    let mut soa = soa.clone();
    soa.serial = serial;
    Cow::Owned(RData::SOA(soa))
}

/// Encodes record data without name compression.
pub(super) fn encode_rdata(data: &RData) -> Result<Vec<u8>, SignError> {
    let mut wire = Vec::new();
    let mut encoder = BinEncoder::new(&mut wire);
    encoder.set_name_encoding(NameEncoding::Uncompressed);
    data.emit(&mut encoder).map_err(signer_error)?;
    // The encoder reserves 512 bytes, which would be most of a signed zone's memory.
    wire.shrink_to_fit();
    Ok(wire)
}

fn undecoded(code: RecordType, wire: Vec<u8>) -> RData {
    let mut rdata = NULL::new();
    rdata.anything = wire;
    RData::Unknown { code, rdata }
}

fn signer_error(error: impl Display) -> SignError {
    SignError::Signer(error.to_string())
}

/// The NS type under another name. It has the same bit in NSEC records, but hickory does not
/// recognize the delegation. It would compare every RRset with every delegation to find glue, which
/// takes quadratic time.
const DELEGATION_NS: RecordType = RecordType::Unknown(2);

/// The types whose canonical form has lowercase names (RFC 4034 §6.2, RFC 6840 §5.1): NS, MD, MF,
/// CNAME, SOA, MB, MG, MR, PTR, MINFO, MX, RP, AFSDB, RT, SIG, PX, NXT, SRV, NAPTR, KX, A6 and
/// DNAME. Later types, such as SVCB, keep their case (RFC 3597 §7).
const TYPES_WITH_LOWERCASED_NAMES: [u16; 22] =
    [2, 3, 4, 5, 6, 7, 8, 9, 12, 14, 15, 17, 18, 21, 24, 26, 30, 33, 35, 36, 38, 39];
