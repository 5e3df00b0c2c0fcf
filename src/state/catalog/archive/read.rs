//! Reads and verifies a snapshot file.

use std::io::{self, BufReader, Read};

use flate2::bufread::GzDecoder;
use lictor_base::model::limits::{
    SNAPSHOT_CHUNK_BYTES, SNAPSHOT_META_BYTES_MAX, SNAPSHOT_PADDING_BYTES_MAX,
    SNAPSHOT_STATE_BYTES_MAX,
};
use lictor_base::model::number::Revision;

use crate::catalog::archive::checksum::HashingReader;
use crate::catalog::archive::records::{self, AclRuleParser, ArchiveProvenance};
use crate::catalog::archive::trailer::TrailerReader;
use crate::catalog::archive::{ArchiveMeta, META_FILE, STATE_FILE, SUMS_FILE};
use crate::catalog::backup;
use crate::catalog::state::Catalog;

/// The verified contents of a snapshot file.
#[derive(Debug)]
pub struct Archive {
    pub meta: ArchiveMeta,
    pub catalog: Catalog,
    pub provenance: ArchiveProvenance,
}

/// An error from reading a snapshot file. Messages begin with Consul's wording if Consul has an
/// equivalent error.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The file has no valid gzip header.
    #[error("failed to decompress snapshot: {0}")]
    Gzip(&'static str),
    /// Reading or unpacking the file failed.
    #[error(
        "failed to read snapshot file: failed to read or write snapshot data: {0}; copy the file again, or save a new one"
    )]
    Io(io::Error),
    /// A file in the archive is missing, unexpected, too large or malformed.
    #[error("failed to read snapshot file: {0}")]
    Content(String),
    /// The named file does not match its checksum.
    #[error(
        "failed to read snapshot file: failed checking integrity of snapshot: hash check failed for {0:?}; copy the file \
         again, or save a new one"
    )]
    Hash(&'static str),
    /// The file does not end in a valid checksum trailer: the empty gzip member that carries the
    /// SHA-256 of all preceding bytes.
    #[error(
        "failed to read snapshot file: it was truncated, modified, or repacked by another program"
    )]
    Trailer,
    /// `state.bin` is malformed or inconsistent.
    #[error("failed to read snapshot file: {STATE_FILE}: {0}")]
    State(String),
}

/// Reads a complete snapshot written by lictor or Consul.
///
/// # Errors
/// Returns [`ArchiveError`] if the snapshot is truncated, modified or too large.
pub fn read(source: impl Read, rule_parser: AclRuleParser) -> Result<Archive, ArchiveError> {
    let mut source = TrailerReader::new(source);
    check_gzip_header(source.peek_gzip_header().map_err(ArchiveError::Io)?)?;
    let gzip = GzDecoder::new(BufReader::new(source));
    let mut tar = tar::Archive::new(gzip);
    let content = read_snapshot_files(&mut tar, rule_parser)?;
    // Read to the end of the gzip member, so that its checksum is verified.
    let mut padding = tar.into_inner().take(SNAPSHOT_PADDING_BYTES_MAX + 1);
    io::copy(&mut padding, &mut io::sink()).map_err(ArchiveError::Io)?;
    if padding.limit() == 0 {
        let text = format!("more than {SNAPSHOT_PADDING_BYTES_MAX} bytes follow its last file");
        return Err(ArchiveError::Content(text));
    }
    let source = padding.into_inner().into_inner();
    let has_trailer = source.buffer().is_empty()
        && source.into_inner().verify_trailer().map_err(ArchiveError::Io)?;
    let archive = content.verify()?;
    if !has_trailer && !archive.provenance.is_from_consul {
        return Err(ArchiveError::Trailer);
    }
    Ok(archive)
}

/// Reads only the metadata, which is a snapshot's first file, and verifies nothing.
///
/// # Errors
/// Returns [`ArchiveError`] if the snapshot does not start with valid metadata.
pub fn read_meta(source: impl Read) -> Result<ArchiveMeta, ArchiveError> {
    let mut tar = tar::Archive::new(GzDecoder::new(BufReader::new(source)));
    let first = tar.entries().map_err(ArchiveError::Io)?.raw(true).next();
    let mut first = first.ok_or(ArchiveError::Gzip("EOF"))?.map_err(ArchiveError::Io)?;
    parse_meta(&read_text_file(&mut first, META_FILE)?)
}

fn parse_meta(json: &[u8]) -> Result<ArchiveMeta, ArchiveError> {
    serde_json::from_slice(json)
        .map_err(|error| ArchiveError::Content(format!("failed to decode {META_FILE}: {error}")))
}

/// Validates the gzip header, using the error messages of Go's decoder.
fn check_gzip_header(head: &[u8]) -> Result<(), ArchiveError> {
    match head {
        [] => Err(ArchiveError::Gzip("EOF")),
        short if short.len() < 10 => Err(ArchiveError::Gzip("unexpected EOF")),
        [0x1f, 0x8b, 8, ..] => Ok(()),
        _ => Err(ArchiveError::Gzip("gzip: invalid header")),
    }
}

/// The files unpacked from a snapshot's tar archive, before their checksums and sizes have been
/// verified.
#[derive(Default)]
struct SnapshotFiles {
    meta: Option<Vec<u8>>,
    state: Option<StateFile>,
    /// The contents of `SHA256SUMS`.
    sums: Option<Vec<u8>>,
}

struct StateFile {
    /// The catalog decoded from `state.bin`, or the decoding error. The error is reported only if
    /// the checksums match, since a checksum mismatch explains corruption better.
    content: Result<(Catalog, ArchiveProvenance), String>,
    size: u64,
    checksum: String,
}

fn read_snapshot_files<R: Read>(
    tar: &mut tar::Archive<R>,
    rule_parser: AclRuleParser,
) -> Result<SnapshotFiles, ArchiveError> {
    let mut content = SnapshotFiles::default();
    // Raw mode disables long names and extended headers, which the `tar` crate would buffer in
    // memory.
    for entry in tar.entries().map_err(ArchiveError::Io)?.raw(true) {
        let mut entry = entry.map_err(ArchiveError::Io)?;
        let name = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
        match name.as_str() {
            META_FILE if content.meta.is_none() => {
                content.meta = Some(read_text_file(&mut entry, META_FILE)?);
            }
            SUMS_FILE if content.sums.is_none() => {
                content.sums = Some(read_text_file(&mut entry, SUMS_FILE)?);
            }
            STATE_FILE if content.state.is_none() => {
                if SNAPSHOT_STATE_BYTES_MAX < entry.size() {
                    return Err(too_large_error(STATE_FILE, SNAPSHOT_STATE_BYTES_MAX));
                }
                content.state =
                    Some(read_state_file(&mut entry, rule_parser).map_err(ArchiveError::Io)?);
            }
            _ => {
                return Err(ArchiveError::Content(format!("unexpected file {name:?} in snapshot")));
            }
        }
    }
    Ok(content)
}

fn read_text_file(entry: &mut impl Read, name: &str) -> Result<Vec<u8>, ArchiveError> {
    let mut bytes = Vec::new();
    let mut limited = entry.take(SNAPSHOT_META_BYTES_MAX + 1);
    let read = limited.read_to_end(&mut bytes).map_err(ArchiveError::Io)?;
    if SNAPSHOT_META_BYTES_MAX < u64::try_from(read).unwrap_or(u64::MAX) {
        return Err(too_large_error(name, SNAPSHOT_META_BYTES_MAX));
    }
    Ok(bytes)
}

fn read_state_file(entry: &mut impl Read, rule_parser: AclRuleParser) -> io::Result<StateFile> {
    let mut hashing = HashingReader::new(entry);
    let mut head = Vec::new();
    hashing.by_ref().take(backup::MAGIC.len() as u64).read_to_end(&mut head)?;
    let mut reader = BufReader::with_capacity(SNAPSHOT_CHUNK_BYTES, head.chain(&mut hashing));
    let content = if head == backup::MAGIC {
        let catalog = backup::read(reader).map_err(|error| error.to_string());
        catalog.map(|catalog| (catalog, ArchiveProvenance::default()))
    } else {
        records::load(&mut reader, rule_parser)
    };
    // If reading the archive failed, report that I/O error instead of the decoding error that it
    // caused.
    if let Some(error) = hashing.error.take() {
        return Err(io::Error::other(error));
    }
    let (size, checksum) = hashing.finish()?;
    Ok(StateFile { content, size, checksum })
}

fn too_large_error(name: &str, bytes_max: u64) -> ArchiveError {
    ArchiveError::Content(format!("{name:?} is larger than the {bytes_max} bytes that are allowed"))
}

impl SnapshotFiles {
    /// Verifies the checksums, the metadata and the catalog's invariants.
    fn verify(self) -> Result<Archive, ArchiveError> {
        let missing = |name| ArchiveError::Content(format!("file {name:?} is missing in snapshot"));
        let meta_json = self.meta.ok_or_else(|| missing(META_FILE))?;
        let StateFile { content, size, checksum: state_sum } =
            self.state.ok_or_else(|| missing(STATE_FILE))?;
        let sums = self.sums.ok_or_else(|| missing(SUMS_FILE))?;
        let sums = String::from_utf8_lossy(&sums);
        let (_, meta_sum) = HashingReader::new(&*meta_json).finish().map_err(ArchiveError::Io)?;
        for (name, sum) in [(META_FILE, meta_sum), (STATE_FILE, state_sum)] {
            if !sums.lines().any(|line| line == format!("{sum}  {name}")) {
                return Err(ArchiveError::Hash(name));
            }
        }
        let meta = parse_meta(&meta_json)?;
        let (mut catalog, provenance) = content.map_err(ArchiveError::State)?;
        let indexes = catalog.tables.applied.0..INDEX_MAX;
        if meta.size != size || !indexes.contains(&meta.index) {
            let text = format!("{META_FILE} does not describe {STATE_FILE}");
            return Err(ArchiveError::Content(text));
        }
        // Use the Raft index from `meta.json` as the catalog's revision. In Consul's snapshots it
        // can exceed the index in `state.bin`, which ignores log entries that changed no table.
        catalog.tables.applied = Revision(meta.index);
        match catalog.find_violations_after_load().first() {
            None => Ok(Archive { meta, catalog, provenance }),
            Some(violation) => Err(ArchiveError::State(violation.clone())),
        }
    }
}

/// Highest Raft index accepted in a snapshot file. After a restore, revisions count up from that
/// index, so it must leave headroom in a `u64`.
const INDEX_MAX: u64 = 1 << 63;
