//! Encodes the changes as rows, which are sorted by key and then from the newest to the oldest.
//!
//! A row's key is the user's key, two zero bytes, and the inverted revision. `0xFF` follows each zero
//! byte of the user's key, which preserves the order.

use std::collections::BTreeMap;
use std::io;
use std::iter::Peekable;
use std::ops::Bound;
use std::path::Path;

use fjall::{AbstractTree as _, Keyspace, PersistMode, Slice};
use lictor_base::model::name::{KvKey, KvPrefix};
use lictor_base::model::report::key_history::KeyScope;
use lictor_state::key_history::{KeyChange, KeyChanges, Retention};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::raft::store::{FjallStore, StoreOptions, to_io_error};
use crate::raft::{dir_swap, meta};

pub(super) enum Rows {
    /// The rows with `-dev` and their total size, or no rows before the database is created.
    Memory(BTreeMap<Slice, Slice>, u64),
    Disk(FjallStore),
}

type Row = (Slice, Slice);

type RowIterator<'a> = Box<dyn Iterator<Item = io::Result<Row>> + 'a>;

/// Reads the retained changes of one key after another.
pub(super) struct KeyScan<'a> {
    source: &'a dyn RowSource,
    rows: Peekable<RowIterator<'a>>,
    /// The scan ends at the first row without this prefix.
    prefix: Vec<u8>,
    retention: &'a Retention<'a>,
}

trait RowSource {
    fn iterate_from(&self, start: Vec<u8>) -> RowIterator<'_>;
}

impl Rows {
    /// Returns `None` if there is no database, or if it has no metadata yet.
    pub(super) fn open<M: DeserializeOwned>(path: &Path) -> io::Result<Option<(Self, M)>> {
        dir_swap::recover_interrupted_swap(path)?;
        if !path.exists() {
            return Ok(None);
        }
        let store = open_database(path)?;
        let meta = meta::read_value(&store.meta, META_KEY).map_err(io::Error::other)?;
        Ok(meta.map(|meta| (Self::Disk(store), meta)))
    }

    /// Creates the database, unless it exists. There must be no rows in memory.
    pub(super) fn move_to_disk(self, path: &Path) -> io::Result<Self> {
        match self {
            Self::Memory(..) => open_database(path).map(Self::Disk),
            Self::Disk(_) => Ok(self),
        }
    }

    /// Returns the space that rows of this size take. A small batch is in the journal too.
    pub(super) fn estimate_growth(bytes: u64) -> u64 {
        if bytes < INGESTED_BYTES_MIN { 2 * bytes } else { bytes }
    }

    pub(super) fn measure_bytes(&self) -> io::Result<u64> {
        match self {
            Self::Memory(_, bytes) => Ok(*bytes),
            Self::Disk(store) => store.bytes_on_disk(),
        }
    }

    /// Returns the space that fjall may soon add by itself. It writes its memtable to a table, and
    /// it retains the tables that it has merged for a while.
    pub(super) fn estimate_background_growth(&self) -> u64 {
        let Self::Disk(store) = self else { return 0 };
        let mut bytes = store.database.write_buffer_size();
        if store.rows.l0_table_count() + TABLES_PER_SAVE_MAX >= usize::from(UNMERGED_TABLES_MAX) {
            let version = store.rows.tree.current_version();
            bytes += version
                .iter_tables()
                .map(|it| it.metadata.file_size)
                .sum::<u64>()
                .min(MERGE_BYTES_MAX);
        }
        bytes
    }

    /// Inserts sorted changes, and then replaces the metadata.
    pub(super) fn insert(
        &mut self,
        changes: &mut dyn Iterator<Item = &(KvKey, KeyChange)>,
        bytes: u64,
        meta: &impl Serialize,
    ) -> io::Result<()> {
        let mut rows = changes.filter_map(|(key, change)| encode_row(key, change));
        let store = match self {
            Self::Memory(stored, total) => {
                stored.extend(rows);
                *total += bytes;
                return Ok(());
            }
            Self::Disk(store) => store,
        };
        let mut batch = store.database.batch().durability(Some(PersistMode::Buffer));
        if bytes < INGESTED_BYTES_MIN {
            rows.for_each(|(key, value)| batch.insert(&store.rows, key, value));
        } else {
            ingest(&store.rows, &mut rows.by_ref().map(Ok)).map_err(to_io_error)?;
        }
        batch.insert(&store.meta, META_KEY, meta::encode(meta));
        batch.commit().map_err(to_io_error)
    }

    /// Replaces the rows with the retained ones.
    pub(super) fn rewrite(
        self,
        retention: &Retention<'_>,
        meta: &impl Serialize,
    ) -> io::Result<Self> {
        match self {
            Self::Memory(old, _) => {
                let rows: BTreeMap<_, _> =
                    list_retained_rows(&old, retention).collect::<io::Result<_>>()?;
                let bytes = rows.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum();
                Ok(Self::Memory(rows, bytes))
            }
            Self::Disk(store) => {
                let fill = |old: &FjallStore, new: &FjallStore| {
                    ingest(&new.rows, &mut list_retained_rows(&old.rows, retention))?;
                    new.meta.insert(META_KEY, meta::encode(meta))
                };
                store.replace(fill).map(Self::Disk).map_err(to_io_error)
            }
        }
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        match self {
            Self::Memory(..) => Ok(()),
            Self::Disk(store) => store.database.persist(PersistMode::SyncData).map_err(to_io_error),
        }
    }

    pub(super) fn scan<'a>(
        &'a self,
        scope: &KeyScope,
        after: Option<&KvKey>,
        retention: &'a Retention<'a>,
    ) -> KeyScan<'a> {
        match self {
            Self::Memory(rows, _) => KeyScan::new(rows, scope, after, retention),
            Self::Disk(store) => KeyScan::new(&store.rows, scope, after, retention),
        }
    }
}

impl Default for Rows {
    fn default() -> Self {
        Self::Memory(BTreeMap::new(), 0)
    }
}

impl<'a> KeyScan<'a> {
    fn new(
        source: &'a dyn RowSource,
        scope: &KeyScope,
        after: Option<&KvKey>,
        retention: &'a Retention<'a>,
    ) -> Self {
        let prefix = match scope {
            KeyScope::Key(key) => encode_key(key),
            KeyScope::Prefix(prefix) => escape(prefix.as_bytes()),
        };
        let start = after.map_or_default(find_end_of_rows).max(prefix.clone());
        Self { source, rows: source.iterate_from(start).peekable(), prefix, retention }
    }

    fn read_next_key(&mut self) -> io::Result<Option<KeyChanges>> {
        while let Some((row_key, value)) = take_row(&mut self.rows, &self.prefix)? {
            let (key, encoded_key) = decode_key(&row_key)?;
            let mut retained = Vec::new();
            let mut wants_more = self.retention.offer(&key, &mut retained, decode_change(&value)?);
            let mut skipped = 0;
            while let Some((_, value)) = take_row(&mut self.rows, encoded_key)? {
                if wants_more {
                    wants_more = self.retention.offer(&key, &mut retained, decode_change(&value)?);
                } else if skipped < SKIPPED_ROWS_MAX {
                    skipped += 1;
                } else {
                    self.rows = self.source.iterate_from(find_end_of_rows(&key)).peekable();
                }
            }
            if !retained.is_empty() {
                return Ok(Some((key, retained)));
            }
        }
        Ok(None)
    }
}

impl Iterator for KeyScan<'_> {
    type Item = io::Result<KeyChanges>;

    fn next(&mut self) -> Option<Self::Item> {
        self.read_next_key().transpose()
    }
}

impl RowSource for Keyspace {
    fn iterate_from(&self, mut start: Vec<u8>) -> RowIterator<'_> {
        start.truncate(ROW_KEY_BYTES_MAX);
        Box::new(self.range(start..).map(|row| row.into_inner().map_err(to_io_error)))
    }
}

impl RowSource for BTreeMap<Slice, Slice> {
    fn iterate_from(&self, start: Vec<u8>) -> RowIterator<'_> {
        let rows = self.range((Bound::Included(Slice::from(start)), Bound::Unbounded));
        Box::new(rows.map(|(key, value)| Ok((key.clone(), value.clone()))))
    }
}

/// Deletes a database that is not open. A crash leaves all of it, or nothing that is opened again.
pub(super) fn remove_database(path: &Path) -> io::Result<()> {
    dir_swap::recover_interrupted_swap(path)?;
    if path.exists() {
        dir_swap::move_dir_aside(path, &path.with_extension("removed"))?;
    }
    dir_swap::remove_replaceable_dir(&path.with_extension("removed"))
}

fn open_database(path: &Path) -> io::Result<FjallStore> {
    let options = StoreOptions::new(path, "changes", CACHE_BYTES);
    let options = StoreOptions { new_tables_max: UNMERGED_TABLES_MAX, ..options };
    FjallStore::open_with_ingested_rows(options).map_err(to_io_error)
}

/// Writes sorted rows straight to tables.
fn ingest(
    keyspace: &Keyspace,
    rows: &mut dyn Iterator<Item = io::Result<Row>>,
) -> Result<(), fjall::Error> {
    let mut ingestion = keyspace.start_ingestion()?;
    for row in rows {
        let (key, value) = row?;
        ingestion.write(key, value)?;
    }
    ingestion.finish()
}

fn list_retained_rows<'a>(
    source: &'a dyn RowSource,
    retention: &'a Retention<'a>,
) -> impl Iterator<Item = io::Result<Row>> + 'a {
    let keys = KeyScan::new(source, &KeyScope::Prefix(KvPrefix::new("")), None, retention);
    keys.flat_map(|stored| match stored {
        Ok((key, changes)) => {
            changes.iter().filter_map(|it| encode_row(&key, it)).map(Ok).collect()
        }
        Err(error) => vec![Err(error)],
    })
}

/// Takes the next row if its key has `prefix`.
fn take_row(rows: &mut Peekable<RowIterator<'_>>, prefix: &[u8]) -> io::Result<Option<Row>> {
    rows.next_if(|row| row.as_ref().ok().is_none_or(|(key, _)| key.starts_with(prefix))).transpose()
}

/// Returns `None` for a key of the maximum length that consists almost only of zero bytes.
fn encode_row(key: &KvKey, change: &KeyChange) -> Option<Row> {
    let mut row_key = encode_key(key);
    row_key.extend((!change.revision.0).to_be_bytes());
    let mut value = Vec::with_capacity(usize::try_from(change.estimate_bytes(key)).ok()?);
    rmp_serde::encode::write_named(&mut value, change).ok()?;
    (row_key.len() <= ROW_KEY_BYTES_MAX).then(|| (row_key.into(), value.into()))
}

fn encode_key(key: &KvKey) -> Vec<u8> {
    let mut encoded = escape(key.as_bytes());
    encoded.extend([0, 0]);
    encoded
}

/// Returns a position between the rows of `key` and those of the next key.
fn find_end_of_rows(key: &KvKey) -> Vec<u8> {
    let mut end = escape(key.as_bytes());
    end.extend([0, 1]);
    end
}

fn escape(bytes: &[u8]) -> Vec<u8> {
    let mut escaped = Vec::with_capacity(bytes.len() + 2 + size_of::<u64>());
    for &byte in bytes {
        escaped.push(byte);
        if byte == 0 {
            escaped.push(0xFF);
        }
    }
    escaped
}

/// Returns the user's key, and the prefix that all of its rows have.
fn decode_key(row_key: &[u8]) -> io::Result<(KvKey, &[u8])> {
    let invalid = || io::Error::new(io::ErrorKind::InvalidData, "a row has an invalid key");
    let (encoded, _revision) = row_key.split_last_chunk::<8>().ok_or_else(invalid)?;
    let mut bytes = encoded.strip_suffix(&[0, 0]).ok_or_else(invalid)?.to_vec();
    let mut previous = None;
    bytes.retain(|byte| previous.replace(*byte) != Some(0));
    Ok((KvKey::new(bytes).map_err(|_| invalid())?, encoded))
}

fn decode_change(value: &[u8]) -> io::Result<KeyChange> {
    rmp_serde::from_slice(value).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

const META_KEY: &str = "meta";

const CACHE_BYTES: u64 = 1 << 20;

/// A merge copies all tables, so it should be rare. fjall delays writes from 20 new tables on.
const UNMERGED_TABLES_MAX: u8 = 18;

/// A large batch becomes a table, and so do the memtable and its predecessor.
const TABLES_PER_SAVE_MAX: usize = 3;

/// A larger database has several levels, of which a merge copies only the first.
const MERGE_BYTES_MAX: u64 = 2 << 30;

/// A larger batch bypasses the journal and the memtable, which would both hold a copy of it.
const INGESTED_BYTES_MIN: u64 = 1 << 20;

/// A scan seeks the next key after it has read this many of a busy key's surplus rows.
const SKIPPED_ROWS_MAX: usize = 16;

/// This is fjall's limit.
const ROW_KEY_BYTES_MAX: usize = u16::MAX as usize;
