//! Writes small files atomically, with read access for the owner only.

use std::io::{self, Read as _, Write as _};
use std::path::Path;

use fs_err::os::unix::fs::OpenOptionsExt as _;
use fs_err::{self as fs, OpenOptions};

/// Writes a temporary file next to `path` and renames it to `path`, so that a crash leaves either
/// the old or the new contents. The rename is durable only after the directory is synced.
///
/// # Errors
/// Returns an error if writing or renaming the file fails.
pub fn write_atomically(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temp_path = path.with_extension("tmp");
    let mut options = OpenOptions::new();
    let mut file = options.write(true).create(true).truncate(true).mode(0o600).open(&temp_path)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&temp_path, path)
}

/// Returns up to `bytes_max` bytes of a file, or `None` if it does not exist.
///
/// # Errors
/// Returns any other I/O error.
pub fn read_if_exists(path: &Path, bytes_max: u64) -> io::Result<Option<Vec<u8>>> {
    let mut bytes = Vec::new();
    match fs::File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        file => file?.take(bytes_max).read_to_end(&mut bytes).map(|_| Some(bytes)),
    }
}
