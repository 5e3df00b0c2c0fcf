//! What a Consul server keeps in `raft/snapshots` → a snapshot file, for a cluster that does not run any more.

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

/// `meta.json` in such a folder.
#[derive(Deserialize)]
struct FolderMeta {
    #[serde(flatten)]
    description: ArchiveMeta,
    /// Of `state.bin`: Go's CRC-64 with the ECMA polynomial, big-endian, in base64.
    #[serde(rename = "CRC")]
    crc: String,
}

/// Packs the newest snapshot into a file without a name. `path` is that snapshot's folder, or one above it up to the data dir.
pub(super) fn pack_newest(path: &Path, output: &mut Output) -> io::Result<std::fs::File> {
    let (folder, FolderMeta { description, crc }) = newest(path)?;
    let open_state = || fs::File::open(folder.join("state.bin"));
    if checksum(open_state()?)? != crc {
        return Err(damaged(&folder, "the CRC of state.bin does not match"));
    }
    output.note(&format!(
        "note: `{}` has the writes up to index {}; later ones are only in Consul's Raft log, which is not read",
        folder.display(),
        description.index
    ));
    let mut file = tempfile::tempfile()?;
    archive::write_with_state(open_state, description, Now(0), &mut file)?;
    file.rewind()?;
    Ok(file)
}

fn newest(path: &Path) -> io::Result<(PathBuf, FolderMeta)> {
    let mut below = ["raft/snapshots", "snapshots"].into_iter().map(|name| path.join(name));
    let parent = below.find(|folder| folder.is_dir()).unwrap_or_else(|| path.to_owned());
    let folders = fs::read_dir(parent)?.flatten().map(|entry| entry.path());
    // Consul renames a folder when all of it is written.
    let folders = folders.filter(|folder| folder.extension().is_none_or(|end| end != "tmp"));
    let mut found = Vec::new();
    for folder in folders.chain([path.to_owned()]).filter(|it| it.join("state.bin").is_file()) {
        let meta = serde_json::from_slice::<FolderMeta>(&fs::read(folder.join("meta.json"))?);
        let meta = meta.map_err(|fault| damaged(&folder, &format!("meta.json: {fault}")))?;
        found.push((folder, meta));
    }
    found.into_iter().max_by_key(|(_, meta)| meta.description.index).ok_or_else(|| {
        let path = path.display();
        io::Error::other(format!(
            "`{path}` is a folder, and has no snapshot of a Consul server's `raft/snapshots`"
        ))
    })
}

fn checksum(file: fs::File) -> io::Result<String> {
    let crc = Crc::<u64>::new(&CRC_64_XZ);
    let (mut digest, mut file) = (crc.digest(), BufReader::new(file));
    while let piece @ [_, ..] = file.fill_buf()? {
        digest.update(piece);
        let count = piece.len();
        file.consume(count);
    }
    Ok(STANDARD.encode(digest.finalize().to_be_bytes()))
}

fn damaged(folder: &Path, why: &str) -> io::Error {
    let folder = folder.display();
    io::Error::other(format!(
        "`{folder}` is damaged ({why}); name an older folder, or that of another server"
    ))
}
