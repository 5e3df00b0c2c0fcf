//! Replaces files atomically, with access for the owner only.

use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};

use fs_err::os::unix::fs::OpenOptionsExt as _;
use fs_err::{self as fs, File, OpenOptions};

/// The new contents of a file, which take its place only in [`Self::commit`]. A crash thus leaves
/// either the old or the new contents. Dropping the value deletes the new ones.
#[derive(Debug)]
pub struct AtomicFile {
    /// The temporary file, open for reading and writing.
    pub file: File,
    target: PathBuf,
    is_committed: bool,
}

/// What a committed file must survive. Every level survives a crash of the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// After a power loss, the file may be empty.
    ProcessCrash,
    /// After a power loss, the file has either the old or the new contents.
    OldOrNew,
    /// After a power loss, the file has the new contents.
    New,
}

impl AtomicFile {
    /// Creates the file `temporary`, which must be on the file system of `target`. It replaces one
    /// that a crash has left, so a fixed name needs no other clean-up. Concurrent writers need
    /// different names.
    ///
    /// # Errors
    /// Returns an error if the file cannot be created.
    pub fn create(target: &Path, temporary: &Path) -> io::Result<Self> {
        // An existing file is not reused, because it may have another mode or be a symbolic link.
        let mut options = OpenOptions::new();
        options.read(true).write(true).create_new(true).mode(0o600);
        let file = match options.open(temporary) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                fs::remove_file(temporary)?;
                options.open(temporary)?
            }
            opened => opened?,
        };
        Ok(Self { file, target: target.to_owned(), is_committed: false })
    }

    /// Renames the temporary file to its target.
    ///
    /// # Errors
    /// Returns an error if syncing or renaming fails.
    pub fn commit(mut self, durability: Durability) -> io::Result<()> {
        if durability != Durability::ProcessCrash {
            self.file.sync_all()?;
        }
        fs::rename(self.file.path(), &self.target)?;
        self.is_committed = true;
        if durability == Durability::New {
            let parent = self.target.parent().filter(|it| !it.as_os_str().is_empty());
            File::open(parent.unwrap_or(Path::new(".")))?.sync_all()?;
        }
        Ok(())
    }
}

impl Drop for AtomicFile {
    fn drop(&mut self) {
        if !self.is_committed {
            // The next writer deletes the file if this fails.
            let _ = fs::remove_file(self.file.path());
        }
    }
}

/// Replaces a small file with [`Durability::OldOrNew`].
///
/// # Errors
/// Returns an error if writing or renaming the file fails.
pub fn write_atomically(path: &Path, bytes: &[u8]) -> io::Result<()> {
    write_with_durability(path, bytes, Durability::OldOrNew)
}

/// Replaces a small file.
///
/// # Errors
/// Returns an error if writing or renaming the file fails.
pub fn write_with_durability(path: &Path, bytes: &[u8], durability: Durability) -> io::Result<()> {
    let mut new = AtomicFile::create(path, &path.with_extension("tmp"))?;
    new.file.write_all(bytes)?;
    new.commit(durability)
}

/// Returns up to `bytes_max` bytes of a file, or `None` if it does not exist.
///
/// # Errors
/// Returns any other I/O error.
pub fn read_if_exists(path: &Path, bytes_max: u64) -> io::Result<Option<Vec<u8>>> {
    let mut bytes = Vec::new();
    match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        file => file?.take(bytes_max).read_to_end(&mut bytes).map(|_| Some(bytes)),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn only_a_commit_changes_the_target_and_no_temporary_file_remains() {
        let dir = tempfile::tempdir().unwrap();
        let target = dir.path().join("key");
        let temporary = target.with_extension("tmp");
        fs::write(&temporary, "left by a crash, and readable by everyone").unwrap();
        write_atomically(&target, b"old").unwrap();
        assert_eq!(fs::metadata(&target).unwrap().permissions().mode() & 0o777, 0o600);

        let mut abandoned = AtomicFile::create(&target, &temporary).unwrap();
        abandoned.file.write_all(b"new").unwrap();
        drop(abandoned);
        assert_eq!(fs::read(&target).unwrap(), b"old");
        assert!(!temporary.exists());
    }
}
