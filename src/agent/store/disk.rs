//! Bytes ⇄ files, so that a crash leaves the old content or the new, never half of it.

use std::ffi::OsStr;
use std::io::{self, Read};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use fs_err::{self as fs, File};
use lictor_base::durable;
use lictor_base::model::limits::PERSISTED_FILE_BYTES_MAX;

use crate::AgentError;

/// A file to be written, or removed where there are no bytes.
#[derive(Debug)]
pub(crate) struct FileWrite {
    pub(crate) path: PathBuf,
    pub(crate) bytes: Option<Vec<u8>>,
}

/// Makes a folder if it is missing; its numbered files, by number. What a crash left half-written goes.
pub(super) fn open_definitions_dir(dir: &Path) -> Result<Vec<(u64, PathBuf)>, AgentError> {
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
                // It was never moved into place, so nobody was told that it is kept.
                let _ = fs::remove_file(&path);
            }
            _ => {}
        }
    }
    files.sort();
    Ok(files)
}

/// A file's bytes; `None` if there is no such file.
pub(super) fn read_file(path: &Path) -> io::Result<Option<Vec<u8>>> {
    let file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let mut bytes = Vec::new();
    file.take(PERSISTED_FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if PERSISTED_FILE_BYTES_MAX < u64::try_from(bytes.len()).unwrap_or(u64::MAX) {
        let message = format!(
            "`{}` has more than the {PERSISTED_FILE_BYTES_MAX} bytes that are allowed",
            path.display()
        );
        return Err(io::Error::other(message));
    }
    Ok(Some(bytes))
}

/// Moves a damaged file out of the way; what was done, for the log.
pub(super) fn quarantine(path: &Path) -> String {
    let aside = path.with_extension("json.damaged");
    match fs::rename(path, &aside) {
        Ok(()) => format!("it was set aside as `{}`", aside.display()),
        Err(error) => format!("it could not be set aside: {error}"),
    }
}

/// Carries writes out in order, then syncs the folders once each.
pub(super) fn apply_writes(writes: &[FileWrite]) -> Result<(), AgentError> {
    let mut dirs: Vec<&Path> = Vec::new();
    for write in writes {
        apply_write(write).map_err(storage_error)?;
        if let Some(dir) = write.path.parent().filter(|dir| !dirs.contains(dir)) {
            dirs.push(dir);
        }
    }
    for dir in dirs {
        // A rename is durable only when its folder is (POSIX rename(2) says nothing of disks).
        File::open(dir).and_then(|dir| dir.sync_all()).map_err(storage_error)?;
    }
    Ok(())
}

/// What a file does not let us do; which one is in the text.
#[expect(clippy::needless_pass_by_value, reason = "it is what `map_err` hands over")]
pub(super) fn storage_error(error: io::Error) -> AgentError {
    AgentError::Storage(error.to_string())
}

fn apply_write(write: &FileWrite) -> io::Result<()> {
    let Some(bytes) = &write.bytes else {
        return match fs::remove_file(&write.path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            Ok(()) | Err(_) => Ok(()),
        };
    };
    durable::write_atomically(&write.path, bytes)
}
