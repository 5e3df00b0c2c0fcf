//! Builds a snapshot file from a Consul server's `raft/snapshots` directory, for a cluster that is
//! no longer running.

use std::io::{self, BufRead as _, BufReader, Seek as _};
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use crc::{CRC_64_XZ, Crc};
use fs_err as fs;
use lictor_base::model::time::Now;
use lictor_state::catalog::archive::{self, ArchiveMeta};
use serde::Deserialize;

use crate::cli::output::Output;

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
    let open_state = || fs::File::open(dir.join("state.bin"));
    if crc64_base64(open_state()?)? != crc {
        return Err(corruption_error(&dir, "the CRC of state.bin does not match"));
    }
    output.print_diagnostic(&format!(
        "note: `{}` has the writes up to index {}; later ones are only in Consul's Raft log, which is not read",
        dir.display(),
        meta.index
    ));
    let mut file = tempfile::tempfile()?;
    archive::write_with_state_file(open_state, meta, Now(0), &mut file)?;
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
    let (mut digest, mut file) = (crc.digest(), BufReader::new(file));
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
