//! Defines the errors that occur while loading or creating certificates.

use std::io;
use std::path::{Path, PathBuf};

/// A user-facing error about certificate or key files.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error(transparent)]
    File(#[from] io::Error),
    /// A file does not contain the expected certificate or key.
    #[error("{}: {reason}", path.display())]
    InvalidContent { path: PathBuf, reason: String },
    /// The certificates and keys cannot be used together.
    #[error("the certificates cannot be used: {0}")]
    Unusable(String),
    /// The cluster CA does not issue the requested certificate.
    #[error("cannot issue a certificate: {0}")]
    RefusedRequest(String),
}

impl TlsError {
    pub(in crate::tls) fn invalid_content(path: &Path, reason: impl Into<String>) -> Self {
        Self::InvalidContent { path: path.to_owned(), reason: reason.into() }
    }

    #[expect(clippy::needless_pass_by_value, reason = "allows passing this function to `map_err`")]
    pub(in crate::tls) fn unusable(error: impl ToString) -> Self {
        Self::Unusable(error.to_string())
    }
}
