//! Catalog ⇄ bytes: the whole state as servers send it to each other, and as a restore carries it through the log.
//!
//! `LICTORB1`, then for each row a key length and a value length (u32, little endian), key and value; then
//! two zero lengths and the CRC-32 of all before. Rows and their order are those of [`crate::catalog::row`].
//! Both ways go row by row, so that neither needs the bytes in one piece.

use std::io::{self, Read};

use crate::catalog::row::{RowFault, RowKey, is_staged};
use crate::catalog::state::Catalog;

/// Why bytes are no backup.
#[derive(Debug, thiserror::Error)]
pub enum BackupFault {
    /// They do not begin as one.
    #[error("this is no backup, or one of a newer format")]
    Format,
    /// They end too early.
    #[error("the backup is cut short at byte {0}")]
    Short(u64),
    #[error("the backup is damaged: its checksum does not match")]
    Checksum,
    /// A row is damaged.
    #[error(transparent)]
    Row(#[from] RowFault),
    /// Where they come from gave out.
    #[error("the backup cannot be read: {0}")]
    Io(io::Error),
}

#[must_use]
pub fn encode(catalog: &Catalog) -> Vec<u8> {
    let mut bytes = Vec::new();
    if let Err(fault) = BackupWriter::new(catalog).read_to_end(&mut bytes) {
        unreachable!("rows are in memory and a Vec takes every write: {fault}");
    }
    bytes
}

/// Reads a backup that is here as a whole, with what is set aside in it.
///
/// # Errors
/// [`BackupFault`], where a byte is missing, was added or changed.
pub fn decode(bytes: &[u8]) -> Result<Catalog, BackupFault> {
    let mut decoder = Decoder::with_staged();
    decoder.push(bytes)?;
    decoder.finish()
}

/// Reads a backup to its end, which must be the source's, without what is set aside in it.
///
/// # Errors
/// [`BackupFault`], where a byte is missing, was added or changed, or the source fails.
pub fn read(mut source: impl Read) -> Result<Catalog, BackupFault> {
    let mut decoder = Decoder::default();
    let mut piece = vec![0; PIECE_BYTES];
    loop {
        match source.read(&mut piece) {
            Ok(0) => return decoder.finish(),
            Ok(count) => decoder.push(piece.get(..count).unwrap_or_default())?,
            Err(fault) if fault.kind() == io::ErrorKind::Interrupted => {}
            Err(fault) => return Err(BackupFault::Io(fault)),
        }
    }
}

/// A backup that is read as its bytes arrive.
#[derive(Clone, Debug, Default)]
pub struct Decoder {
    /// The rows so far.
    catalog: Catalog,
    /// Bytes of a row that is not whole yet.
    waiting: Vec<u8>,
    /// The checksum of what was read.
    sum: crc32fast::Hasher,
    /// How much was read.
    count: u64,
    /// What the next bytes are.
    due: BackupPart,
    /// Whether a backup that is set aside in this one is read too. What people restore never holds one, and backups in
    /// backups without end would exhaust the stack.
    keeps_staged: bool,
}

/// What a backup consists of, in this order.
#[derive(Clone, Copy, Debug, Default)]
enum BackupPart {
    #[default]
    Magic,
    /// A row, or the zeros after the last one.
    Row,
    Sum,
    End,
}

impl Decoder {
    /// A decoder that reads what is set aside in a backup too, as one server sends it to another.
    #[must_use]
    pub fn with_staged() -> Self {
        Self { keeps_staged: true, ..Self::default() }
    }

    /// Reads the next bytes, wherever they are cut.
    ///
    /// # Errors
    /// [`BackupFault`], where they cannot be those of a backup.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), BackupFault> {
        let mut waiting = std::mem::take(&mut self.waiting);
        waiting.extend_from_slice(bytes);
        let mut read = 0;
        while let Some(count) = self.step(waiting.get(read..).unwrap_or_default())? {
            read += count;
        }
        waiting.drain(..read);
        self.waiting = waiting;
        Ok(())
    }

    /// Ends the reading.
    ///
    /// # Errors
    /// [`BackupFault`], where bytes are missing.
    pub fn finish(self) -> Result<Catalog, BackupFault> {
        match self.due {
            BackupPart::End => Ok(self.catalog),
            BackupPart::Magic => Err(BackupFault::Format),
            BackupPart::Row | BackupPart::Sum => Err(BackupFault::Short(self.count)),
        }
    }

    /// Reads what is due. Returns how many bytes that took, or nothing where it is not whole yet.
    fn step(&mut self, bytes: &[u8]) -> Result<Option<usize>, BackupFault> {
        match self.due {
            BackupPart::Magic => {
                let Some((magic, _)) = bytes.split_first_chunk() else { return Ok(None) };
                if magic != MAGIC {
                    return Err(BackupFault::Format);
                }
                self.due = BackupPart::Row;
                Ok(Some(self.note(magic)))
            }
            BackupPart::Row => {
                let Some((key_bytes, rest)) = split_length(bytes) else { return Ok(None) };
                let Some((value_bytes, rest)) = split_length(rest) else { return Ok(None) };
                if key_bytes == 0 {
                    self.due = BackupPart::Sum;
                    return Ok(Some(self.note(bytes.get(..8).unwrap_or_default())));
                }
                let value_end = key_bytes.saturating_add(value_bytes);
                let (Some(key), Some(value)) =
                    (rest.get(..key_bytes), rest.get(key_bytes..value_end))
                else {
                    return Ok(None);
                };
                if self.keeps_staged || !is_staged(key) {
                    self.catalog.load_row(key, value)?;
                }
                Ok(Some(self.note(bytes.get(..8 + value_end).unwrap_or_default())))
            }
            BackupPart::Sum => {
                let Some((stated, _)) = bytes.split_first_chunk() else { return Ok(None) };
                if u32::from_le_bytes(*stated) != self.sum.clone().finalize() {
                    return Err(BackupFault::Checksum);
                }
                self.due = BackupPart::End;
                Ok(Some(stated.len()))
            }
            BackupPart::End if bytes.is_empty() => Ok(None),
            BackupPart::End => Err(BackupFault::Checksum),
        }
    }

    /// Counts and sums bytes; returns how many they are.
    fn note(&mut self, bytes: &[u8]) -> usize {
        self.sum.update(bytes);
        self.count += u64::try_from(bytes.len()).unwrap_or(u64::MAX);
        bytes.len()
    }
}

fn split_length(bytes: &[u8]) -> Option<(usize, &[u8])> {
    let (length, rest) = bytes.split_first_chunk()?;
    Some((usize::try_from(u32::from_le_bytes(*length)).unwrap_or(usize::MAX), rest))
}

/// A backup as something to read: made row by row, while it is read.
pub struct BackupWriter<R> {
    /// Rows that are still to come.
    rows: R,
    /// The checksum of what was made.
    sum: crc32fast::Hasher,
    /// What was made and is not read yet.
    made: Vec<u8>,
    /// How much of it is read.
    at: usize,
    /// Whether the end was made.
    is_ended: bool,
}

impl<'a> BackupWriter<Box<dyn Iterator<Item = (RowKey, Vec<u8>)> + Send + 'a>> {
    #[must_use]
    pub fn new(catalog: &'a Catalog) -> Self {
        let rows = Box::new(catalog.rows());
        let mut writer =
            Self { rows, sum: crc32fast::Hasher::new(), made: Vec::new(), at: 0, is_ended: false };
        writer.made.extend_from_slice(MAGIC);
        writer.sum.update(MAGIC);
        writer
    }
}

impl<R: Iterator<Item = (RowKey, Vec<u8>)>> BackupWriter<R> {
    /// Makes the next row, or the end.
    fn make(&mut self) {
        self.made.clear();
        self.at = 0;
        let Some((key, value)) = self.rows.next() else {
            self.is_ended = true;
            self.made.extend_from_slice(&[0; 8]);
            self.sum.update(&self.made);
            self.made.extend_from_slice(&self.sum.clone().finalize().to_le_bytes());
            return;
        };
        let key = key.to_bytes();
        self.made.extend_from_slice(&length(&key));
        self.made.extend_from_slice(&length(&value));
        self.made.extend_from_slice(&key);
        self.made.extend_from_slice(&value);
        self.sum.update(&self.made);
    }
}

impl<R: Iterator<Item = (RowKey, Vec<u8>)>> Read for BackupWriter<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.at == self.made.len() && !self.is_ended {
            self.make();
        }
        let mut rest = self.made.get(self.at..).unwrap_or_default();
        let count = rest.read(out)?;
        self.at += count;
        Ok(count)
    }
}

fn length(bytes: &[u8]) -> [u8; 4] {
    // Keys and values are bounded by `limits`, far below 4 GiB.
    u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_le_bytes()
}

/// How a backup of this format begins.
pub(in crate::catalog) const MAGIC: &[u8; 8] = b"LICTORB1";

/// How much of a source is read at a time.
const PIECE_BYTES: usize = 64 * 1024;

#[cfg(test)]
mod tests;
