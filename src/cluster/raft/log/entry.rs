//! Entry ⇄ bytes: CRC-32 of all that follows (little endian), a version byte, MessagePack with field names.
//!
//! The checksum is ours because fjall's journal takes whatever it cannot decode for its end.

use bytes::Bytes;
use lictor_base::model::time::Now;
use openraft::{EntryPayload, LogId as RaftLogId};
use serde::{Deserialize, Serialize};

use crate::raft::types::{EncodedCommand, Entry, LeaderId, LogId, Membership};

/// Why bytes are no entry.
#[derive(Debug, thiserror::Error)]
pub enum EntryDecodeError {
    /// Too short to hold what every entry has.
    #[error("log entry {0} is cut short")]
    Truncated(u64),
    #[error("log entry {0} is damaged: its checksum does not match")]
    Checksum(u64),
    /// Written by a newer version.
    #[error("log entry {index} has format {version}; this version reads format {FORMAT_VERSION}")]
    Version { index: u64, version: u8 },
    /// They do not decode.
    #[error("log entry {index} cannot be read")]
    Decode { index: u64, source: rmp_serde::decode::Error },
    /// An entry stands where another belongs.
    #[error("log entry {found} stands where log entry {index} belongs")]
    IndexMismatch {
        index: u64,
        /// What it says that it is.
        found: u64,
    },
}

/// An entry as it is stored.
#[derive(Serialize, Deserialize)]
struct StoredEntry {
    index: u64,
    /// The term in which it was proposed.
    term: u64,
    /// The leader of that term.
    leader: u64,
    /// When it was proposed; the first versions did not write that.
    #[serde(default)]
    at: Now,
    payload: StoredPayload,
}

/// What an entry carries, as it is stored.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum StoredPayload {
    /// Nothing: a new leader's first entry.
    Blank,
    /// An encoded command.
    Command(Bytes),
    /// Who belongs to the cluster from here on.
    Membership(Membership),
}

pub(in crate::raft) fn encode(entry: &Entry) -> Bytes {
    let payload = match &entry.payload {
        EntryPayload::Blank => StoredPayload::Blank,
        EntryPayload::Normal(encoded) => StoredPayload::Command(encoded.bytes().clone()),
        EntryPayload::Membership(membership) => StoredPayload::Membership(membership.clone()),
    };
    let LogId { leader_id: LeaderId { term, node_id: leader }, index } = entry.log_id;
    let at = match &entry.payload {
        EntryPayload::Normal(encoded) => encoded.timestamp(),
        EntryPayload::Blank | EntryPayload::Membership(_) => Now::default(),
    };
    let row = StoredEntry { index, term, leader, at, payload };
    let body = if let StoredPayload::Command(command) = &row.payload { command.len() } else { 0 };
    let mut bytes = Vec::with_capacity(ENVELOPE_BYTES + body);
    bytes.extend([0, 0, 0, 0, FORMAT_VERSION]);
    if let Err(error) = rmp_serde::encode::write_named(&mut bytes, &row) {
        // These types hold only bytes, text and numbers, and a Vec takes every write.
        unreachable!("an entry did not encode: {error}");
    }
    if let Some((checksum, rest)) = bytes.split_first_chunk_mut::<4>() {
        *checksum = crc32fast::hash(rest).to_le_bytes();
    }
    Bytes::from(bytes)
}

/// Decodes the entry that was found at `index`.
///
/// # Errors
/// [`EntryDecodeError`], where the bytes are not what [`encode`] wrote there.
pub(in crate::raft) fn decode(index: u64, bytes: &[u8]) -> Result<Entry, EntryDecodeError> {
    let (checksum, rest) =
        bytes.split_first_chunk::<4>().ok_or(EntryDecodeError::Truncated(index))?;
    if crc32fast::hash(rest).to_le_bytes() != *checksum {
        return Err(EntryDecodeError::Checksum(index));
    }
    let (version, body) = rest.split_first().ok_or(EntryDecodeError::Truncated(index))?;
    if *version != FORMAT_VERSION {
        return Err(EntryDecodeError::Version { index, version: *version });
    }
    let decode_error = |source| EntryDecodeError::Decode { index, source };
    let row: StoredEntry = rmp_serde::from_slice(body).map_err(decode_error)?;
    if row.index != index {
        return Err(EntryDecodeError::IndexMismatch { index, found: row.index });
    }
    let payload = match row.payload {
        StoredPayload::Blank => EntryPayload::Blank,
        StoredPayload::Command(bytes) => {
            EntryPayload::Normal(EncodedCommand::decode(bytes, row.at).map_err(decode_error)?)
        }
        StoredPayload::Membership(membership) => EntryPayload::Membership(membership),
    };
    let leader_id = LeaderId { term: row.term, node_id: row.leader };
    Ok(Entry { log_id: RaftLogId { leader_id, index }, payload })
}

/// The format of an entry.
const FORMAT_VERSION: u8 = 1;

/// What an entry has around its command at most: names of fields, numbers, checksum and version.
const ENVELOPE_BYTES: usize = 96;
