//! Expression: comparisons joined by `and`, `or` and `not`, and the words of the language.

use std::fmt;

use crate::request::filter::literal::quote;

/// Comparisons, joined. `C` is a comparison: as it was written, or checked against a shape.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::request::filter) enum FilterExpr<C> {
    /// All of them, two at least.
    And(Vec<Self>),
    /// Any of them, two at least.
    Or(Vec<Self>),
    Not(Box<Self>),
    Comparison(C),
}

impl<C> FilterExpr<C> {
    /// Whether it holds, given what says so of comparisons. Recurses as deep as the text was nested.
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

    /// The same with other comparisons.
    pub(in crate::request::filter) fn try_map<D, E>(
        self,
        map: &mut impl FnMut(C) -> Result<D, E>,
    ) -> Result<FilterExpr<D>, E> {
        let map_all = |operands: Vec<Self>, map: &mut _| {
            operands.into_iter().map(|operand| operand.try_map(map)).collect::<Result<Vec<_>, E>>()
        };
        Ok(match self {
            Self::And(operands) => FilterExpr::And(map_all(operands, map)?),
            Self::Or(operands) => FilterExpr::Or(map_all(operands, map)?),
            Self::Not(operand) => FilterExpr::Not(Box::new(operand.try_map(map)?)),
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

/// A comparison as it was written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::request::filter) struct ParsedComparison {
    /// What of an item is looked at.
    pub selector: FieldSelector,
    pub operator: MatchOperator,
    /// What it is compared with; empty where the operator needs nothing.
    pub value: String,
}

impl fmt::Display for ParsedComparison {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (selector, value) = (self.selector.to_source(), quote(&self.value));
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

/// The way to a part of an item: names of fields and keys, one at least.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::request::filter) struct FieldSelector(pub Vec<String>);

impl FieldSelector {
    /// How it can be written in a filter.
    fn to_source(&self) -> String {
        let step = |(index, name): (usize, &String)| match (index, is_identifier(name)) {
            (0, _) => name.clone(),
            (_, true) => format!(".{name}"),
            (_, false) => format!("[{}]", quote(name)),
        };
        self.0.iter().enumerate().map(step).collect()
    }
}

/// How errors name it, and what it means where a value stands.
impl fmt::Display for FieldSelector {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.0.join("."))
    }
}

/// How a part of an item is looked at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::request::filter) struct MatchOperator {
    pub kind: OperatorKind,
    /// Whether its contrary is asked for.
    pub is_negated: bool,
}

/// The tests of the language.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::request::filter) enum OperatorKind {
    /// `==`
    Equal,
    /// `in`, and `contains` the other way round: an element of a list, a key of a map, a part of a text.
    In,
    /// `is empty`
    Empty,
    /// `matches`, by a regular expression.
    Matches,
}

/// How errors name it: Consul's words.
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

/// Whether a name can be written as it is.
fn is_identifier(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphabetic())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}
