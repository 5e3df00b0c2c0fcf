//! Defines the replicated form of a dynamic update (RFC 2136).
//!
//! Names use zone file syntax, in lowercase and with a trailing dot. Record data is in wire format
//! with uncompressed lowercase names, so that equal records have equal bytes. Records that are
//! equal in this form can differ only in [`ZoneRecord::spelling`].

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::model::limits::TSIG_FUDGE_SECONDS;
use crate::model::time::Now;

/// A dynamic update that has been validated, authenticated and authorized.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ZoneUpdate {
    pub zone: String,
    /// The initial SOA and NS records of the apex, used if this is the zone's first update.
    pub seed: Vec<ZoneRecord>,
    /// The prerequisites, each with its owner name.
    pub prerequisites: Vec<(String, UpdatePrerequisite)>,
    pub changes: Vec<(String, ZoneChange)>,
    pub receipt: UpdateReceipt,
}

/// A class IN record without its owner name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ZoneRecord {
    pub kind: u16,
    pub ttl: u32,
    /// The canonical RDATA, used for comparisons.
    pub data: Bytes,
    /// The RDATA with names in the case that the client sent, if that differs from the lowercase
    /// `data`. It does not affect the result of an update, a size limit or the SOA serial.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spelling: Option<Bytes>,
}

impl ZoneRecord {
    /// Creates a record from its RDATA in two forms: `data`, with lowercase names, is used for
    /// comparisons, and `original`, in the client's case, is used in answers.
    #[must_use]
    pub fn new(kind: u16, ttl: u32, data: Bytes, original: &[u8]) -> Self {
        let spelling = (data != original).then(|| Bytes::copy_from_slice(original));
        Self { kind, ttl, data, spelling }
    }

    /// Returns the RDATA in its original case, for answers and transfers.
    #[must_use]
    pub fn rdata_in_original_case(&self) -> &[u8] {
        self.spelling.as_ref().unwrap_or(&self.data)
    }

    /// Returns the serial if this is an SOA record.
    #[must_use]
    pub fn serial(&self) -> Option<u32> {
        if self.kind != SOA_TYPE {
            return None;
        }
        let numbers = self.data.last_chunk::<SOA_NUMBERS_BYTES>()?;
        numbers.first_chunk().copied().map(u32::from_be_bytes)
    }

    /// Sets the serial, if this is an SOA record.
    pub fn set_serial(&mut self, serial: u32) {
        for data in std::iter::once(&mut self.data).chain(&mut self.spelling) {
            if self.kind == SOA_TYPE
                && let Some((names, [_, _, _, _, timers @ ..])) =
                    data.split_last_chunk::<SOA_NUMBERS_BYTES>()
            {
                *data = [names, &serial.to_be_bytes(), timers].concat().into();
            }
        }
    }
}

/// A prerequisite of an update (RFC 2136 §2.4). Without a type, it applies to all records of the
/// name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UpdatePrerequisite {
    Present(Option<u16>),
    Absent(Option<u16>),
    /// The record set of this type must have exactly this RDATA. The list is sorted.
    Equal(u16, Vec<Bytes>),
}

/// A change to the records of one name (RFC 2136 §2.5).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ZoneChange {
    Add(ZoneRecord),
    /// Deletes the record set of the given type, or all sets if `None`.
    DeleteSets(Option<u16>),
    DeleteRecord(u16, Bytes),
}

/// Identifies a TSIG-signed dynamic update. If a client resends the update to any server, it gets
/// the original result and the update is not applied again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct UpdateReceipt {
    /// When the update no longer needs to be remembered, because its TSIG signature has expired on
    /// every server.
    pub until: Now,
    /// The first bytes of the message's MAC.
    pub mac: u64,
}

impl UpdateReceipt {
    /// Creates the record that detects replays of an update. `time` is the TSIG signing time in
    /// Unix seconds, and `fudge` is the number of seconds for which the signature stays valid.
    #[must_use]
    pub fn new(time: u64, fudge: u64, mac: u64) -> Self {
        Self { until: Now((time + fudge + CLOCK_SKEW_SECONDS) * 1_000), mac }
    }

    /// Returns a lower bound for the time at which the client signed the update.
    #[must_use]
    pub fn earliest_signing_time(self) -> Now {
        let seconds = u64::from(TSIG_FUDGE_SECONDS) + CLOCK_SKEW_SECONDS;
        Now(self.until.0.saturating_sub(seconds * 1_000))
    }
}

/// The result of a dynamic update. Only `Done` and `DoneWithout` modify the zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UpdateOutcome {
    Done,
    /// The update was applied except for the change with this number, which would have made a CNAME
    /// coexist with other records.
    DoneWithout(usize),
    NameAbsent,
    NamePresent,
    SetAbsent,
    SetPresent,
    NameFull,
    ZoneFull,
}

/// How long an update is remembered for replay detection after its TSIG signature expires, since
/// another server's clock may be behind the leader's.
const CLOCK_SKEW_SECONDS: u64 = 60;

const SOA_TYPE: u16 = 6;

/// SOA RDATA ends with the serial and four timers (RFC 1035 §3.3.13).
const SOA_NUMBERS_BYTES: usize = 20;
