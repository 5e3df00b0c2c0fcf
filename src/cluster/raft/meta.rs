//! Encodes and decodes database metadata as a little-endian CRC-32 followed by MessagePack with
//! field names.

use fjall::Keyspace;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::raft::error::CorruptionError;

/// Reads and decodes the metadata value stored under `key`, if any.
///
/// # Errors
/// Returns an error if the value is unreadable or corrupt.
pub(in crate::raft) fn read_value<T: DeserializeOwned>(
    meta: &Keyspace,
    key: &'static str,
) -> Result<Option<T>, CorruptionError> {
    let bytes = meta.get(key).map_err(|source| CorruptionError::Read { source })?;
    let Some(bytes) = bytes else { return Ok(None) };
    let (checksum, body) =
        bytes.split_first_chunk::<4>().ok_or(CorruptionError::MetaChecksum(key))?;
    if crc32fast::hash(body).to_le_bytes() != *checksum {
        return Err(CorruptionError::MetaChecksum(key));
    }
    rmp_serde::from_slice(body).map(Some).map_err(|_| CorruptionError::MetaChecksum(key))
}

/// Encodes a metadata value with its checksum.
pub(in crate::raft) fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    let mut bytes = vec![0; 4];
    if let Err(error) = rmp_serde::encode::write_named(&mut bytes, value) {
        // Encoding cannot fail: metadata contains only strings, numbers and lists, and writing to a
        // `Vec` always succeeds.
        unreachable!("failed to encode a metadata value: {error}");
    }
    if let Some((checksum, body)) = bytes.split_first_chunk_mut::<4>() {
        *checksum = crc32fast::hash(body).to_le_bytes();
    }
    bytes
}
