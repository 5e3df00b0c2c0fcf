//! Watermark: how far the log was durable, in a small file of its own, so that a log that comes back shorter
//! is noticed.
//!
//! fjall takes what it cannot decode in its journal for the journal's end and cuts the rest off, durable and
//! acknowledged or not (fjall#311). A peer that forgets what it acknowledged may elect a leader without it. So
//! the log thread notes here what it wrote *before* it acknowledges, and a start refuses a log that holds less.
//!
//! The file has two slots of one page each, written in turn: a torn write hits the older state, never the
//! newest. A write always reaches the kernel, which survives `kill -9`; the caller decides when to pay for the
//! sync that survives a power loss.

use std::io;
use std::path::{Path, PathBuf};

use fs_err::os::unix::fs::{FileExt, OpenOptionsExt};
use fs_err::{self as fs, File, OpenOptions};
use serde::{Deserialize, Serialize};

use crate::raft::types::{LogId, Vote};

/// What is known to be durable.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(in crate::raft) struct DurableMarks {
    /// The number of this peer.
    pub(in crate::raft) node_id: u64,
    /// The last entry, or the last one that was purged.
    #[serde(default)]
    pub(in crate::raft) last: Option<LogId>,
    #[serde(default)]
    pub(in crate::raft) vote: Option<Vote>,
    /// The last entry that was purged.
    #[serde(default)]
    pub(in crate::raft) purged: Option<LogId>,
    /// The last entry that is known to be agreed on, if no later group of entries says so.
    #[serde(default)]
    pub(in crate::raft) committed: Option<LogId>,
}

/// Why a watermark cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum WatermarkError {
    /// The file system refuses.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// Neither slot holds what was written there.
    #[error("`{}` is damaged: neither of its two slots is whole", .0.display())]
    Corrupt(PathBuf),
}

pub(in crate::raft) struct WatermarkFile {
    file: File,
    /// How often it was written: even numbers go to the first slot.
    sequence: u64,
    /// What the newest slot holds.
    marks: DurableMarks,
}

#[derive(Serialize, Deserialize)]
struct WatermarkSlot {
    /// The higher one is the newer.
    sequence: u64,
    marks: DurableMarks,
}

impl WatermarkFile {
    /// Creates the file, whole or not at all: half a file would be taken for a damaged one.
    pub(in crate::raft) fn create(
        path: &Path,
        marks: DurableMarks,
    ) -> Result<Self, WatermarkError> {
        let temporary = path.with_extension("new");
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(true).mode(0o600);
        let file = options.open(&temporary)?;
        // The size never changes again, so that a data sync is enough.
        file.set_len(SLOT_BYTES * 2)?;
        let mut watermark = Self { file, sequence: 0, marks };
        watermark.write(watermark.marks.clone())?;
        watermark.file.sync_all()?;
        fs::rename(&temporary, path)?;
        let Self { file, sequence, marks } = watermark;
        // Errors name the file by the path that it has now.
        Ok(Self { file: File::from_parts(file.into_file(), path), sequence, marks })
    }

    /// Opens the file; nothing where there is none.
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

    /// Hands new marks to the kernel.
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

    /// Makes the newest marks survive a power loss.
    pub(in crate::raft) fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }
}

/// A slot: length and CRC-32 of the content (u32, little endian), then the content. Nothing if it is torn.
fn read_slot(file: &File, offset: u64) -> Option<WatermarkSlot> {
    let mut page = vec![0; usize::try_from(SLOT_BYTES).ok()?];
    // A file that was cut short has fewer bytes; what is missing then does not match the checksum.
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

/// One page: disks and file systems write at least that much at once or not at all.
const SLOT_BYTES: u64 = 4096;

#[cfg(test)]
mod tests;
