//! Excerpts ⇄ the files in which an agent keeps them, so that it answers after a restart without any server.
//!
//! One file has all that was held when it was written: `LICTORH1`, the CRC-32 of the rest (little endian), and the rest as
//! MessagePack with field names. What changed since is appended to a log beside it, so that a change costs no more than
//! what a server said of it. The log begins with `LICTORL1` and the checksum of the file that it goes on from; then
//! come, for each write, a length, a CRC-32 (both u32, little endian) and MessagePack. Once the log is longer than the
//! file, the file is written anew.
//!
//! A crash may leave half a write at the end of the log, or the log of the file before: neither is read.

use std::io::{self, Read as _, Write as _};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use fs_err::os::unix::fs::OpenOptionsExt as _;
use fs_err::{File, OpenOptions};
use lictor_base::durable;
use lictor_base::model::limits::{EXCERPT_FILE_BYTES_MAX, EXCERPT_LOG_COMPACT_BYTES_MIN};
use lictor_base::model::number::Revision;
use lictor_base::model::time::Now;
use lictor_state::catalog::{Excerpt, ExcerptKey};
use lictor_state::cluster::ClusterIdentity;
use serde::{Deserialize, Serialize};

use crate::remote::message::{decode, encode};
use crate::remote::prefetch::{PrefetchPage, PrefetchStore};

/// What an agent held.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct KeptExcerpts {
    /// When a server last confirmed them.
    #[serde(default)]
    pub(super) confirmed: Now,
    #[serde(default)]
    pub(super) excerpts: Vec<(ExcerptKey, Excerpt)>,
    /// The RPC addresses of servers, for a start that finds no pool.
    #[serde(default)]
    pub(super) servers: Vec<SocketAddr>,
    #[serde(default)]
    pub(super) prefetched: PrefetchStore,
    /// The cluster that all this comes from.
    #[serde(default)]
    pub(super) cluster: Option<ClusterIdentity>,
}

/// What is new since the last write.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct KeptNews {
    #[serde(default)]
    pub(super) confirmed: Now,
    /// The oldest first: each goes on from the one before.
    #[serde(default)]
    pub(super) changes: Vec<KeptChange>,
    #[serde(default)]
    pub(super) servers: Vec<SocketAddr>,
    /// Changes of the prefetched services, the oldest first.
    #[serde(default)]
    pub(super) pages: Vec<PrefetchPage>,
}

/// What a server said of one excerpt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct KeptChange {
    pub(super) key: ExcerptKey,
    /// The revision of the excerpt that it goes on from; zero for none.
    #[serde(default)]
    pub(super) known: Revision,
    /// Nothing where the excerpt was let go.
    #[serde(default)]
    pub(super) excerpt: Option<Excerpt>,
}

/// What is to be written.
#[derive(Debug)]
pub(super) enum Unwritten {
    Everything(KeptExcerpts),
    News(KeptNews),
}

/// The file and its log.
pub(super) struct ExcerptFile {
    path: PathBuf,
    /// The checksum and the length of the file; nothing where it has to be written first.
    whole: Option<(u32, u64)>,
    /// The log, if it goes on from the file, and its length.
    log: Option<(File, u64)>,
}

impl ExcerptFile {
    /// Opens the files, and returns what they have. What cannot be read costs a warning.
    pub(super) fn open(path: PathBuf) -> (Self, KeptExcerpts, Vec<KeptNews>) {
        let mut file = Self { path, whole: None, log: None };
        let opened = file.read().and_then(|kept| Ok((kept, file.read_log()?)));
        let (kept, news) = opened.unwrap_or_else(|fault| {
            tracing::warn!(error = %fault, "what was known of the catalog before the start is lost");
            (file.whole, file.log) = (None, None);
            (KeptExcerpts::default(), Vec::new())
        });
        (file, kept, news)
    }

    /// Whether the next write has to be of everything.
    pub(super) fn is_outgrown(&self) -> bool {
        let log_bytes = self.log.as_ref().map_or(0, |(_, bytes)| *bytes);
        self.whole.is_none_or(|(_, bytes)| bytes.max(EXCERPT_LOG_COMPACT_BYTES_MIN) < log_bytes)
    }

    /// Writes, and returns once that is on disk. After a fault, everything has to be written.
    pub(super) fn write(&mut self, unwritten: &Unwritten) -> io::Result<()> {
        let written = match unwritten {
            Unwritten::Everything(kept) => self.replace(kept),
            Unwritten::News(news) => self.append(news),
        };
        if written.is_err() {
            (self.whole, self.log) = (None, None);
        }
        written
    }

    /// Reads the file; nothing where there is none.
    fn read(&mut self) -> io::Result<KeptExcerpts> {
        let Some(bytes) = read_all(&self.path)? else { return Ok(KeptExcerpts::default()) };
        let damaged = |why: &str| io::Error::other(format!("`{}` {why}", self.path.display()));
        let rest = bytes.strip_prefix(MAGIC).ok_or_else(|| damaged("has an unknown format"))?;
        let (kept, sum) = match rest.split_first_chunk() {
            Some((sum, rest)) if crc32fast::hash(rest) == u32::from_le_bytes(*sum) => {
                let kept =
                    decode(rest).map_err(|fault| damaged(&format!("cannot be read: {fault}")));
                (kept?, u32::from_le_bytes(*sum))
            }
            Some(_) | None => return Err(damaged("is damaged: its checksum does not match")),
        };
        self.whole = Some((sum, length(&bytes)));
        Ok(kept)
    }

    /// Reads the log as far as it is whole, and opens it for what is to come.
    fn read_log(&mut self) -> io::Result<Vec<KeptNews>> {
        let Some((sum, _)) = self.whole else { return Ok(Vec::new()) };
        let path = self.log_path();
        let Some(bytes) = read_all(&path)? else { return Ok(Vec::new()) };
        let Some(mut rest) = bytes.strip_prefix(&*log_head(sum)) else { return Ok(Vec::new()) };
        let mut news = Vec::new();
        while let Some((next, after)) = read_entry(rest) {
            news.push(next);
            rest = after;
        }
        let whole = length(&bytes) - length(rest);
        let file = OpenOptions::new().append(true).open(path)?;
        file.set_len(whole)?;
        self.log = Some((file, whole));
        Ok(news)
    }

    fn replace(&mut self, kept: &KeptExcerpts) -> io::Result<()> {
        // One buffer: with the prefetched services, a second copy would be a fifth of the agent's memory.
        let mut bytes = [MAGIC, &[0; 4]].concat();
        let header = bytes.len();
        rmp_serde::encode::write_named(&mut bytes, kept).map_err(io::Error::other)?;
        let sum = crc32fast::hash(bytes.split_at(header).1);
        bytes.splice(MAGIC.len()..header, sum.to_le_bytes());
        durable::write_atomically(&self.path, &bytes)?;
        (self.whole, self.log) = (Some((sum, length(&bytes))), None);
        Ok(())
    }

    fn append(&mut self, news: &KeptNews) -> io::Result<()> {
        let body = encode(news);
        let count = u32::try_from(body.len()).map_err(io::Error::other)?;
        let entry = [&count.to_le_bytes(), &crc32fast::hash(&body).to_le_bytes(), &*body].concat();
        let (mut log, before) = match self.log.take() {
            Some(log) => log,
            None => self.begin_log()?,
        };
        log.write_all(&entry)?;
        log.sync_data()?;
        self.log = Some((log, before + length(&entry)));
        Ok(())
    }

    /// Begins a log in the place of that of the file before.
    fn begin_log(&self) -> io::Result<(File, u64)> {
        let (sum, _) =
            self.whole.ok_or_else(|| io::Error::other("there is nothing to go on from"))?;
        let mut options = OpenOptions::new();
        let options = options.write(true).create(true).truncate(true).mode(0o600);
        let mut file = options.open(self.log_path())?;
        let head = log_head(sum);
        file.write_all(&head)?;
        Ok((file, length(&head)))
    }

    fn log_path(&self) -> PathBuf {
        self.path.with_extension("log")
    }
}

fn read_all(path: &Path) -> io::Result<Option<Vec<u8>>> {
    let file = match File::open(path) {
        Ok(file) => file,
        Err(fault) if fault.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(fault) => return Err(fault),
    };
    let mut bytes = Vec::new();
    file.take(EXCERPT_FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(Some(bytes))
}

/// The next entry of a log and what comes behind it; nothing where it is not whole.
fn read_entry(bytes: &[u8]) -> Option<(KeptNews, &[u8])> {
    let (count, rest) = bytes.split_first_chunk()?;
    let (sum, rest) = rest.split_first_chunk()?;
    let (body, rest) = rest.split_at_checked(u32::from_le_bytes(*count).try_into().ok()?)?;
    let is_whole = crc32fast::hash(body) == u32::from_le_bytes(*sum);
    is_whole.then(|| decode(body).ok()).flatten().map(|entry| (entry, rest))
}

fn log_head(sum: u32) -> Vec<u8> {
    [LOG_MAGIC, &sum.to_le_bytes()].concat()
}

fn length(bytes: &[u8]) -> u64 {
    u64::try_from(bytes.len()).unwrap_or(u64::MAX)
}

/// How a file of this format begins.
const MAGIC: &[u8] = b"LICTORH1";

/// How its log begins.
const LOG_MAGIC: &[u8] = b"LICTORL1";

#[cfg(test)]
mod tests;
