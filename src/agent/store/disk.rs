//! Reads and atomically writes the agent's files, so that a crash leaves either the old or the new
//! content.

use std::ffi::OsStr;
use std::io::{self};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use fs_err::{self as fs, File};
use lictor_base::durable::{self, read_if_exists};
use lictor_base::model::limits::PERSISTED_FILE_BYTES_MAX;

use crate::AgentError;

/// A pending write of a file, or its removal if `bytes` is `None`.
#[derive(Debug)]
pub(crate) struct FileWrite {
    pub(crate) path: PathBuf,
    pub(crate) bytes: Option<Vec<u8>>,
}

/// Creates `dir` if necessary, and returns its `NUMBER.json` files sorted by number. Deletes
/// temporary files left by a crash.
pub(super) fn clean_and_list_definition_files(
    dir: &Path,
) -> Result<Vec<(u64, PathBuf)>, AgentError> {
    let mut builder = std::fs::DirBuilder::new();
    builder.recursive(true).mode(0o700).create(dir).map_err(|error| {
        AgentError::Storage(format!("cannot create `{}`: {error}", dir.display()))
    })?;
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).map_err(storage_error)? {
        let path = entry.map_err(storage_error)?.path();
        let extension = path.extension().and_then(OsStr::to_str);
        let number = path.file_stem().and_then(OsStr::to_str).and_then(|stem| stem.parse().ok());
        match (number, extension) {
            (Some(number), Some("json")) => files.push((number, path)),
            (_, Some("tmp")) => {
                // Delete this temporary file left by a crash. It was never renamed into place, so
                // no API client received a success response for it.
                let _ = fs::remove_file(&path);
            }
            _ => {}
        }
    }
    files.sort();
    Ok(files)
}

/// Reads a file, subject to a size limit. Returns `None` if it does not exist.
pub(super) fn read_file(path: &Path) -> io::Result<Option<Vec<u8>>> {
    let Some(bytes) = read_if_exists(path, PERSISTED_FILE_BYTES_MAX + 1)? else { return Ok(None) };
    if PERSISTED_FILE_BYTES_MAX < u64::try_from(bytes.len()).unwrap_or(u64::MAX) {
        let message = format!(
            "`{}` exceeds the size limit of {PERSISTED_FILE_BYTES_MAX} bytes",
            path.display()
        );
        return Err(io::Error::other(message));
    }
    Ok(Some(bytes))
}

/// Renames a corrupt file to `*.json.damaged`, and returns a description of the outcome for the
/// log.
pub(super) fn quarantine_corrupt_file(path: &Path) -> String {
    let aside = path.with_extension("json.damaged");
    match fs::rename(path, &aside) {
        Ok(()) => format!("it was renamed to `{}`", aside.display()),
        Err(error) => format!("it could not be renamed: {error}"),
    }
}

/// Performs the writes in order, then syncs each affected directory once.
pub(super) fn write_and_sync_files(writes: &[FileWrite]) -> Result<(), AgentError> {
    let mut dirs: Vec<&Path> = Vec::new();
    for write in writes {
        write_or_remove_file(write).map_err(storage_error)?;
        if let Some(dir) = write.path.parent().filter(|dir| !dirs.contains(dir)) {
            dirs.push(dir);
        }
    }
    for dir in dirs {
        // A rename is durable only after its directory has been synced; POSIX `rename(2)` does not
        // guarantee it.
        File::open(dir).and_then(|dir| dir.sync_all()).map_err(storage_error)?;
    }
    Ok(())
}

/// Converts an I/O error, whose message already includes the path, to an `AgentError`.
#[expect(clippy::needless_pass_by_value, reason = "`map_err` passes the error by value")]
pub(super) fn storage_error(error: io::Error) -> AgentError {
    AgentError::Storage(error.to_string())
}

pub(super) fn write_or_remove_file(write: &FileWrite) -> io::Result<()> {
    let Some(bytes) = &write.bytes else {
        return match fs::remove_file(&write.path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            Ok(()) | Err(_) => Ok(()),
        };
    };
    durable::write_atomically(&write.path, bytes)
}
