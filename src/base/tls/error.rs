//! Why there is no TLS.

use std::io;
use std::path::{Path, PathBuf};

/// What is wrong with the files of certificates, for people.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file that cannot be read or written.
    #[error(transparent)]
    File(#[from] io::Error),
    /// A file that holds something else.
    #[error("{}: {reason}", path.display())]
    InvalidContent {
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// What the files hold does not go together.
    #[error("the certificates cannot be used: {0}")]
    Unusable(String),
}

impl TlsError {
    pub(in crate::tls) fn invalid_content(path: &Path, reason: impl Into<String>) -> Self {
        Self::InvalidContent { path: path.to_owned(), reason: reason.into() }
    }

    #[expect(clippy::needless_pass_by_value, reason = "so that `map_err` takes it")]
    pub(in crate::tls) fn unusable(error: impl ToString) -> Self {
        Self::Unusable(error.to_string())
    }
}
