//! Manages the PID file, for service managers that need one.

use std::path::{Path, PathBuf};

use fs_err as fs;

use crate::server::ServerError;

/// A file that contains this process's ID and is removed on drop.
pub(in crate::server) struct PidFile {
    path: PathBuf,
}

impl PidFile {
    /// Writes the PID file, overwriting any existing one.
    pub(in crate::server) fn write(path: &Path) -> Result<Self, ServerError> {
        fs::write(path, format!("{}\n", std::process::id())).map_err(ServerError::File)?;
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
