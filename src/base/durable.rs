//! Bytes → a small file that only its owner may read, and that a crash leaves as it was or as it is to be.

use std::io::{self, Write as _};
use std::path::Path;

use fs_err::os::unix::fs::OpenOptionsExt as _;
use fs_err::{self as fs, OpenOptions};

/// Writes a new file beside the old one, and moves it into its place. The move itself is durable once the folder is synced.
///
/// # Errors
/// Where one of the two files cannot be written.
pub fn write_atomically(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temp_path = path.with_extension("tmp");
    let mut options = OpenOptions::new();
    let mut file = options.write(true).create(true).truncate(true).mode(0o600).open(&temp_path)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&temp_path, path)
}
