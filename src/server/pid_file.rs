//! The file that names this process, for service managers of the older kind.

use std::path::{Path, PathBuf};

use fs_err as fs;

use crate::server::ServerError;

/// A file that holds our process id and is removed when it is dropped.
pub(in crate::server) struct PidFile {
    path: PathBuf,
}

impl PidFile {
    /// Writes it, over whatever an earlier process left there.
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
