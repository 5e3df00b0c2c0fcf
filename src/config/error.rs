//! Defines the error returned when a configuration fails to load.

use std::fmt;

use lictor_base::model::limits::ERRORS_PRINTED_MAX;
pub use lictor_base::util::config_error::{ConfigError, SourceLocation};

/// All errors found in a configuration. `Display` prints one per line, up to
/// [`ERRORS_PRINTED_MAX`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct ConfigLoadError {
    /// In source order. Never empty.
    pub errors: Vec<ConfigError>,
}

impl fmt::Display for ConfigLoadError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, error) in self.errors.iter().take(ERRORS_PRINTED_MAX).enumerate() {
            if 0 < index {
                out.write_str("\n")?;
            }
            error.fmt(out)?;
        }
        match self.errors.len().saturating_sub(ERRORS_PRINTED_MAX) {
            0 => Ok(()),
            more => write!(out, "\nand {more} more"),
        }
    }
}
