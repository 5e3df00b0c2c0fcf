//! Defines filter errors. The messages are Consul's, and follow the prefix
//! `Failed to create boolean expression evaluator: `.

use std::fmt;

use lictor_base::model::limits::{
    FILTER_BYTES_MAX, FILTER_COMPARISONS_MAX, FILTER_DEPTH_MAX, FILTER_PATTERNS_MAX,
};
use lictor_base::util::pattern::PatternError;

/// The reason why a filter expression is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FilterError {
    /// The parser expected a different token.
    #[error("{at}: no match found, expected: {expected}")]
    Unexpected { at: FilterPosition, expected: &'static str },
    /// The parser recognized a construct, such as a string literal or an index, but it is
    /// malformed.
    #[error("{at}: rule \"{rule}\": {message}")]
    Malformed {
        at: FilterPosition,
        /// The name of the grammar rule.
        rule: &'static str,
        message: &'static str,
    },
    #[error("the filter is {0} bytes long, the maximum is {FILTER_BYTES_MAX}")]
    TooLong(usize),
    #[error("{0}: the filter is nested deeper than {FILTER_DEPTH_MAX} levels")]
    TooDeep(FilterPosition),
    #[error("{0}: the filter has more than {FILTER_COMPARISONS_MAX} comparisons")]
    TooManyComparisons(FilterPosition),
    #[error("the filter has more than {FILTER_PATTERNS_MAX} regular expressions")]
    TooManyPatterns,
    /// The endpoint's items have no such field.
    #[error("Selector {0:?} is not valid")]
    InvalidSelector(String),
    /// The operator does not apply to the selected field's type.
    #[error("Invalid match operator \"{operator}\" for selector {selector:?}")]
    InvalidOperator { operator: String, selector: String },
    /// The value cannot be converted to the selected field's type.
    #[error("Failed to coerce value {value:?} for selector {selector:?}: {reason}")]
    InvalidValue {
        value: String,
        selector: String,
        /// The message that Go's parser would return.
        reason: String,
    },
    /// The regular expression is invalid or needs too much memory.
    #[error("Failed to compile regular expression {:?}: {}", .0.text, .0)]
    InvalidPattern(PatternError),
}

/// A position in a filter expression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FilterPosition {
    /// 1-based line number.
    pub line: usize,
    /// 1-based column, counted in characters.
    pub column: usize,
    pub offset: usize,
}

impl FilterPosition {
    /// Computes the line and column of a byte offset in `text`.
    pub(in crate::request::filter) fn from_offset(text: &str, offset: usize) -> Self {
        let before = text.get(..offset).unwrap_or(text);
        let line_start = before.rfind('\n').map_or(0, |newline| newline + 1);
        let in_line = before.get(line_start..).unwrap_or_default();
        let line = before.matches('\n').count() + 1;
        Self { line, column: in_line.chars().count() + 1, offset }
    }
}

impl fmt::Display for FilterPosition {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}:{} ({})", self.line, self.column, self.offset)
    }
}
