//! Manages the PID file, for service managers that need one.

use std::io::ErrorKind::{QuotaExceeded, StorageFull};
use std::path::{Path, PathBuf};

use fs_err as fs;

use crate::ServerError;

/// A file that contains this process's ID and is removed on drop.
pub(crate) struct PidFile {
    path: PathBuf,
}

impl PidFile {
    /// Writes the PID file, overwriting any existing one.
    pub(crate) fn write(path: &Path) -> Result<Self, ServerError> {
        match fs::write(path, format!("{}\n", std::process::id())) {
            // The agent can still answer queries on a full disk.
            Err(error) if matches!(error.kind(), StorageFull | QuotaExceeded) => {
                tracing::warn!(%error, "the pid file could not be written");
            }
            result => result.map_err(ServerError::File)?,
        }
        Ok(Self { path: path.to_owned() })
    }
}

impl Drop for PidFile {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_file(&self.path) {
            tracing::warn!(error = %error, "the pid file could not be removed");
        }
    }
}
