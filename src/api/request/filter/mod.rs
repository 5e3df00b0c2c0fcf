//! Implements `?filter=` expressions in Consul's filter language (go-bexpr), without I/O.
//!
//! ```text
//! Service.Port == 80 and (Checks.Status != passing or "v1" in Service.Tags) and Node.Meta["odd-key"] matches `^r`
//! ```
//! Invariants
//! - A [`FilterSchema`] declares the fields of an endpoint's items. Unknown selectors, and
//!   operators or values that do not fit a field's type, are rejected before any item is evaluated.
//! - Items are not copied. [`evaluate`] walks their serialization, so a filter sees exactly what
//!   the client would.
//! - A list of objects matches if any of its objects does, even for `!=` and `not in`. A missing
//!   map key is unequal to every value, contains nothing, and is empty.
//!
//! Limits: [`FILTER_BYTES_MAX`], [`FILTER_DEPTH_MAX`], [`FILTER_COMPARISONS_MAX`],
//! [`FILTER_PATTERNS_MAX`]. Parsing and matching (the `regex` crate) take linear time.
//!
//! JSON Pointer selectors, which newer versions of the language have, are deliberately not
//! implemented.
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

/// A compiled `?filter` expression.
#[derive(Clone, Debug)]
pub struct Filter {
    /// `None` matches every item.
    expression: Option<FilterExpr<CompiledComparison>>,
}

impl Filter {
    /// The filter that matches every item.
    pub(crate) const NONE: Self = Self { expression: None };

    /// Parses a filter and checks it against `schema`.
    ///
    /// # Errors
    /// Returns an error if the expression is invalid, with the position for syntax errors.
    pub fn parse(text: &str, schema: FilterSchema) -> Result<Self, FilterError> {
        let parsed = parser::parse(text)?;
        Ok(Self { expression: Some(compile(parsed, schema)?) })
    }

    /// Returns whether the filter can exclude any item.
    pub(crate) fn can_exclude_items(&self) -> bool {
        self.expression.is_some()
    }

    /// Returns whether the result depends only on these top-level fields of an item.
    pub(crate) fn reads_only(&self, fields: &[&str]) -> bool {
        let is_listed = |comparison: &CompiledComparison| {
            comparison.steps.first().is_some_and(|step| fields.contains(&step.name.as_str()))
        };
        self.expression.as_ref().is_none_or(|it| it.all_comparisons(&is_listed))
    }

    /// Returns whether the item passes the filter.
    ///
    /// # Errors
    /// Returns an error if the item does not match the schema that the filter was compiled for.
    pub fn matches<T: Serialize>(&self, item: &T) -> Result<bool, SchemaMismatchError> {
        let Some(expression) = &self.expression else { return Ok(true) };
        expression.evaluate(&|comparison| evaluate::evaluate_comparison(item, comparison))
    }

    /// Collects the items that pass the filter.
    ///
    /// # Errors
    /// See [`Filter::matches`].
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

/// Formats the filter with every group parenthesized and every value quoted. The output parses to
/// the same filter.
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
