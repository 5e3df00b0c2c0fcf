//! Records the durable end of the log in a separate file, the watermark, so that startup can detect
//! lost entries.
//!
//! fjall treats undecodable journal data as the end of the journal and discards the rest, even if
//! it was durable and acknowledged (fjall#311). A server that loses acknowledged entries could help
//! elect a leader that lacks them. The log thread therefore updates the watermark *before* it
//! acknowledges a write, and startup rejects a log that ends earlier.
//!
//! The file has two one-page slots that are written alternately, so a torn write can only destroy
//! the older state. Every write reaches the kernel and thus survives `kill -9`. The caller decides
//! when to pay for the sync that survives a power loss.

use std::io;
use std::path::{Path, PathBuf};

use fs_err::os::unix::fs::FileExt;
use fs_err::{File, OpenOptions};
use lictor_base::durable::{AtomicFile, Durability};
use serde::{Deserialize, Serialize};

use crate::raft::types::{LogId, Vote};

/// The log positions and the vote that are known to be durable.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(in crate::raft) struct DurableMarks {
    /// This server's Raft ID.
    pub(in crate::raft) node_id: u64,
    /// The last entry, or the last purged entry if the log is empty.
    #[serde(default)]
    pub(in crate::raft) last: Option<LogId>,
    #[serde(default)]
    pub(in crate::raft) vote: Option<Vote>,
    /// The last purged entry.
    #[serde(default)]
    pub(in crate::raft) purged: Option<LogId>,
    /// The last entry known to be committed. The log database normally stores it with the next log
    /// write; this field holds it when the log is idle and there is no such write.
    #[serde(default)]
    pub(in crate::raft) committed: Option<LogId>,
}

#[derive(Debug, thiserror::Error)]
pub enum WatermarkError {
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The watermark file holds two copies (slots) of its record, and both are corrupt.
    #[error("`{}` is damaged: neither of its two slots is intact", .0.display())]
    Corrupt(PathBuf),
}

pub(in crate::raft) struct WatermarkFile {
    file: File,
    /// The number of writes so far. Writes alternate between the file's two slots, so that a torn
    /// write leaves the previous record intact. Even-numbered writes use the first slot.
    sequence: u64,
    /// The durable log positions and vote that were written last.
    marks: DurableMarks,
}

#[derive(Serialize, Deserialize)]
struct WatermarkSlot {
    /// The number of the write that filled this slot. Of the file's two slots, the one with the
    /// higher number is current.
    sequence: u64,
    marks: DurableMarks,
}

impl WatermarkFile {
    /// Creates the watermark file atomically, since a partial file would be mistaken for a corrupt
    /// one.
    pub(in crate::raft) fn create(
        path: &Path,
        marks: DurableMarks,
    ) -> Result<Self, WatermarkError> {
        let new = AtomicFile::create(path, &path.with_extension("new"))?;
        // The file size never changes after this, so later syncs only need `sync_data`.
        new.file.set_len(SLOT_BYTES * 2)?;
        // Use the final path in error messages, rather than the temporary one.
        let file = File::from_parts(new.file.file().try_clone()?, path);
        let mut watermark = Self { file, sequence: 0, marks };
        watermark.write(watermark.marks.clone())?;
        new.commit(Durability::OldOrNew)?;
        Ok(watermark)
    }

    /// Opens the watermark file, or returns `None` if it does not exist.
    pub(in crate::raft) fn open(path: &Path) -> Result<Option<Self>, WatermarkError> {
        let file = match OpenOptions::new().read(true).write(true).open(path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        let slots = [0, SLOT_BYTES].map(|offset| read_slot(&file, offset));
        let newest = slots.into_iter().flatten().max_by_key(|slot| slot.sequence);
        let WatermarkSlot { sequence, marks } =
            newest.ok_or_else(|| WatermarkError::Corrupt(path.into()))?;
        Ok(Some(Self { file, sequence, marks }))
    }

    pub(in crate::raft) fn marks(&self) -> &DurableMarks {
        &self.marks
    }

    /// Writes the durable log positions and vote to the older of the file's two slots, without
    /// syncing.
    pub(in crate::raft) fn write(&mut self, marks: DurableMarks) -> io::Result<()> {
        let sequence = self.sequence + 1;
        let mut bytes = vec![0; 8];
        rmp_serde::encode::write_named(
            &mut bytes,
            &WatermarkSlot { sequence, marks: marks.clone() },
        )
        .map_err(io::Error::other)?;
        let length = u32::try_from(bytes.len()).map_err(io::Error::other)?;
        let checksum = crc32fast::hash(bytes.get(8..).unwrap_or_default());
        for (target, byte) in
            bytes.iter_mut().zip(length.to_le_bytes().into_iter().chain(checksum.to_le_bytes()))
        {
            *target = byte;
        }
        self.file.write_all_at(&bytes, (sequence % 2) * SLOT_BYTES)?;
        self.sequence = sequence;
        self.marks = marks;
        Ok(())
    }

    /// Syncs the file so that the last write survives a power loss.
    pub(in crate::raft) fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }
}

/// Reads the slot at `offset`, or returns `None` if it is torn. A slot consists of its length, a
/// CRC-32 of the content (both little-endian `u32`), and the content.
fn read_slot(file: &File, offset: u64) -> Option<WatermarkSlot> {
    let mut page = vec![0; usize::try_from(SLOT_BYTES).ok()?];
    // A short read from a truncated file is caught by the length and checksum checks below.
    let read = file.read_at(&mut page, offset).ok()?;
    let page = page.get(..read)?;
    let (length, rest) = page.split_first_chunk::<4>()?;
    let (checksum, _) = rest.split_first_chunk::<4>()?;
    let end = usize::try_from(u32::from_le_bytes(*length)).ok()?;
    let content = page.get(8..end)?;
    if crc32fast::hash(content).to_le_bytes() != *checksum {
        return None;
    }
    rmp_serde::from_slice(content).ok()
}

/// The size of each of the two copies of the record in the watermark file: one 4 KiB block, which
/// disks and file systems write atomically.
const SLOT_BYTES: u64 = 4096;

#[cfg(test)]
mod tests;
