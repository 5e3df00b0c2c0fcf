//! Repairs a database's journals before fjall opens them, by removing a torn write and rewriting
//! pages that may exist only in the page cache.
//!
//! fjall writes each batch as a start marker, the items, and an end marker with their checksum. It
//! discards a batch without an end marker. But if the end marker is present and an earlier page is
//! missing, it rejects the whole database, even though that batch was never acknowledged as
//! durable.
//!
//! The journal format is private to fjall, so its version is pinned. The tests compare this parser
//! with fjall's output.

use std::io::{self, BufReader, Read, Seek, Write as _};
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::{Path, PathBuf};

use fs_err::{self as fs, File, OpenOptions};
use xxhash_rust::xxh3::Xxh3;

use crate::raft::data_dir::sync_dir;
use crate::raft::health::is_storage_full;

/// Describes the intact batches at the start of a journal.
#[derive(Default)]
pub(in crate::raft) struct JournalScan {
    /// The sequence number of the last intact batch, if any.
    pub(super) last_seqno: Option<u64>,
    pub(in crate::raft) end_offset: u64,
}

/// Truncates the newest journal at its first torn batch, and returns the extent of the intact
/// batches.
pub(super) fn truncate_torn_write(database: &Path) -> io::Result<JournalScan> {
    let Some(path) = newest_journal_path(database)? else { return Ok(JournalScan::default()) };
    let JournalScan { last_seqno, end_offset } = scan_intact_batches(&path, u64::MAX)?;
    let mut journal = File::open(&path)?;
    journal.seek(io::SeekFrom::Start(end_offset))?;
    // A zero byte after the last batch is unwritten space rather than a torn write.
    let is_torn = BufReader::new(journal).bytes().next().transpose()?.is_some_and(|byte| byte != 0);
    if is_torn {
        tracing::info!(journal = %path.display(), end = end_offset, "truncated an incomplete journal write");
        let file = OpenOptions::new().write(true).open(&path)?;
        file.set_len(end_offset)?;
        file.sync_all()?;
    }
    Ok(JournalScan { last_seqno, end_offset })
}

/// Replaces each journal with a synced copy, in case an earlier sync failed. Only the first
/// `end_offset` bytes of the newest journal are copied.
///
/// After a failed sync, Linux marks the unwritten pages as clean: reads still return them, but no
/// later sync writes them (Rebello et al., USENIX ATC 2020). Table files need no copy, because
/// fjall uses a table only after its sync has succeeded.
pub(super) fn rewrite_journals(database: &Path, end_offset: u64) -> io::Result<()> {
    let mut journals = list_journals(database)?;
    if let Some(newest) = journals.pop() {
        replace_with_synced_copy(&newest, end_offset)?;
    }
    for sealed in journals {
        replace_with_synced_copy(&sealed, fs::metadata(&sealed)?.len())?;
    }
    sync_dir(database)
}

/// Replaces a file with a synced copy of its first `length` bytes. Copying is safer than
/// overwriting, because a failed write may have left the old disk blocks in an unknown state.
fn replace_with_synced_copy(path: &Path, length: u64) -> io::Result<()> {
    let temporary = path.with_extension("new");
    let copied = File::create(&temporary).and_then(|file| copy_first_bytes(path, length, file));
    let replaced = match copied {
        Ok(file) => {
            // Preserve the file's owner, since `operator recover` may run as root. For other users
            // `chown` is unnecessary, so errors are ignored.
            let original = fs::metadata(path)?;
            let _ = chown(&temporary, Some(original.uid()), Some(original.gid()));
            file.sync_all().and_then(|()| fs::rename(&temporary, path))
        }
        // If the disk is full, overwrite the file in place, which needs no space. The server must
        // still start in order to serve reads.
        Err(error) if is_storage_full(&error) => {
            let _ = fs::remove_file(&temporary);
            return copy_first_bytes(path, length, OpenOptions::new().write(true).open(path)?)?
                .sync_all();
        }
        Err(error) => Err(error),
    };
    replaced.inspect_err(|_| drop(fs::remove_file(&temporary)))
}

/// Copies the first `length` bytes through user space, because `copy_file_range` may share the
/// source's blocks instead of writing them.
fn copy_first_bytes(source: &Path, length: u64, mut target: File) -> io::Result<File> {
    let mut source = File::open(source)?.take(length);
    let mut buffer = vec![0; COPY_BUFFER_BYTES];
    loop {
        let count = source.read(&mut buffer)?;
        if count == 0 {
            return Ok(target);
        }
        target.write_all(buffer.get(..count).unwrap_or_default())?;
    }
}

/// Scans a journal up to the first batch that is torn or has a sequence number of at least
/// `seqno_limit`.
pub(in crate::raft) fn scan_intact_batches(
    path: &Path,
    seqno_limit: u64,
) -> io::Result<JournalScan> {
    let mut journal = BufReader::new(File::open(path)?);
    let mut result = JournalScan::default();
    loop {
        match read_batch(&mut journal) {
            Ok(Some(number)) if number < seqno_limit => result.last_seqno = Some(number),
            Ok(_) => return Ok(result),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(result),
            // Propagate read errors, because an unreadable batch may still be intact.
            Err(error) => return Err(error),
        }
        result.end_offset = journal.stream_position()?;
    }
}

/// Returns the path of the active journal, if any.
pub(in crate::raft) fn newest_journal_path(database: &Path) -> io::Result<Option<PathBuf>> {
    Ok(list_journals(database)?.pop())
}

/// Returns the paths of all journals, oldest first according to their numeric file names.
fn list_journals(database: &Path) -> io::Result<Vec<PathBuf>> {
    let mut journals = Vec::new();
    for entry in fs::read_dir(database)? {
        let path = entry?.path();
        let is_journal = path.extension().is_some_and(|extension| extension == "jnl");
        let number = path.file_stem().and_then(|name| name.to_str()?.parse::<u64>().ok());
        if is_journal && let Some(number) = number {
            journals.push((number, path));
        }
    }
    journals.sort_unstable();
    Ok(journals.into_iter().map(|(_, path)| path).collect())
}

/// Reads a batch and returns its sequence number, or `None` if the batch is torn.
fn read_batch(journal: &mut impl Read) -> io::Result<Option<u64>> {
    if read_array::<1>(journal)? != [TAG_START] {
        return Ok(None);
    }
    let _count: [u8; 4] = read_array(journal)?;
    let number = u64::from_le_bytes(read_array(journal)?);
    let mut checksum = Xxh3::new();
    let mut item = Vec::new();
    loop {
        let [tag] = read_array(journal)?;
        item.clear();
        item.push(tag);
        match tag {
            TAG_ITEM => {
                let head: [u8; 20] = read_array(journal)?;
                item.extend(head);
                let [.., k0, k1, _, _, _, _, v0, v1, v2, v3] = head;
                let length = u64::from(u16::from_le_bytes([k0, k1]))
                    + u64::from(u32::from_le_bytes([v0, v1, v2, v3]));
                if journal.by_ref().take(length).read_to_end(&mut item)? as u64 != length {
                    return Ok(None);
                }
            }
            TAG_CLEAR => item.extend(read_array::<8>(journal)?),
            TAG_END => {
                let expected = u64::from_le_bytes(read_array(journal)?);
                let magic: [u8; 4] = read_array(journal)?;
                let is_intact = magic == MAGIC && expected == checksum.digest();
                return Ok(is_intact.then_some(number));
            }
            _ => return Ok(None),
        }
        checksum.update(&item);
    }
}

fn read_array<const LENGTH: usize>(journal: &mut impl Read) -> io::Result<[u8; LENGTH]> {
    let mut bytes = [0; LENGTH];
    journal.read_exact(&mut bytes)?;
    Ok(bytes)
}

const COPY_BUFFER_BYTES: usize = 256 * 1024;

/// Starts a batch. Followed by the item count (`u32`) and the sequence number (`u64`), both
/// little-endian.
const TAG_START: u8 = 1;

/// Starts an item. Followed by the operation type, the compression type, the keyspace ID (`u64`),
/// the key length (`u16`), the plain and stored value lengths (`u32` each), the key and the value.
const TAG_ITEM: u8 = 2;

/// Ends a batch. Followed by the checksum of its items (`u64`) and [`MAGIC`].
const TAG_END: u8 = 3;

/// Clears a keyspace. Followed by the keyspace ID (`u64`).
const TAG_CLEAR: u8 = 4;

/// The trailer of a complete journal batch.
const MAGIC: [u8; 4] = *b"FJL\x03";
