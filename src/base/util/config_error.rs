//! Defines configuration errors, which are displayed as `file:line:column: message` followed by a
//! hint.

use std::fmt;
use std::sync::Arc;

/// A position in a configuration source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceLocation {
    /// Where the setting came from: a file path, `-hcl` for HCL given on the command line, or the
    /// name of another command-line flag.
    pub source: Arc<str>,
    /// 1-based line number; 0 if the source has no lines, as with a flag.
    pub line: u32,
    /// 1-based column in characters; 0 if the location refers to the whole source.
    pub column: u32,
}

impl SourceLocation {
    #[must_use]
    pub fn whole_source(source: &Arc<str>) -> Self {
        Self { source: Arc::clone(source), line: 0, column: 0 }
    }
}

impl fmt::Display for SourceLocation {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.source)?;
        if 0 < self.line {
            write!(out, ":{}:{}", self.line, self.column)?;
        }
        Ok(())
    }
}

/// An error in the operator's configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError {
    /// `None` if the error concerns the merged configuration rather than a single source.
    pub location: Option<SourceLocation>,
    pub message: String,
    pub hint: Option<String>,
    /// The source of an earlier definition with which this one conflicts.
    pub other_source: Option<Arc<str>>,
}

impl ConfigError {
    pub fn at(location: &SourceLocation, message: impl Into<String>) -> Self {
        Self { location: Some(location.clone()), ..Self::without_location(message) }
    }

    /// Creates an error about the merged configuration as a whole.
    pub fn without_location(message: impl Into<String>) -> Self {
        Self { location: None, message: message.into(), hint: None, other_source: None }
    }

    #[must_use]
    pub fn with_hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }
}

impl fmt::Display for ConfigError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(location) = &self.location {
            write!(out, "{location}: ")?;
        }
        out.write_str(&self.message)?;
        if let Some(hint) = &self.hint {
            write!(out, "\n  hint: {hint}")?;
        }
        Ok(())
    }
}

impl std::error::Error for ConfigError {}
