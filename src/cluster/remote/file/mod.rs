//! Persists the catalog cache, so that a restarted client agent can answer queries without any
//! server.
//!
//! The snapshot file contains the full cache: `LICTORH1`, the CRC-32 of the payload (little
//! endian), and the payload as MessagePack with field names.
//!
//! Later changes are appended to a log file next to it, so that a write is no larger than the
//! server's update. The log starts with `LICTORL1` and the checksum of its snapshot. Each entry has
//! a length, a CRC-32 (both u32, little endian) and MessagePack. The snapshot is rewritten once the
//! log outgrows it.
//!
//! A crash can leave a torn entry at the end of the log, or the log of the previous snapshot. Both
//! are ignored.

use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::path::PathBuf;

use fs_err::os::unix::fs::OpenOptionsExt as _;
use fs_err::{File, OpenOptions};
use lictor_base::durable::{self, read_if_exists};
use lictor_base::model::limits::{EXCERPT_FILE_BYTES_MAX, EXCERPT_LOG_COMPACT_BYTES_MIN};
use lictor_base::model::number::Revision;
use lictor_base::model::time::Now;
use lictor_state::catalog::{CommandLevel, Excerpt, ExcerptKey};
use lictor_state::cluster::ClusterIdentity;
use serde::{Deserialize, Serialize};

use crate::remote::message::{decode_message, encode_message};
use crate::remote::prefetch::{PrefetchPage, PrefetchStore};

/// The contents of the snapshot file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CacheSnapshot {
    /// When a server last confirmed that the cache was current.
    #[serde(default)]
    pub(super) confirmed: Now,
    /// Whether the running agent had lost its servers at the time of the write.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_outage: bool,
    /// The revision that a server needs to update the cache. Zero before version 0.18.0.
    #[serde(default)]
    pub(super) revision_min: Revision,
    #[serde(default)]
    pub(super) excerpts: Vec<(ExcerptKey, Excerpt)>,
    /// The servers' RPC addresses. After a restart, the agent uses them until it has joined the
    /// gossip pool.
    #[serde(default)]
    pub(super) servers: Vec<SocketAddr>,
    /// The alias is in the files of versions up to 0.17.0.
    #[serde(default, rename = "packs", alias = "prefetched")]
    pub(super) prefetched: PrefetchStore,
    /// The cluster that the cached data comes from.
    #[serde(default)]
    pub(super) cluster: Option<ClusterIdentity>,
    /// The level of the agent that wrote the snapshot, which determines the fields that it stored.
    /// `None` before version 0.4.0.
    #[serde(default)]
    pub(super) level: Option<CommandLevel>,
}

/// The changes to the cache since the previous write.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CacheLogEntry {
    #[serde(default)]
    pub(super) confirmed: Now,
    /// Whether the running agent had lost its servers at the time of the write.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_outage: bool,
    /// The revision that a server needs to update the cache. Zero before version 0.18.0.
    #[serde(default)]
    pub(super) revision_min: Revision,
    /// Changes to the cached services, nodes and tokens, oldest first. Each one builds on the
    /// previous ones.
    #[serde(default)]
    pub(super) changes: Vec<ExcerptChange>,
    #[serde(default)]
    pub(super) servers: Vec<SocketAddr>,
    /// Changes to the services that the agent downloads in advance for server outages, oldest
    /// first.
    #[serde(default, rename = "packs", alias = "pages")]
    pub(super) pages: Vec<PrefetchPage>,
    /// The level of the agent that wrote this entry. After a rollback, it is lower than the level
    /// of the snapshot.
    #[serde(default)]
    pub(super) level: Option<CommandLevel>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ExcerptChange {
    pub(super) key: ExcerptKey,
    /// The revision to which this delta applies, or zero if `excerpt` is the complete data for
    /// `key`.
    #[serde(default)]
    pub(super) known: Revision,
    /// The server's data for `key`, or `None` if the key was evicted from the cache.
    #[serde(default)]
    pub(super) excerpt: Option<Excerpt>,
    /// The files of versions 0.18.0 and 0.19.0 have this in place of an `excerpt` with an `InstanceDelta`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) delta: Option<Excerpt>,
}

impl ExcerptChange {
    pub(super) fn new(key: ExcerptKey, known: Revision, excerpt: Option<Excerpt>) -> Self {
        Self { key, known, excerpt, delta: None }
    }
}

#[derive(Debug)]
pub(super) enum CacheWrite {
    Snapshot(CacheSnapshot),
    Append(CacheLogEntry),
}

/// The snapshot file and its log.
pub(super) struct CacheFile {
    path: PathBuf,
    /// The snapshot's checksum and length, or `None` if a new snapshot must be written.
    snapshot: Option<(u32, u64)>,
    /// The log file and its length, or `None` if the current snapshot has no log yet.
    log: Option<(File, u64)>,
}

impl CacheFile {
    /// Opens the snapshot and its log, and returns their contents. On a read error, logs a warning
    /// and returns an empty cache.
    pub(super) fn open(path: PathBuf) -> (Self, CacheSnapshot, Vec<CacheLogEntry>) {
        let mut file = Self { path, snapshot: None, log: None };
        let opened = file.read_snapshot().and_then(|snapshot| Ok((snapshot, file.read_log()?)));
        let (snapshot, updates) = opened.unwrap_or_else(|error| {
            tracing::warn!(error = %error, "cannot read the catalog cache file; starting with an empty cache");
            file.snapshot = None;
            file.log = None;
            (CacheSnapshot::default(), Vec::new())
        });
        (file, snapshot, updates)
    }

    /// Returns whether the next write must be a full snapshot.
    pub(super) fn needs_snapshot(&self) -> bool {
        let log_bytes = self.log.as_ref().map_or(0, |(_, bytes)| *bytes);
        self.snapshot.is_none_or(|(_, bytes)| bytes.max(EXCERPT_LOG_COMPACT_BYTES_MIN) < log_bytes)
    }

    /// Writes and syncs a snapshot or a log entry. After an error, the next write must be a
    /// snapshot.
    pub(super) fn write_snapshot_or_log_entry(&mut self, pending: &CacheWrite) -> io::Result<()> {
        let written = match pending {
            CacheWrite::Snapshot(snapshot) => self.write_snapshot(snapshot),
            CacheWrite::Append(updates) => self.append_log_entry(updates),
        };
        if written.is_err() {
            self.snapshot = None;
            self.log = None;
        }
        written
    }

    /// Reads the snapshot. Returns an empty one if the file does not exist.
    fn read_snapshot(&mut self) -> io::Result<CacheSnapshot> {
        let Some(bytes) = read_if_exists(&self.path, EXCERPT_FILE_BYTES_MAX)? else {
            return Ok(CacheSnapshot::default());
        };
        let damaged =
            |reason: &str| io::Error::other(format!("`{}` {reason}", self.path.display()));
        let rest =
            bytes.strip_prefix(SNAPSHOT_MAGIC).ok_or_else(|| damaged("has an unknown format"))?;
        let (snapshot, checksum) = match rest.split_first_chunk() {
            Some((checksum, rest)) if crc32fast::hash(rest) == u32::from_le_bytes(*checksum) => {
                let snapshot = decode_message(rest)
                    .map_err(|error| damaged(&format!("cannot be read: {error}")));
                (snapshot?, u32::from_le_bytes(*checksum))
            }
            Some(_) | None => return Err(damaged("is damaged: its checksum does not match")),
        };
        self.snapshot = Some((checksum, len_u64(&bytes)));
        Ok(snapshot)
    }

    /// Reads the log up to the first invalid entry, truncates it there, and opens it for appending.
    fn read_log(&mut self) -> io::Result<Vec<CacheLogEntry>> {
        let Some((checksum, _)) = self.snapshot else { return Ok(Vec::new()) };
        let path = self.log_path();
        let Some(bytes) = read_if_exists(&path, EXCERPT_FILE_BYTES_MAX)? else {
            return Ok(Vec::new());
        };
        let Some(mut rest) = bytes.strip_prefix(&*log_header(checksum)) else {
            return Ok(Vec::new());
        };
        let mut updates = Vec::new();
        while let Some((next, after)) = parse_log_entry(rest) {
            updates.push(next);
            rest = after;
        }
        let valid_len = len_u64(&bytes) - len_u64(rest);
        let file = OpenOptions::new().append(true).open(path)?;
        file.set_len(valid_len)?;
        self.log = Some((file, valid_len));
        Ok(updates)
    }

    fn write_snapshot(&mut self, snapshot: &CacheSnapshot) -> io::Result<()> {
        // Serialize the snapshot into the same buffer as its header, to avoid a copy. With
        // prefetched services the snapshot is large, and a copy would take about a fifth of the
        // agent's memory.
        let mut bytes = [SNAPSHOT_MAGIC, &[0; 4]].concat();
        let header = bytes.len();
        rmp_serde::encode::write_named(&mut bytes, snapshot).map_err(io::Error::other)?;
        let checksum = crc32fast::hash(bytes.split_at(header).1);
        bytes.splice(SNAPSHOT_MAGIC.len()..header, checksum.to_le_bytes());
        durable::write_atomically(&self.path, &bytes)?;
        self.snapshot = Some((checksum, len_u64(&bytes)));
        self.log = None;
        Ok(())
    }

    fn append_log_entry(&mut self, updates: &CacheLogEntry) -> io::Result<()> {
        let body = encode_message(updates);
        let count = u32::try_from(body.len()).map_err(io::Error::other)?;
        let entry = [&count.to_le_bytes(), &crc32fast::hash(&body).to_le_bytes(), &*body].concat();
        let (mut log, before) = match self.log.take() {
            Some(log) => log,
            None => self.create_log()?,
        };
        log.write_all(&entry)?;
        log.sync_data()?;
        self.log = Some((log, before + len_u64(&entry)));
        Ok(())
    }

    /// Creates an empty log for the current snapshot, replacing the previous log.
    fn create_log(&self) -> io::Result<(File, u64)> {
        let (checksum, _) =
            self.snapshot.ok_or_else(|| io::Error::other("there is no snapshot to append to"))?;
        let mut options = OpenOptions::new();
        let options = options.write(true).create(true).truncate(true).mode(0o600);
        let mut file = options.open(self.log_path())?;
        let header = log_header(checksum);
        file.write_all(&header)?;
        Ok((file, len_u64(&header)))
    }

    fn log_path(&self) -> PathBuf {
        self.path.with_extension("log")
    }
}

/// Returns the next log entry and the remaining bytes, or `None` if the entry is truncated or
/// corrupt.
fn parse_log_entry(bytes: &[u8]) -> Option<(CacheLogEntry, &[u8])> {
    let (count, rest) = bytes.split_first_chunk()?;
    let (checksum, rest) = rest.split_first_chunk()?;
    let (body, rest) = rest.split_at_checked(u32::from_le_bytes(*count).try_into().ok()?)?;
    let is_valid = crc32fast::hash(body) == u32::from_le_bytes(*checksum);
    is_valid.then(|| decode_message(body).ok()).flatten().map(|entry| (entry, rest))
}

fn log_header(checksum: u32) -> Vec<u8> {
    [LOG_MAGIC, &checksum.to_le_bytes()].concat()
}

fn len_u64(bytes: &[u8]) -> u64 {
    u64::try_from(bytes.len()).unwrap_or(u64::MAX)
}

const SNAPSHOT_MAGIC: &[u8] = b"LICTORH1";

const LOG_MAGIC: &[u8] = b"LICTORL1";

#[cfg(test)]
mod tests;
