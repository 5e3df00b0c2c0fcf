//! Builds a snapshot file from a Consul server's `raft/snapshots` directory, for a cluster that is
//! no longer running, or from a single `state.bin`.

use std::io::{self, BufRead as _, BufReader, Read as _, Seek as _};
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use crc::{CRC_64_XZ, Crc};
use fs_err as fs;
use lictor_base::model::time::Now;
use lictor_state::catalog::archive::{self, ArchiveMeta};
use serde::Deserialize;

use crate::output::Output;

/// The `meta.json` file in a Consul snapshot directory.
#[derive(Deserialize)]
struct ConsulSnapshotMeta {
    #[serde(flatten)]
    description: ArchiveMeta,
    /// Checksum of `state.bin`: Go's CRC-64 with the ECMA polynomial, big-endian, in base64.
    #[serde(rename = "CRC")]
    crc: String,
}

/// Packs the newest snapshot into an unnamed temporary file. `path` is the snapshot's directory, or
/// any parent up to the data dir.
pub(super) fn pack_newest_snapshot(path: &Path, output: &mut Output) -> io::Result<std::fs::File> {
    let (dir, ConsulSnapshotMeta { description: meta, crc }) = find_newest_snapshot(path)?;
    if crc64_base64(fs::File::open(dir.join("state.bin"))?)? != crc {
        return Err(corruption_error(&dir, "the CRC of state.bin does not match"));
    }
    output.print_diagnostic(&format!(
        "note: `{}` has the writes up to index {}; later ones are only in Consul's Raft log, which is not read",
        dir.display(),
        meta.index
    ));
    pack(&dir.join("state.bin"), meta)
}

/// Returns whether `path` is an uncompressed `state.bin`, as opposed to a snapshot file.
pub(super) fn is_bare_state_file(path: &Path) -> bool {
    let mut magic = [0; 2];
    path.file_name().is_some_and(|name| name.eq_ignore_ascii_case("state.bin"))
        && path.is_file()
        && fs::File::open(path).and_then(|mut file| file.read_exact(&mut magic)).is_ok()
        && magic != GZIP_MAGIC
}

/// Packs a `state.bin` into an unnamed temporary file. If a `meta.json` is in the same directory,
/// it supplies the metadata, and the size and CRC to verify.
pub(super) fn pack_state_file(path: &Path) -> io::Result<std::fs::File> {
    let meta_json = match fs::read(path.with_file_name("meta.json")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let index = archive::read_last_index(&mut BufReader::new(fs::File::open(path)?));
            return pack(
                path,
                ArchiveMeta::new(index.map_err(io::Error::other)?, 0, 0, Vec::new()),
            );
        }
        read => read?,
    };
    let meta: ArchiveMeta = serde_json::from_slice(&meta_json)
        .map_err(|error| corruption_error(path, &format!("meta.json: {error}")))?;
    // The `meta.json` in a snapshot file has no CRC.
    let is_crc_valid = match serde_json::from_slice::<ConsulSnapshotMeta>(&meta_json) {
        Ok(ConsulSnapshotMeta { crc, .. }) => crc64_base64(fs::File::open(path)?)? == crc,
        Err(_) => true,
    };
    if !is_crc_valid || fs::metadata(path)?.len() != meta.size {
        return Err(corruption_error(path, "it does not match meta.json"));
    }
    pack(path, meta)
}

fn pack(state: &Path, meta: ArchiveMeta) -> io::Result<std::fs::File> {
    let mut file = tempfile::tempfile()?;
    archive::write_with_state_file(|| fs::File::open(state), meta, Now(0), &mut file)?;
    file.rewind()?;
    Ok(file)
}

fn find_newest_snapshot(path: &Path) -> io::Result<(PathBuf, ConsulSnapshotMeta)> {
    let mut candidates = ["raft/snapshots", "snapshots"].into_iter().map(|name| path.join(name));
    let parent = candidates.find(|dir| dir.is_dir()).unwrap_or_else(|| path.to_owned());
    let dirs = fs::read_dir(parent)?.flatten().map(|entry| entry.path());
    // Skip incomplete snapshots: Consul removes the `.tmp` suffix once a directory is fully
    // written.
    let dirs = dirs.filter(|dir| dir.extension().is_none_or(|end| end != "tmp"));
    let mut found = Vec::new();
    for dir in dirs.chain([path.to_owned()]).filter(|it| it.join("state.bin").is_file()) {
        let meta = serde_json::from_slice::<ConsulSnapshotMeta>(&fs::read(dir.join("meta.json"))?);
        let meta = meta.map_err(|error| corruption_error(&dir, &format!("meta.json: {error}")))?;
        found.push((dir, meta));
    }
    found.into_iter().max_by_key(|(_, meta)| meta.description.index).ok_or_else(|| {
        let path = path.display();
        io::Error::other(format!(
            "`{path}` is a directory, and contains no snapshot from a Consul server's `raft/snapshots`"
        ))
    })
}

fn crc64_base64(file: fs::File) -> io::Result<String> {
    let crc = Crc::<u64>::new(&CRC_64_XZ);
    let mut digest = crc.digest();
    let mut file = BufReader::new(file);
    while let chunk @ [_, ..] = file.fill_buf()? {
        digest.update(chunk);
        let count = chunk.len();
        file.consume(count);
    }
    Ok(STANDARD.encode(digest.finalize().to_be_bytes()))
}

fn corruption_error(dir: &Path, reason: &str) -> io::Error {
    let dir = dir.display();
    io::Error::other(format!(
        "`{dir}` is damaged ({reason}); use an older snapshot directory, or one from another server"
    ))
}

const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
