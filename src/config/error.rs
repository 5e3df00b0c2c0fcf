//! Defines the error returned when a configuration fails to load.

use std::fmt;

pub use lictor_base::model::config_error::{ConfigError, SourceLocation};
use lictor_base::model::limits::ERRORS_PRINTED_MAX;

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
