//! Why there is no TLS.

use std::io;
use std::path::{Path, PathBuf};

/// What is wrong with the files of certificates, for people.
#[derive(Debug, thiserror::Error)]
pub enum TlsFault {
    /// A file that cannot be read or written.
    #[error(transparent)]
    File(#[from] io::Error),
    /// A file that holds something else.
    #[error("{}: {reason}", path.display())]
    Content {
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// What the files hold does not go together.
    #[error("the certificates cannot be used: {0}")]
    Unusable(String),
}

impl TlsFault {
    pub(in crate::tls) fn content(path: &Path, reason: impl Into<String>) -> Self {
        Self::Content { path: path.to_owned(), reason: reason.into() }
    }

    #[expect(clippy::needless_pass_by_value, reason = "so that `map_err` takes it")]
    pub(in crate::tls) fn unusable(fault: impl ToString) -> Self {
        Self::Unusable(fault.to_string())
    }
}
