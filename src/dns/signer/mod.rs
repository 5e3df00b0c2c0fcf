//! Signs the zones of zone files with hickory-server's DNSSEC signer.
//!
//! Invariants:
//! - Every key signs every authoritative RRset, so a second key gives a double-signature rollover
//!   (RFC 6781 §4.1.2).
//! - The validity period depends only on the UTC day, and the serial only on that day and the
//!   file's serial. Agents with the same files therefore agree without coordination or stored
//!   state. [`SignedZone::serial_warning`] reports the one exception.
//! - A zone is signed completely or not at all.
//!
//! Out of scope: files and clocks, which the caller provides, NSEC3, and separate key-signing keys.

mod key;

mod records;

mod runtime;

pub use self::key::{KeyAlgorithm, KeyError, ZoneKey};

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use hickory_proto::rr::{RData, RecordType};
use lictor_base::model::limits::SIGNED_RRSET_BYTES_MAX;
use lictor_base::model::time::Now;
use lictor_state::catalog::apply::is_newer_serial;

use crate::signer::records::SigningParams;
use crate::zone::{StaticZone, format_name, parse_zone_name};

/// A signed zone, with the keys that renew its signatures.
#[derive(Clone, Debug)]
pub struct SignedZone {
    zone: Arc<StaticZone>,
    keys: Vec<ZoneKey>,
    source: SourceVersion,
    /// The UTC day of the signatures, counted from 1970.
    day: u32,
}

/// Identifies the inputs of a signed zone.
#[derive(Clone, Copy, Debug)]
struct SourceVersion {
    file_serial: u32,
    /// A hash of the keys and the file's records, without the serial.
    content_hash: u64,
}

/// The reason why a zone cannot be signed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SignError {
    #[error("it is already signed: remove its DNSKEY, RRSIG, NSEC and NSEC3 records")]
    AlreadySigned,
    #[error("signing would invalidate its ZONEMD record: remove the record")]
    ZoneDigest,
    #[error("DNSSEC does not define NS records at the wildcard `{0}` (RFC 4592 §4.2)")]
    WildcardDelegation(String),
    #[error(
        "no signature was created for {0}: an RRset may have at most {SIGNED_RRSET_BYTES_MAX} bytes \
         without name compression"
    )]
    MissingSignature(String),
    #[error("with its signatures, it exceeds the limit on records per zone or types per name")]
    TooLarge,
    #[error("the signer failed: {0}")]
    Signer(String),
}

impl SignedZone {
    /// Signs the zone of a file. `previous` is the version in service: it is reused if nothing has
    /// changed, and otherwise the result has a higher serial. `keys` must not be empty.
    ///
    /// # Errors
    /// Returns a [`SignError`] if the zone's records do not allow signing.
    pub fn new(
        file: &StaticZone,
        keys: Vec<ZoneKey>,
        previous: Option<&Self>,
        now: Now,
    ) -> Result<Self, SignError> {
        check_signable(file)?;
        let source = SourceVersion {
            file_serial: soa_serial(file),
            content_hash: hash_content(file, &keys),
        };
        if let Some(previous) = previous
            && previous.source.content_hash == source.content_hash
            && !previous.needs_renewal(now)
            && !is_newer_serial(source.serial_on(previous.day), previous.serial())
        {
            return Ok(Self { source, ..previous.clone() });
        }
        Self::sign(file, keys, source, previous.map(Self::serial), now)
    }

    /// Signs the same records again, with the validity period and serial of the current day.
    ///
    /// # Errors
    /// Returns a [`SignError`] if the signer fails.
    pub fn renew(&self, now: Now) -> Result<Self, SignError> {
        Self::sign(&self.zone, self.keys.clone(), self.source, Some(self.serial()), now)
    }

    /// Returns whether a new UTC day has begun, or the clock was set to before the inception.
    #[must_use]
    pub fn needs_renewal(&self, now: Now) -> bool {
        self.day < utc_day(now) || now.0 / 1_000 < inception_secs(self.day)
    }

    /// Returns the time until the signatures expire.
    #[must_use]
    pub fn remaining_validity(&self, now: Now) -> Duration {
        Now(expiration_secs(self.day) * 1_000).since(now)
    }

    /// Returns a warning if the serial had to exceed the one that follows from the file, because
    /// the zone changed and the file's serial did not increase, or the clock was set back.
    #[must_use]
    pub fn serial_warning(&self) -> Option<String> {
        let excess = self.serial().wrapping_sub(self.source.serial_on(self.day));
        (excess != 0).then(|| {
            format!(
                "`{}` was signed again without a higher serial in its file, so this agent raised \
                 the serial until it restarts: set the file's serial above {}",
                format_name(self.zone.apex()),
                self.source.file_serial.wrapping_add(excess)
            )
        })
    }

    #[must_use]
    pub fn zone(&self) -> &Arc<StaticZone> {
        &self.zone
    }

    #[must_use]
    pub fn serial(&self) -> u32 {
        soa_serial(&self.zone)
    }

    /// Returns the tags of the keys, separated by commas.
    #[must_use]
    pub fn key_tags(&self) -> String {
        self.keys.iter().map(|key| key.tag().to_string()).collect::<Vec<_>>().join(",")
    }

    /// Returns whether a key signs both versions. If none does, validators that have cached the
    /// older version's DS or DNSKEY records reject the newer one.
    #[must_use]
    pub fn shares_key_with(&self, other: &Self) -> bool {
        self.keys.iter().any(|key| other.keys.contains(key))
    }

    /// Returns whether secondaries that have this zone would transfer `successor`.
    #[must_use]
    pub fn is_older_than(&self, successor: &StaticZone) -> bool {
        is_newer_serial(soa_serial(successor), self.serial())
    }

    /// Returns whether `apex` is below this zone's apex and not delegated. The NSEC chain then
    /// proves that no zone exists there, so validators reject its answers.
    #[must_use]
    pub fn denies_zone(&self, apex: &str) -> bool {
        parse_zone_name(apex).is_some_and(|name| {
            self.zone.is_at_or_below_apex(&name)
                && name != *self.zone.apex()
                && !self.zone.is_delegated(&name)
        })
    }

    fn sign(
        zone: &StaticZone,
        keys: Vec<ZoneKey>,
        source: SourceVersion,
        previous_serial: Option<u32>,
        now: Now,
    ) -> Result<Self, SignError> {
        let day = utc_day(now);
        let serial = match (source.serial_on(day), previous_serial) {
            (serial, Some(previous)) if !is_newer_serial(serial, previous) => {
                previous.wrapping_add(1)
            }
            (serial, _) => serial,
        };
        let validity_secs = inception_secs(day)..expiration_secs(day);
        let params = SigningParams { keys: &keys, serial, validity_secs };
        let zone = Arc::new(records::sign_zone(zone, &params)?);
        Ok(Self { zone, keys, source, day })
    }
}

impl SourceVersion {
    fn serial_on(self, day: u32) -> u32 {
        self.file_serial.wrapping_add(day.wrapping_mul(SERIALS_PER_DAY))
    }
}

fn check_signable(zone: &StaticZone) -> Result<(), SignError> {
    if zone.is_signed() {
        return Err(SignError::AlreadySigned);
    }
    zone.rrsets().try_for_each(|(owner, set)| match set.record_type() {
        RecordType::RRSIG | RecordType::NSEC3PARAM => Err(SignError::AlreadySigned),
        RecordType::DNSKEY if owner == *zone.apex() => Err(SignError::AlreadySigned),
        RecordType::NS if owner.is_wildcard() => {
            Err(SignError::WildcardDelegation(format_name(&owner)))
        }
        other if u16::from(other) == ZONEMD && owner == *zone.apex() => Err(SignError::ZoneDigest),
        _ => Ok(()),
    })
}

/// Hashes the keys and records, regardless of their order and of the serial.
fn hash_content(zone: &StaticZone, keys: &[ZoneKey]) -> u64 {
    let records = zone.rrsets().flat_map(|(owner, set)| {
        set.data().iter().map(move |data| {
            let mut hasher = DefaultHasher::new();
            let wire = records::encode_rdata(&records::with_serial(data, 0)).ok();
            (&owner, set.record_type(), set.ttl().0, wire).hash(&mut hasher);
            hasher.finish()
        })
    });
    let keys = keys.iter().map(|key| {
        let mut hasher = DefaultHasher::new();
        key.dnskey().hash(&mut hasher);
        hasher.finish()
    });
    records.chain(keys).fold(0, u64::wrapping_add)
}

fn soa_serial(zone: &StaticZone) -> u32 {
    match zone.soa().data() {
        [RData::SOA(soa)] => soa.serial,
        _ => 0,
    }
}

fn utc_day(now: Now) -> u32 {
    u32::try_from(now.0 / 1_000 / DAY_SECS).unwrap_or(u32::MAX)
}

fn inception_secs(day: u32) -> u64 {
    (u64::from(day) * DAY_SECS).saturating_sub(CLOCK_SKEW_SECS)
}

fn expiration_secs(day: u32) -> u64 {
    u64::from(day) * DAY_SECS + SIGNATURE_VALIDITY.as_secs()
}

/// How long signatures are valid, from the start of the UTC day on which they are created.
pub const SIGNATURE_VALIDITY: Duration = Duration::from_secs(14 * DAY_SECS);

const DAY_SECS: u64 = 24 * 3_600;

/// How long before the start of the day signatures become valid, for validators with slow clocks.
const CLOCK_SKEW_SECS: u64 = 3_600;

/// The daily increase of the serial. It exceeds the increases that an agent adds by itself during a
/// day, so all agents agree again after the next renewal.
const SERIALS_PER_DAY: u32 = 1_000;

const ZONEMD: u16 = 63;

#[cfg(test)]
mod tests;
