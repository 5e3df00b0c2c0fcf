//! Defines the syntax tree of a filter: comparisons combined with `and`, `or` and `not`.

use std::fmt;

use crate::request::filter::literal::quote;

/// A boolean expression. `C` is the comparison type, either parsed or compiled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::request::filter) enum FilterExpr<C> {
    /// A conjunction of at least two expressions.
    And(Vec<Self>),
    /// A disjunction of at least two expressions.
    Or(Vec<Self>),
    Not(Box<Self>),
    Comparison(C),
}

impl<C> FilterExpr<C> {
    /// Evaluates the expression, calling `evaluate_comparison` for each comparison. The recursion
    /// is bounded, because the parser limits how deeply a filter may nest.
    pub(in crate::request::filter) fn evaluate<E>(
        &self,
        evaluate_comparison: &impl Fn(&C) -> Result<bool, E>,
    ) -> Result<bool, E> {
        match self {
            Self::And(operands) => {
                for operand in operands {
                    if !operand.evaluate(evaluate_comparison)? {
                        return Ok(false);
                    }
                }
                Ok(true)
            }
            Self::Or(operands) => {
                for operand in operands {
                    if operand.evaluate(evaluate_comparison)? {
                        return Ok(true);
                    }
                }
                Ok(false)
            }
            Self::Not(operand) => Ok(!operand.evaluate(evaluate_comparison)?),
            Self::Comparison(comparison) => evaluate_comparison(comparison),
        }
    }

    /// Returns whether `predicate` holds for every comparison.
    pub(in crate::request::filter) fn all_comparisons(
        &self,
        predicate: &impl Fn(&C) -> bool,
    ) -> bool {
        match self {
            Self::And(operands) | Self::Or(operands) => {
                operands.iter().all(|operand| operand.all_comparisons(predicate))
            }
            Self::Not(operand) => operand.all_comparisons(predicate),
            Self::Comparison(comparison) => predicate(comparison),
        }
    }

    /// Converts every comparison with `map`, preserving the structure.
    pub(in crate::request::filter) fn try_map_comparisons<D, E>(
        self,
        map: &mut impl FnMut(C) -> Result<D, E>,
    ) -> Result<FilterExpr<D>, E> {
        let map_all = |operands: Vec<Self>, map: &mut _| {
            operands
                .into_iter()
                .map(|operand| operand.try_map_comparisons(map))
                .collect::<Result<Vec<_>, E>>()
        };
        Ok(match self {
            Self::And(operands) => FilterExpr::And(map_all(operands, map)?),
            Self::Or(operands) => FilterExpr::Or(map_all(operands, map)?),
            Self::Not(operand) => FilterExpr::Not(Box::new(operand.try_map_comparisons(map)?)),
            Self::Comparison(comparison) => FilterExpr::Comparison(map(comparison)?),
        })
    }
}

impl<C: fmt::Display> fmt::Display for FilterExpr<C> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (operands, keyword) = match self {
            Self::And(operands) => (operands, "and"),
            Self::Or(operands) => (operands, "or"),
            Self::Not(operand) => return write!(out, "not ({operand})"),
            Self::Comparison(comparison) => return comparison.fmt(out),
        };
        for (index, operand) in operands.iter().enumerate() {
            let separator = if index == 0 { String::new() } else { format!(" {keyword} ") };
            match operand {
                Self::Comparison(comparison) => write!(out, "{separator}{comparison}")?,
                Self::And(_) | Self::Or(_) | Self::Not(_) => write!(out, "{separator}({operand})")?,
            }
        }
        Ok(())
    }
}

/// A comparison before type checking.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::request::filter) struct ParsedComparison {
    pub selector: FieldSelector,
    pub operator: MatchOperator,
    /// The operand to compare with; empty for unary operators.
    pub value: String,
}

impl fmt::Display for ParsedComparison {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let selector = self.selector.to_filter_syntax();
        let value = quote(&self.value);
        match self.operator.kind {
            OperatorKind::Empty if self.operator.is_negated => {
                write!(out, "{selector} is not empty")
            }
            OperatorKind::Empty => write!(out, "{selector} is empty"),
            OperatorKind::Equal if self.operator.is_negated => write!(out, "{selector} != {value}"),
            OperatorKind::Equal => write!(out, "{selector} == {value}"),
            OperatorKind::In if self.operator.is_negated => {
                write!(out, "{value} not in {selector}")
            }
            OperatorKind::In => write!(out, "{value} in {selector}"),
            OperatorKind::Matches if self.operator.is_negated => {
                write!(out, "{selector} not matches {value}")
            }
            OperatorKind::Matches => write!(out, "{selector} matches {value}"),
        }
    }
}

/// A non-empty path of field names and map keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::request::filter) struct FieldSelector(pub Vec<String>);

impl FieldSelector {
    /// Formats the selector in filter syntax.
    fn to_filter_syntax(&self) -> String {
        let step = |(index, name): (usize, &String)| match (index, is_identifier(name)) {
            (0, _) => name.clone(),
            (_, true) => format!(".{name}"),
            (_, false) => format!("[{}]", quote(name)),
        };
        self.0.iter().enumerate().map(step).collect()
    }
}

/// Joins the segments with dots. Used in error messages, and to turn an unquoted operand such as
/// `a.b` in `Name == a.b` back into a string.
impl fmt::Display for FieldSelector {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.0.join("."))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::request::filter) struct MatchOperator {
    pub kind: OperatorKind,
    pub is_negated: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::request::filter) enum OperatorKind {
    Equal,
    /// `in`, or `contains` with swapped operands. Tests for a list element, map key or substring.
    In,
    Empty,
    /// Regular expression match.
    Matches,
}

/// Formats the operator's name as it appears in Consul's error messages.
impl fmt::Display for MatchOperator {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keyword = match (self.kind, self.is_negated) {
            (OperatorKind::Equal, false) => "Equal",
            (OperatorKind::Equal, true) => "Not Equal",
            (OperatorKind::In, false) => "In",
            (OperatorKind::In, true) => "Not In",
            (OperatorKind::Empty, false) => "Is Empty",
            (OperatorKind::Empty, true) => "Is Not Empty",
            (OperatorKind::Matches, false) => "Matches",
            (OperatorKind::Matches, true) => "Not Matches",
        };
        out.write_str(keyword)
    }
}

/// Returns whether `name` can be written without quotes.
fn is_identifier(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphabetic())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}
