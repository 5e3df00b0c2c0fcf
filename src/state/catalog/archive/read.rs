//! The bytes of a snapshot → what is in it, if all of it is good.

use std::io::{self, BufReader, Read};

use flate2::bufread::GzDecoder;
use lictor_base::model::limits::{
    SNAPSHOT_META_BYTES_MAX, SNAPSHOT_PADDING_BYTES_MAX, SNAPSHOT_STATE_BYTES_MAX,
};
use lictor_base::model::number::Revision;
use sha2::{Digest, Sha256};

use crate::catalog::archive::records::{self, Provenance, RuleParser};
use crate::catalog::archive::seal::{Unsealing, hex};
use crate::catalog::archive::{Description, META, STATE, SUMS};
use crate::catalog::backup;
use crate::catalog::state::Catalog;

/// What is in a snapshot.
#[derive(Debug)]
pub struct Archive {
    /// What it says about itself.
    pub description: Description,
    pub catalog: Catalog,
    pub provenance: Provenance,
}

/// Why a file is no snapshot that can be restored. Where Consul has a text for it, it begins so.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveFault {
    /// It is no gzip file.
    #[error("failed to decompress snapshot: {0}")]
    Gzip(&'static str),
    /// It cannot be unpacked.
    #[error(
        "failed to read snapshot file: failed to read or write snapshot data: {0}; copy the file again, or save a new one"
    )]
    Data(io::Error),
    /// It is not made of what snapshots are made of.
    #[error("failed to read snapshot file: {0}")]
    Content(String),
    /// What is in it is not what was put in.
    #[error(
        "failed to read snapshot file: failed checking integrity of snapshot: hash check failed for {0:?}; copy the file \
         again, or save a new one"
    )]
    Hash(&'static str),
    /// Its seal is missing or broken.
    #[error(
        "failed to read snapshot file: it is not as it was written: cut short, changed, or packed anew by another \
         program"
    )]
    Seal,
    /// The state in it does not hold together.
    #[error("failed to read snapshot file: {STATE}: {0}")]
    State(String),
}

/// Reads a snapshot of lictor's or Consul's to its end.
///
/// # Errors
/// [`ArchiveFault`], where anything is missing, was added or changed, or is too large.
pub fn read(source: impl Read, rules: RuleParser) -> Result<Archive, ArchiveFault> {
    let mut source = Unsealing::new(source);
    check_head(source.head().map_err(ArchiveFault::Data)?)?;
    let gzip = GzDecoder::new(BufReader::new(source));
    let mut tar = tar::Archive::new(gzip);
    let content = read_files(&mut tar, rules)?;
    // To the end of the gzip member, whose checksum stands there.
    let mut padding = tar.into_inner().take(SNAPSHOT_PADDING_BYTES_MAX + 1);
    io::copy(&mut padding, &mut io::sink()).map_err(ArchiveFault::Data)?;
    if padding.limit() == 0 {
        let text = format!("more than {SNAPSHOT_PADDING_BYTES_MAX} bytes follow its last file");
        return Err(ArchiveFault::Content(text));
    }
    let source = padding.into_inner().into_inner();
    let is_sealed = source.buffer().is_empty()
        && source.into_inner().find_seal().map_err(ArchiveFault::Data)?;
    let archive = content.check()?;
    if !is_sealed && !archive.provenance.is_consuls {
        return Err(ArchiveFault::Seal);
    }
    Ok(archive)
}

/// Whether a gzip file begins, in the words of Go's decoder.
fn check_head(head: &[u8]) -> Result<(), ArchiveFault> {
    match head {
        [] => Err(ArchiveFault::Gzip("EOF")),
        short if short.len() < 10 => Err(ArchiveFault::Gzip("unexpected EOF")),
        [0x1f, 0x8b, 8, ..] => Ok(()),
        _ => Err(ArchiveFault::Gzip("gzip: invalid header")),
    }
}

/// The files of a snapshot, read and not compared with each other yet.
#[derive(Default)]
struct SnapshotFiles {
    meta: Option<Vec<u8>>,
    state: Option<StateFile>,
    /// What the sums are said to be.
    sums: Option<Vec<u8>>,
}

struct StateFile {
    /// A fault counts only once the sums say that the bytes are as they were written.
    content: Result<(Catalog, Provenance), String>,
    size: u64,
    sum: String,
}

fn read_files<R: Read>(
    tar: &mut tar::Archive<R>,
    rules: RuleParser,
) -> Result<SnapshotFiles, ArchiveFault> {
    let mut content = SnapshotFiles::default();
    // Raw: no long names and no extended headers, which the library would gather in memory.
    for entry in tar.entries().map_err(ArchiveFault::Data)?.raw(true) {
        let mut entry = entry.map_err(ArchiveFault::Data)?;
        let name = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
        match name.as_str() {
            META if content.meta.is_none() => content.meta = Some(text(&mut entry, META)?),
            SUMS if content.sums.is_none() => content.sums = Some(text(&mut entry, SUMS)?),
            STATE if content.state.is_none() => {
                if SNAPSHOT_STATE_BYTES_MAX < entry.size() {
                    return Err(too_large(STATE, SNAPSHOT_STATE_BYTES_MAX));
                }
                content.state = Some(state(&mut entry, rules).map_err(ArchiveFault::Data)?);
            }
            _ => {
                return Err(ArchiveFault::Content(format!("unexpected file {name:?} in snapshot")));
            }
        }
    }
    Ok(content)
}

fn text(entry: &mut impl Read, name: &str) -> Result<Vec<u8>, ArchiveFault> {
    let mut bytes = Vec::new();
    let mut limited = entry.take(SNAPSHOT_META_BYTES_MAX + 1);
    let read = limited.read_to_end(&mut bytes).map_err(ArchiveFault::Data)?;
    if SNAPSHOT_META_BYTES_MAX < u64::try_from(read).unwrap_or(u64::MAX) {
        return Err(too_large(name, SNAPSHOT_META_BYTES_MAX));
    }
    Ok(bytes)
}

fn state(entry: &mut impl Read, rules: RuleParser) -> io::Result<StateFile> {
    let mut counted = CountedSource { source: entry, hash: Sha256::new(), count: 0, fault: None };
    let mut head = Vec::new();
    counted.by_ref().take(backup::MAGIC.len() as u64).read_to_end(&mut head)?;
    let mut whole = BufReader::new(head.chain(&mut counted));
    let content = if head == backup::MAGIC {
        let catalog = backup::read(whole).map_err(|fault| fault.to_string());
        catalog.map(|catalog| (catalog, Provenance::default()))
    } else {
        records::load(&mut whole, rules)
    };
    // Where the bytes give out, the archive is to blame, not what it holds.
    if let Some(fault) = counted.fault.take() {
        return Err(io::Error::other(fault));
    }
    io::copy(&mut counted, &mut io::sink())?;
    Ok(StateFile { content, size: counted.count, sum: hex(&counted.hash.finalize()) })
}

fn too_large(name: &str, bytes_max: u64) -> ArchiveFault {
    ArchiveFault::Content(format!("{name:?} is larger than the {bytes_max} bytes that are allowed"))
}

impl SnapshotFiles {
    /// Compares the files with each other.
    fn check(self) -> Result<Archive, ArchiveFault> {
        let missing = |name| ArchiveFault::Content(format!("file {name:?} is missing in snapshot"));
        let meta = self.meta.ok_or_else(|| missing(META))?;
        let StateFile { content, size, sum: state_sum } =
            self.state.ok_or_else(|| missing(STATE))?;
        let sums = self.sums.ok_or_else(|| missing(SUMS))?;
        let sums = String::from_utf8_lossy(&sums);
        for (name, sum) in [(META, hex(&Sha256::digest(&meta))), (STATE, state_sum)] {
            if !sums.lines().any(|line| line == format!("{sum}  {name}")) {
                return Err(ArchiveFault::Hash(name));
            }
        }
        let description: Description = serde_json::from_slice(&meta)
            .map_err(|fault| ArchiveFault::Content(format!("failed to decode {META}: {fault}")))?;
        let (mut catalog, provenance) = content.map_err(ArchiveFault::State)?;
        let indexes = catalog.tables.applied.0..INDEX_MAX;
        if description.size != size || !indexes.contains(&description.index) {
            let text = format!("{META} does not describe {STATE}");
            return Err(ArchiveFault::Content(text));
        }
        // Consul also counts entries of its log that changed no table.
        catalog.tables.applied = Revision(description.index);
        match catalog.audit().first() {
            None => Ok(Archive { description, catalog, provenance }),
            Some(wrong) => Err(ArchiveFault::State(wrong.clone())),
        }
    }
}

/// A source whose bytes are counted and summed.
struct CountedSource<R> {
    source: R,
    /// Why the source failed, if it did.
    fault: Option<String>,
    hash: Sha256,
    count: u64,
}

impl<R: Read> Read for CountedSource<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count =
            self.source.read(out).inspect_err(|fault| self.fault = Some(fault.to_string()))?;
        let read = out.get(..count).unwrap_or_default();
        self.hash.update(read);
        self.count += u64::try_from(count).unwrap_or(u64::MAX);
        Ok(count)
    }
}

/// Revisions count on from the index of a snapshot, and must not run out.
const INDEX_MAX: u64 = 1 << 63;
