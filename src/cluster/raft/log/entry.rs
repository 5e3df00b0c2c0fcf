//! Encodes and decodes log entries.
//!
//! An entry consists of a little-endian CRC-32 of the remaining bytes, a version byte, and
//! MessagePack with field names. It needs its own checksum because fjall treats undecodable data as
//! the end of its journal.

use bytes::Bytes;
use lictor_base::model::time::Now;
use openraft::{EntryPayload, LogId as RaftLogId};
use serde::{Deserialize, Serialize};

use crate::raft::types::{EncodedCommand, Entry, LeaderId, LogId, Membership};

#[derive(Debug, thiserror::Error)]
pub enum EntryDecodeError {
    /// The data is too short for the checksum and the version byte.
    #[error("log entry {0} is truncated")]
    Truncated(u64),
    #[error("log entry {0} is damaged: its checksum does not match")]
    Checksum(u64),
    #[error("log entry {index} has format {version}; this version reads format {FORMAT_VERSION}")]
    Version { index: u64, version: u8 },
    #[error("log entry {index} cannot be read")]
    Decode { index: u64, source: rmp_serde::decode::Error },
    /// The entry is stored under the wrong index.
    #[error("log entry {found} is stored at index {index}")]
    IndexMismatch {
        index: u64,
        /// The index recorded in the entry itself.
        found: u64,
    },
}

/// The serialized form of a log entry.
#[derive(Serialize, Deserialize)]
struct StoredEntry {
    index: u64,
    term: u64,
    /// The Raft ID of the leader that proposed the entry.
    leader: u64,
    /// The time at which the command was proposed. Absent in entries written by early versions.
    #[serde(default)]
    at: Now,
    payload: StoredPayload,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum StoredPayload {
    /// The no-op entry that a new leader appends first.
    Blank,
    Command(Bytes),
    Membership(Membership),
}

pub(in crate::raft) fn encode(entry: &Entry) -> Bytes {
    let payload = match &entry.payload {
        EntryPayload::Blank => StoredPayload::Blank,
        EntryPayload::Normal(encoded) => StoredPayload::Command(encoded.bytes().clone()),
        EntryPayload::Membership(membership) => StoredPayload::Membership(membership.clone()),
    };
    let LogId { leader_id: LeaderId { term, node_id: leader }, index } = entry.log_id;
    let row = StoredEntry { index, term, leader, at: proposal_time(entry), payload };
    let body = if let StoredPayload::Command(command) = &row.payload { command.len() } else { 0 };
    let mut bytes = Vec::with_capacity(ENVELOPE_BYTES + body);
    bytes.extend([0, 0, 0, 0, FORMAT_VERSION]);
    if let Err(error) = rmp_serde::encode::write_named(&mut bytes, &row) {
        // Encoding cannot fail: these types contain only bytes, strings and numbers, and writing to
        // a `Vec` always succeeds.
        unreachable!("failed to encode a log entry: {error}");
    }
    if let Some((checksum, rest)) = bytes.split_first_chunk_mut::<4>() {
        *checksum = crc32fast::hash(rest).to_le_bytes();
    }
    Bytes::from(bytes)
}

/// Returns the time at which a command was proposed, and zero for any other entry.
pub(in crate::raft) fn proposal_time(entry: &Entry) -> Now {
    match &entry.payload {
        EntryPayload::Normal(encoded) => encoded.timestamp(),
        EntryPayload::Blank | EntryPayload::Membership(_) => Now::default(),
    }
}

/// Decodes the entry stored at `index`.
///
/// # Errors
/// Returns an error if the bytes are corrupt, have another format version or belong to another
/// index.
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

const FORMAT_VERSION: u8 = 1;

/// An upper bound on an entry's size without its command: field names, numbers, checksum and
/// version.
const ENVELOPE_BYTES: usize = 96;
