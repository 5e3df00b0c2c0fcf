//! Compiles the regular expressions that users supply. They have Go's syntax and meaning, as in
//! Consul, so `\w`, `\d`, `\s` and `\b` are ASCII-only.

mod go_syntax;

use regex::{Captures, Regex, RegexBuilder};

/// A compiled regular expression, with the text that the user wrote.
#[derive(Clone, Debug)]
pub struct Pattern {
    regex: Regex,
    text: Box<str>,
}

/// A pattern is invalid or exceeds a limit. The message has the same form as Consul's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("error parsing regexp: {reason}: `{text}`")]
pub struct PatternError {
    /// The pattern as the user wrote it.
    pub text: String,
    reason: String,
}

impl Pattern {
    /// Compiles a pattern. `bytes_max` limits its compiled size, and separately its match cache.
    ///
    /// # Errors
    /// Returns an error if the pattern is invalid, or is too large.
    pub fn new(text: &str, bytes_max: usize) -> Result<Self, PatternError> {
        Self::with_depth_max(text, bytes_max, DEFAULT_DEPTH_MAX)
    }

    /// Compiles a pattern like [`Self::new`], with a limit on its nesting.
    ///
    /// # Errors
    /// Returns an error if the pattern is invalid, or exceeds a limit.
    pub fn with_depth_max(
        text: &str,
        bytes_max: usize,
        depth_max: u32,
    ) -> Result<Self, PatternError> {
        let invalid = |reason: &str| PatternError { text: text.into(), reason: reason.into() };
        let mut builder = RegexBuilder::new(&go_syntax::translate(text).map_err(invalid)?);
        builder.size_limit(bytes_max).dfa_size_limit(bytes_max).nest_limit(depth_max);
        let regex = builder.build().map_err(|error| invalid(&describe(&error)))?;
        Ok(Self { regex, text: text.into() })
    }

    /// Returns the pattern as the user wrote it.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns whether the pattern matches anywhere in `subject`.
    #[must_use]
    pub fn is_match(&self, subject: &str) -> bool {
        self.regex.is_match(subject)
    }

    /// Returns the groups of the leftmost match. Access them by number, because a translation does
    /// not preserve their names.
    #[must_use]
    pub fn captures<'a>(&self, subject: &'a str) -> Option<Captures<'a>> {
        self.regex.captures(subject)
    }
}

/// Returns the reason from the last line of the error. The other lines mark its position.
fn describe(error: &regex::Error) -> String {
    let message = error.to_string();
    let last = message.lines().last().unwrap_or_default();
    last.trim_start_matches("error: ").trim_end_matches('.').to_owned()
}

/// The default of the `regex` crate.
const DEFAULT_DEPTH_MAX: u32 = 250;

#[cfg(test)]
mod tests;
