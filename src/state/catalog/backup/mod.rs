//! Catalog ⇄ bytes: the whole state as servers send it to each other, and as a restore carries it through the log.
//!
//! `LICTORB1`, then for each row a key length and a value length (u32, little endian), key and value; then
//! two zero lengths and the CRC-32 of all before. Rows and their order are those of [`crate::catalog::row`].
//! Both ways go row by row, so that neither needs the bytes in one piece.

use std::io::{self, Read};

use crate::catalog::row::{RowError, RowKey, is_staged_row};
use crate::catalog::state::Catalog;

/// Why bytes are no backup.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// They do not begin as one.
    #[error("this is no backup, or one of a newer format")]
    Format,
    /// They end too early.
    #[error("the backup is cut short at byte {0}")]
    Truncated(u64),
    #[error("the backup is damaged: its checksum does not match")]
    Checksum,
    /// A row is damaged.
    #[error(transparent)]
    Row(#[from] RowError),
    /// Where they come from gave out.
    #[error("the backup cannot be read: {0}")]
    Io(io::Error),
}

#[must_use]
pub fn encode(catalog: &Catalog) -> Vec<u8> {
    let mut bytes = Vec::new();
    if let Err(error) = BackupEncoder::new(catalog).read_to_end(&mut bytes) {
        unreachable!("rows are in memory and a Vec takes every write: {error}");
    }
    bytes
}

/// Reads a backup that is here as a whole, with what is set aside in it.
///
/// # Errors
/// [`BackupError`], where a byte is missing, was added or changed.
pub fn decode(bytes: &[u8]) -> Result<Catalog, BackupError> {
    let mut decoder = BackupDecoder::with_staged();
    decoder.push(bytes)?;
    decoder.finish()
}

/// Reads a backup to its end, which must be the source's, without what is set aside in it.
///
/// # Errors
/// [`BackupError`], where a byte is missing, was added or changed, or the source fails.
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

/// A backup that is read as its bytes arrive.
#[derive(Clone, Debug, Default)]
pub struct BackupDecoder {
    /// The rows so far.
    catalog: Catalog,
    /// Bytes of a row that is not whole yet.
    buffer: Vec<u8>,
    /// The checksum of what was read.
    checksum: crc32fast::Hasher,
    /// How much was read.
    bytes_read: u64,
    /// What the next bytes are.
    next_section: BackupSection,
    /// Whether a backup that is set aside in this one is read too. What people restore never holds one, and backups in
    /// backups without end would exhaust the stack.
    includes_staged: bool,
}

/// What a backup consists of, in this order.
#[derive(Clone, Copy, Debug, Default)]
enum BackupSection {
    #[default]
    Magic,
    /// A row, or the zeros after the last one.
    Row,
    Checksum,
    End,
}

impl BackupDecoder {
    /// A decoder that reads what is set aside in a backup too, as one server sends it to another.
    #[must_use]
    pub fn with_staged() -> Self {
        Self { includes_staged: true, ..Self::default() }
    }

    /// Reads the next bytes, wherever they are cut.
    ///
    /// # Errors
    /// [`BackupError`], where they cannot be those of a backup.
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

    /// Ends the reading.
    ///
    /// # Errors
    /// [`BackupError`], where bytes are missing.
    pub fn finish(self) -> Result<Catalog, BackupError> {
        match self.next_section {
            BackupSection::End => Ok(self.catalog),
            BackupSection::Magic => Err(BackupError::Format),
            BackupSection::Row | BackupSection::Checksum => {
                Err(BackupError::Truncated(self.bytes_read))
            }
        }
    }

    /// Reads what is due. Returns how many bytes that took, or nothing where it is not whole yet.
    fn decode_section(&mut self, bytes: &[u8]) -> Result<Option<usize>, BackupError> {
        match self.next_section {
            BackupSection::Magic => {
                let Some((magic, _)) = bytes.split_first_chunk() else { return Ok(None) };
                if magic != MAGIC {
                    return Err(BackupError::Format);
                }
                self.next_section = BackupSection::Row;
                Ok(Some(self.consume(magic)))
            }
            BackupSection::Row => {
                let Some((key_bytes, rest)) = split_length(bytes) else { return Ok(None) };
                let Some((value_bytes, rest)) = split_length(rest) else { return Ok(None) };
                if key_bytes == 0 {
                    self.next_section = BackupSection::Checksum;
                    return Ok(Some(self.consume(bytes.get(..8).unwrap_or_default())));
                }
                let value_end = key_bytes.saturating_add(value_bytes);
                let (Some(key), Some(value)) =
                    (rest.get(..key_bytes), rest.get(key_bytes..value_end))
                else {
                    return Ok(None);
                };
                if self.includes_staged || !is_staged_row(key) {
                    self.catalog.load_row(key, value)?;
                }
                Ok(Some(self.consume(bytes.get(..8 + value_end).unwrap_or_default())))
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

    /// Counts and sums bytes; returns how many they are.
    fn consume(&mut self, bytes: &[u8]) -> usize {
        self.checksum.update(bytes);
        self.bytes_read += u64::try_from(bytes.len()).unwrap_or(u64::MAX);
        bytes.len()
    }
}

fn split_length(bytes: &[u8]) -> Option<(usize, &[u8])> {
    let (length, rest) = bytes.split_first_chunk()?;
    Some((usize::try_from(u32::from_le_bytes(*length)).unwrap_or(usize::MAX), rest))
}

/// A backup as something to read: made row by row, while it is read.
pub struct BackupEncoder<R> {
    /// Rows that are still to come.
    rows: R,
    /// The checksum of what was made.
    checksum: crc32fast::Hasher,
    /// What was made and is not read yet.
    buffer: Vec<u8>,
    /// How much of it is read.
    position: usize,
    /// Whether the end was made.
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
    /// Makes the next row, or the end.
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
    // Keys and values are bounded by `limits`, far below 4 GiB.
    u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_le_bytes()
}

/// How a backup of this format begins.
pub(in crate::catalog) const MAGIC: &[u8; 8] = b"LICTORB1";

/// How much of a source is read at a time.
const READ_CHUNK_BYTES: usize = 64 * 1024;

#[cfg(test)]
mod tests;
