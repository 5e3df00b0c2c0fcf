//! Places in texts and what is wrong there → lines for people: `file:line:column: text`, then a hint.

use std::fmt;
use std::sync::Arc;

/// Where something was stated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceLocation {
    /// The file's path, `-hcl`, or a flag.
    pub source: Arc<str>,
    /// Line, counted from 1; 0 where the source has no lines, as a flag.
    pub line: u32,
    /// Column in characters, counted from 1; 0 where the whole source is meant.
    pub column: u32,
}

impl SourceLocation {
    /// A source as a whole.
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

/// One thing that is wrong with what an operator wrote.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError {
    /// Where; nowhere where the sum of all sources is meant.
    pub location: Option<SourceLocation>,
    pub message: String,
    pub hint: Option<String>,
}

impl ConfigError {
    /// A fault at a place.
    pub fn at(location: &SourceLocation, message: impl Into<String>) -> Self {
        Self { location: Some(location.clone()), message: message.into(), hint: None }
    }

    /// A fault of all sources together.
    pub fn without_location(message: impl Into<String>) -> Self {
        Self { location: None, message: message.into(), hint: None }
    }

    /// The fault with a piece of advice.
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
