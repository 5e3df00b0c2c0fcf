//! `?filter=`: text → Expression → which items of an answer stay. Consul's language (go-bexpr), sans I/O.
//!
//! ```text
//! Service.Port == 80 and (Checks.Status != passing or "v1" in Service.Tags) and Node.Meta["odd-key"] matches `^r`
//! ```
//! Invariants
//! - What an endpoint's items have is written down once, as a [`FilterSchema`]; a selector that it does not have, an operator
//!   that its type does not know, and a value of another type are refused before anything is looked at.
//! - Items are not copied to be looked at: [`evaluate`] goes down their serialisation, so that a filter sees what the
//!   client would.
//! - A list of objects stands for any of its objects, also under `!=` and `not in`; a key that a map has not is unlike
//!   everything, contains nothing, and is empty.
//!
//! Limits: [`FILTER_BYTES_MAX`], [`FILTER_DEPTH_MAX`], [`FILTER_COMPARISONS_MAX`], [`FILTER_PATTERNS_MAX`]. Parsing is
//! linear, and so is matching (the `regex` crate).
//!
//! Deliberately absent: JSON pointers as selectors, which newer versions of the language have.
//!
//! [`FILTER_BYTES_MAX`]: lictor_base::model::limits::FILTER_BYTES_MAX
//! [`FILTER_DEPTH_MAX`]: lictor_base::model::limits::FILTER_DEPTH_MAX
//! [`FILTER_COMPARISONS_MAX`]: lictor_base::model::limits::FILTER_COMPARISONS_MAX
//! [`FILTER_PATTERNS_MAX`]: lictor_base::model::limits::FILTER_PATTERNS_MAX

mod expression;

mod parser;

mod literal;

mod shape;

mod compile;

mod evaluate;

mod error;

use std::fmt;

use serde::Serialize;

use self::compile::{CompiledComparison, compile};
use self::expression::FilterExpr;

pub use self::error::{FilterError, FilterPosition};
pub use self::evaluate::SchemaMismatchError;
pub use self::shape::FilterSchema;

/// Which items of an answer stay.
#[derive(Clone, Debug)]
pub struct Filter {
    /// What they have to be like; all stay where nothing was said.
    expression: Option<FilterExpr<CompiledComparison>>,
}

impl Filter {
    /// The filter that keeps everything.
    pub(crate) const NONE: Self = Self { expression: None };

    /// Reads a filter for items of a shape.
    ///
    /// # Errors
    /// [`FilterError`], with the position where the text is no filter.
    pub fn parse(text: &str, schema: FilterSchema) -> Result<Self, FilterError> {
        let parsed = parser::parse(text)?;
        Ok(Self { expression: Some(compile(parsed, schema)?) })
    }

    /// Whether it may drop anything.
    pub(crate) fn is_active(&self) -> bool {
        self.expression.is_some()
    }

    /// Whether an item stays.
    ///
    /// # Errors
    /// [`SchemaMismatchError`], where the item is not of the shape that the filter was read for.
    pub fn matches<T: Serialize>(&self, item: &T) -> Result<bool, SchemaMismatchError> {
        let Some(expression) = &self.expression else { return Ok(true) };
        expression.evaluate(&|comparison| evaluate::evaluate_comparison(item, comparison))
    }

    /// The items that stay.
    ///
    /// # Errors
    /// As [`Filter::matches`].
    pub(crate) fn retain_matching<T: Serialize>(
        &self,
        items: impl Iterator<Item = T>,
    ) -> Result<Vec<T>, SchemaMismatchError> {
        let decide = |item: T| match self.matches(&item) {
            Ok(true) => Some(Ok(item)),
            Ok(false) => None,
            Err(error) => Some(Err(error)),
        };
        items.filter_map(decide).collect()
    }
}

/// The filter as it was understood, with every group in parentheses and every value in quotes; it reads as the same
/// filter again.
impl fmt::Display for Filter {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.expression {
            Some(expression) => expression.fmt(out),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests;
