//! Serializes the entire catalog as a backup, the format used for state transfers between servers
//! and for restores through the log.
//!
//! A backup starts with `LICTORB1`. Each row follows as key length and value length (little-endian
//! `u32`), key and value. Two zero lengths and the CRC-32 of all preceding bytes end it.
//! [`crate::catalog::row`] defines the rows and their order. Encoding and decoding both stream row
//! by row.

use std::io::{self, Read};

use crate::catalog::row::{RowError, RowKey, is_uploaded_backup_chunk_row};
use crate::catalog::state::Catalog;

#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The input does not start with the expected magic bytes.
    #[error("this is not a backup, or its format is too new")]
    Format,
    /// The input ended at this byte offset.
    #[error("the backup is truncated at byte {0}")]
    Truncated(u64),
    #[error("the backup is damaged: its checksum does not match")]
    Checksum,
    #[error(transparent)]
    Row(#[from] RowError),
    #[error("the backup cannot be read: {0}")]
    Io(io::Error),
}

#[must_use]
pub fn encode(catalog: &Catalog) -> Vec<u8> {
    let mut bytes = Vec::new();
    if let Err(error) = BackupEncoder::new(catalog).read_to_end(&mut bytes) {
        unreachable!("encoding in-memory rows into a Vec cannot fail: {error}");
    }
    bytes
}

/// Decodes an in-memory backup. If it was taken during a restore, the chunks uploaded for that
/// restore are decoded too.
///
/// # Errors
/// Returns `BackupError` if the backup is truncated, corrupt or followed by extra bytes.
pub fn decode(bytes: &[u8]) -> Result<Catalog, BackupError> {
    let mut decoder = BackupDecoder::for_raft_snapshot();
    decoder.push(bytes)?;
    decoder.finish()
}

/// Decodes a backup from `source`. If it was taken during a restore, the chunks uploaded for that
/// restore are skipped.
///
/// # Errors
/// Returns `BackupError` if reading fails, or if the backup is truncated, corrupt or followed by
/// extra bytes.
pub fn read(mut source: impl Read) -> Result<Catalog, BackupError> {
    let mut decoder = BackupDecoder::default();
    let mut chunk = vec![0; READ_CHUNK_BYTES];
    loop {
        match source.read(&mut chunk) {
            Ok(0) => return decoder.finish(),
            Ok(count) => decoder.push(chunk.get(..count).unwrap_or_default())?,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(BackupError::Io(error)),
        }
    }
}

/// An incremental backup decoder.
#[derive(Clone, Debug, Default)]
pub struct BackupDecoder {
    /// The catalog built from the rows decoded so far.
    catalog: Catalog,
    /// The bytes of an incomplete row.
    buffer: Vec<u8>,
    /// Running checksum of the decoded bytes.
    checksum: crc32fast::Hasher,
    bytes_read: u64,
    next_section: BackupSection,
    /// Whether to decode a second backup that was being uploaded for a restore when this one was
    /// taken. Only transfers between servers need that. It is off for backups from users, whose
    /// unbounded nesting could overflow the stack.
    includes_staged: bool,
}

/// The sections of a backup, in order.
#[derive(Clone, Copy, Debug, Default)]
enum BackupSection {
    #[default]
    Magic,
    /// A row, or the two zero lengths that end the rows.
    Row,
    Checksum,
    End,
}

impl BackupDecoder {
    /// Creates a decoder for a Raft snapshot from another server. It also decodes the backup chunks
    /// that were uploaded for an unfinished restore, so that this server can complete that restore.
    #[must_use]
    pub fn for_raft_snapshot() -> Self {
        Self { includes_staged: true, ..Self::default() }
    }

    /// Decodes the next chunk of input. Chunks may be split at any byte.
    ///
    /// # Errors
    /// Returns [`BackupError`] if the input is not a valid backup.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), BackupError> {
        let mut buffer = std::mem::take(&mut self.buffer);
        buffer.extend_from_slice(bytes);
        let mut read = 0;
        while let Some(count) = self.decode_section(buffer.get(read..).unwrap_or_default())? {
            read += count;
        }
        buffer.drain(..read);
        self.buffer = buffer;
        Ok(())
    }

    /// Returns the decoded catalog.
    ///
    /// # Errors
    /// Returns [`BackupError`] if the input was incomplete.
    pub fn finish(self) -> Result<Catalog, BackupError> {
        match self.next_section {
            BackupSection::End => Ok(self.catalog),
            BackupSection::Magic => Err(BackupError::Format),
            BackupSection::Row | BackupSection::Checksum => {
                Err(BackupError::Truncated(self.bytes_read))
            }
        }
    }

    /// Decodes the next element of the backup: the magic bytes, one row, or the checksum. Returns
    /// the number of bytes consumed, or `None` if more input is needed.
    fn decode_section(&mut self, bytes: &[u8]) -> Result<Option<usize>, BackupError> {
        match self.next_section {
            BackupSection::Magic => {
                let Some((magic, _)) = bytes.split_first_chunk() else { return Ok(None) };
                if magic != MAGIC {
                    return Err(BackupError::Format);
                }
                self.next_section = BackupSection::Row;
                Ok(Some(self.add_to_checksum_and_length(magic)))
            }
            BackupSection::Row => {
                let Some((key_bytes, rest)) = split_length_prefix(bytes) else { return Ok(None) };
                let Some((value_bytes, rest)) = split_length_prefix(rest) else { return Ok(None) };
                if key_bytes == 0 {
                    self.next_section = BackupSection::Checksum;
                    return Ok(Some(
                        self.add_to_checksum_and_length(bytes.get(..8).unwrap_or_default()),
                    ));
                }
                let value_end = key_bytes.saturating_add(value_bytes);
                let (Some(key), Some(value)) =
                    (rest.get(..key_bytes), rest.get(key_bytes..value_end))
                else {
                    return Ok(None);
                };
                if self.includes_staged || !is_uploaded_backup_chunk_row(key) {
                    self.catalog.load_row(key, value)?;
                }
                Ok(Some(
                    self.add_to_checksum_and_length(bytes.get(..8 + value_end).unwrap_or_default()),
                ))
            }
            BackupSection::Checksum => {
                let Some((expected, _)) = bytes.split_first_chunk() else { return Ok(None) };
                if u32::from_le_bytes(*expected) != self.checksum.clone().finalize() {
                    return Err(BackupError::Checksum);
                }
                self.next_section = BackupSection::End;
                Ok(Some(expected.len()))
            }
            BackupSection::End if bytes.is_empty() => Ok(None),
            BackupSection::End => Err(BackupError::Checksum),
        }
    }

    /// Adds `bytes` to the checksum and the byte count, and returns their length.
    fn add_to_checksum_and_length(&mut self, bytes: &[u8]) -> usize {
        self.checksum.update(bytes);
        self.bytes_read += u64::try_from(bytes.len()).unwrap_or(u64::MAX);
        bytes.len()
    }
}

fn split_length_prefix(bytes: &[u8]) -> Option<(usize, &[u8])> {
    let (length, rest) = bytes.split_first_chunk()?;
    Some((usize::try_from(u32::from_le_bytes(*length)).unwrap_or(usize::MAX), rest))
}

/// A reader that encodes a backup lazily, row by row.
pub struct BackupEncoder<R> {
    /// The rows that remain to be encoded.
    rows: R,
    /// Running checksum of the encoded bytes.
    checksum: crc32fast::Hasher,
    /// The encoded bytes that are currently being read: the magic bytes, one row, or the end marker
    /// and checksum.
    buffer: Vec<u8>,
    /// Read offset into `buffer`.
    position: usize,
    /// Whether the end marker and checksum have been encoded.
    is_finished: bool,
}

impl<'a> BackupEncoder<Box<dyn Iterator<Item = (RowKey, Vec<u8>)> + Send + 'a>> {
    #[must_use]
    pub fn new(catalog: &'a Catalog) -> Self {
        let rows = Box::new(catalog.rows());
        let mut encoder = Self {
            rows,
            checksum: crc32fast::Hasher::new(),
            buffer: Vec::new(),
            position: 0,
            is_finished: false,
        };
        encoder.buffer.extend_from_slice(MAGIC);
        encoder.checksum.update(MAGIC);
        encoder
    }
}

impl<R: Iterator<Item = (RowKey, Vec<u8>)>> BackupEncoder<R> {
    /// Fills the buffer with the next row, or with the end marker and checksum.
    fn encode_next_row(&mut self) {
        self.buffer.clear();
        self.position = 0;
        let Some((key, value)) = self.rows.next() else {
            self.is_finished = true;
            self.buffer.extend_from_slice(&[0; 8]);
            self.checksum.update(&self.buffer);
            self.buffer.extend_from_slice(&self.checksum.clone().finalize().to_le_bytes());
            return;
        };
        let key = key.to_bytes();
        self.buffer.extend_from_slice(&length_prefix(&key));
        self.buffer.extend_from_slice(&length_prefix(&value));
        self.buffer.extend_from_slice(&key);
        self.buffer.extend_from_slice(&value);
        self.checksum.update(&self.buffer);
    }
}

impl<R: Iterator<Item = (RowKey, Vec<u8>)>> Read for BackupEncoder<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.position == self.buffer.len() && !self.is_finished {
            self.encode_next_row();
        }
        let mut rest = self.buffer.get(self.position..).unwrap_or_default();
        let count = rest.read(out)?;
        self.position += count;
        Ok(count)
    }
}

fn length_prefix(bytes: &[u8]) -> [u8; 4] {
    // The length always fits in a `u32`, since the size limits for keys and values are far below 4
    // GiB.
    u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_le_bytes()
}

/// The first bytes of a backup, which identify its format version.
pub(in crate::catalog) const MAGIC: &[u8; 8] = b"LICTORB1";

const READ_CHUNK_BYTES: usize = 64 * 1024;

#[cfg(test)]
mod tests;
