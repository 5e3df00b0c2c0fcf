//! A dynamic update (RFC 2136), as the servers agree on it. Names are spelled as in a zone file, in lower case and with the
//! last dot. Data is in wire form, with its names uncompressed and in lower case, so that equal records have equal bytes.
//! Records that are equal in this form differ at most in [`ZoneRecord::spelling`].

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::model::limits::TSIG_FUDGE_SECONDS;
use crate::model::time::Now;

/// An update whose form and signature were checked, and whose key may make it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ZoneUpdate {
    pub zone: String,
    /// What the apex has before the zone's first change: SOA and NS.
    pub seed: Vec<ZoneRecord>,
    /// Each with the name that it is about.
    pub prerequisites: Vec<(String, UpdatePrerequisite)>,
    pub changes: Vec<(String, ZoneChange)>,
    pub receipt: UpdateReceipt,
}

/// A record of class IN, without its name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ZoneRecord {
    pub kind: u16,
    pub ttl: u32,
    /// The form that is compared.
    pub data: Bytes,
    /// The data with names in the case that the client wrote, if that differs. It affects no outcome, limit or serial,
    /// because older servers ignore the field and must reach the same state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spelling: Option<Bytes>,
}

impl ZoneRecord {
    /// A record that is compared as `data` and served as `spelled`.
    #[must_use]
    pub fn new(kind: u16, ttl: u32, data: Bytes, original: &[u8]) -> Self {
        let spelling = (data != original).then(|| Bytes::copy_from_slice(original));
        Self { kind, ttl, data, spelling }
    }

    /// The data for answers and transfers.
    #[must_use]
    pub fn original_data(&self) -> &[u8] {
        self.spelling.as_ref().unwrap_or(&self.data)
    }

    /// The serial, if this is an SOA record.
    #[must_use]
    pub fn serial(&self) -> Option<u32> {
        let numbers =
            self.data.last_chunk::<SOA_NUMBERS_BYTES>().filter(|_| self.kind == SOA_TYPE)?;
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

/// RFC 2136 §2.4. Without a type, a prerequisite is about all records of the name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UpdatePrerequisite {
    Present(Option<u16>),
    Absent(Option<u16>),
    /// The set of the type has exactly this data, which is sorted.
    Equal(u16, Vec<Bytes>),
}

/// What an update does to the records of one name (RFC 2136 §2.5).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ZoneChange {
    Add(ZoneRecord),
    /// Deletes the set of a type; without one, all sets.
    DeleteSets(Option<u16>),
    DeleteRecord(u16, Bytes),
}

/// Names a signed message, so that a repetition gets the first result at any server, and changes nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct UpdateReceipt {
    /// From when on no server accepts the signature.
    pub until: Now,
    /// The beginning of its MAC.
    pub mac: u64,
}

impl UpdateReceipt {
    /// For a signature of this time, in seconds since 1970, which servers accept for `fudge` seconds more.
    #[must_use]
    pub fn new(time: u64, fudge: u64, mac: u64) -> Self {
        Self { until: Now((time + fudge + CLOCK_SKEW_SECONDS) * 1_000), mac }
    }

    /// A moment that had passed when the client signed.
    #[must_use]
    pub fn signed_after(self) -> Now {
        let seconds = u64::from(TSIG_FUDGE_SECONDS) + CLOCK_SKEW_SECONDS;
        Now(self.until.0.saturating_sub(seconds * 1_000))
    }
}

/// What became of an update. Unless it is done, nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UpdateOutcome {
    Done,
    /// Done, except for the change of this number, which would have put a CNAME beside other types.
    DoneWithout(usize),
    NameAbsent,
    NamePresent,
    SetAbsent,
    SetPresent,
    NameFull,
    ZoneFull,
}

/// A receipt outlives its signature, since another server's clock may be behind the leader's.
const CLOCK_SKEW_SECONDS: u64 = 60;

const SOA_TYPE: u16 = 6;

/// An SOA ends with its serial and four timers (RFC 1035 §3.3.13).
const SOA_NUMBERS_BYTES: usize = 20;
