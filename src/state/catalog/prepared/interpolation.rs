//! Evaluates the `${…}` interpolations in prepared query templates.
//!
//! ```text
//! text     = { any letter | "$$" for "$" | "${" sum "}" }
//! sum      = product { ("+" | "-") product }
//! product  = factor { ("*" | "/" | "%") factor }
//! factor   = "-" factor | digits | '"' text '"' | "(" sum ")" | variable | "match" "(" sum ")"
//! variable = "name.full" | "name.prefix" | "name.suffix" | "agent.segment"
//! ```
//! This is Consul's template language without floating-point numbers. Types convert implicitly: a
//! numeric string can be used as a number, and numbers are rendered in decimal.

use std::fmt;

use lictor_base::model::limits::QUERY_TEXT_BYTES_MAX;
use regex::Captures;

use crate::catalog::prepared::parser::InterpolationParser;

/// A parsed template string.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::catalog::prepared) struct InterpolatedString {
    pub(in crate::catalog::prepared) segments: Vec<InterpolationSegment>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::catalog::prepared) enum InterpolationSegment {
    /// Text that is copied to the output unchanged.
    Literal(String),
    /// A `${…}` expression.
    Interpolated(InterpolationExpr),
}

/// An expression inside `${…}`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::catalog::prepared) enum InterpolationExpr {
    Number(i64),
    /// A quoted string, which may contain further interpolations.
    Quoted(InterpolatedString),
    Variable(InterpolationVariable),
    /// `match(n)`: a capture group of the template's regular expression.
    Match(Box<Self>),
    /// Unary minus.
    Negative(Box<Self>),
    Binary(Box<Self>, ArithmeticOp, Box<Self>),
}

/// A variable that templates can reference, such as `name.full`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::catalog::prepared) enum InterpolationVariable {
    Full,
    /// `name.prefix`: the name of the prepared query template, which matched the start of the
    /// requested name.
    Prefix,
    /// `name.suffix`: the rest of the requested name after the template's name. For the template
    /// `geo-` and the request `geo-db`, it is `db`.
    Suffix,
    /// `agent.segment`: always empty, since network segments are not supported.
    Segment,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::catalog::prepared) enum ArithmeticOp {
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
}

/// The values available while rendering a template.
pub(in crate::catalog::prepared) struct InterpolationScope<'s> {
    /// The name requested by the client.
    pub(in crate::catalog::prepared) full_name: &'s str,
    /// The name of the template.
    pub(in crate::catalog::prepared) prefix: &'s str,
    /// The regular expression's capture groups for `full_name`, if it matched.
    pub(in crate::catalog::prepared) captures: Option<Captures<'s>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::catalog::prepared) enum InterpolationError {
    Syntax,
    UnknownVariable(TemplatePosition, String),
    UnknownFunction(TemplatePosition, String),
    /// `match` was not called with exactly one argument.
    ArgumentCount(TemplatePosition, usize),
    /// A non-numeric string was used as a number.
    NotANumber(String),
    DivisionByZero,
    /// A result does not fit in an `i64`.
    Overflow,
    /// The rendered string exceeds [`QUERY_TEXT_BYTES_MAX`].
    TooLong,
}

/// A one-based line and column in a template string.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::catalog::prepared) struct TemplatePosition {
    pub(in crate::catalog::prepared) line: usize,
    pub(in crate::catalog::prepared) column: usize,
}

impl fmt::Display for TemplatePosition {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}:{}", self.line, self.column)
    }
}

impl fmt::Display for InterpolationError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Syntax => out.write_str("parse error: syntax error"),
            Self::UnknownVariable(position, name) => {
                write!(out, "{position}: unknown variable accessed: {name}")
            }
            Self::UnknownFunction(position, name) => {
                write!(out, "{position}: unknown function called: {name}")
            }
            Self::ArgumentCount(position, count) => {
                write!(out, "{position}: match: expected 1 arguments, got {count}")
            }
            Self::NotANumber(text) => write!(
                out,
                "__builtin_StringToInt: strconv.ParseInt: parsing {text:?}: invalid syntax"
            ),
            Self::DivisionByZero => out.write_str("divide by zero"),
            Self::Overflow => out.write_str("a number is too large"),
            Self::TooLong => {
                write!(out, "the result is longer than {QUERY_TEXT_BYTES_MAX} bytes")
            }
        }
    }
}

enum InterpolationValue {
    Number(i64),
    Text(String),
}

impl InterpolatedString {
    pub(in crate::catalog::prepared) fn parse(text: &str) -> Result<Self, InterpolationError> {
        InterpolationParser::new(text).parse()
    }

    pub(in crate::catalog::prepared) fn render(
        &self,
        scope: &InterpolationScope<'_>,
    ) -> Result<String, InterpolationError> {
        let mut out = String::new();
        for segment in &self.segments {
            match segment {
                InterpolationSegment::Literal(text) => out.push_str(text),
                InterpolationSegment::Interpolated(expression) => {
                    out.push_str(&expression.evaluate(scope)?.into_string());
                }
            }
            if QUERY_TEXT_BYTES_MAX < out.len() {
                return Err(InterpolationError::TooLong);
            }
        }
        Ok(out)
    }
}

impl InterpolationExpr {
    fn evaluate(
        &self,
        scope: &InterpolationScope<'_>,
    ) -> Result<InterpolationValue, InterpolationError> {
        Ok(match self {
            Self::Number(number) => InterpolationValue::Number(*number),
            Self::Quoted(text) => InterpolationValue::Text(text.render(scope)?),
            Self::Variable(variable) => {
                InterpolationValue::Text(scope.variable_value(*variable).to_owned())
            }
            Self::Match(group) => {
                // `match(n)` yields an empty string if there is no such capture group. A requested
                // name that does not match the regexp therefore finds no instances instead of
                // causing an error.
                let group = usize::try_from(group.evaluate(scope)?.into_number()?).ok();
                let found = group.and_then(|group| scope.captures.as_ref()?.get(group));
                InterpolationValue::Text(found.map_or_default(|found| found.as_str().to_owned()))
            }
            Self::Negative(number) => {
                let number = number.evaluate(scope)?.into_number()?;
                InterpolationValue::Number(
                    number.checked_neg().ok_or(InterpolationError::Overflow)?,
                )
            }
            Self::Binary(left, operator, right) => {
                let left = left.evaluate(scope)?.into_number()?;
                let right = right.evaluate(scope)?.into_number()?;
                InterpolationValue::Number(operator.apply(left, right)?)
            }
        })
    }
}

impl ArithmeticOp {
    fn apply(self, left: i64, right: i64) -> Result<i64, InterpolationError> {
        let is_division = matches!(self, Self::Divide | Self::Remainder);
        if is_division && right == 0 {
            return Err(InterpolationError::DivisionByZero);
        }
        let result = match self {
            Self::Add => left.checked_add(right),
            Self::Subtract => left.checked_sub(right),
            Self::Multiply => left.checked_mul(right),
            Self::Divide => left.checked_div(right),
            Self::Remainder => left.checked_rem(right),
        };
        result.ok_or(InterpolationError::Overflow)
    }
}

impl InterpolationValue {
    fn into_string(self) -> String {
        match self {
            Self::Number(number) => number.to_string(),
            Self::Text(text) => text,
        }
    }

    fn into_number(self) -> Result<i64, InterpolationError> {
        match self {
            Self::Number(number) => Ok(number),
            Self::Text(text) => text.parse().map_err(|_| InterpolationError::NotANumber(text)),
        }
    }
}

impl InterpolationScope<'_> {
    fn variable_value(&self, variable: InterpolationVariable) -> &str {
        match variable {
            InterpolationVariable::Full => self.full_name,
            InterpolationVariable::Prefix => self.prefix,
            InterpolationVariable::Suffix => {
                strip_template_name_prefix(self.full_name, self.prefix)
            }
            InterpolationVariable::Segment => "",
        }
    }
}

/// Computes `name.suffix` by removing the template's name `prefix` from the requested name `full`.
/// As in Consul, this is case-sensitive: if the case differs, `full` is returned unchanged.
pub(in crate::catalog::prepared) fn strip_template_name_prefix<'n>(
    full: &'n str,
    prefix: &str,
) -> &'n str {
    full.strip_prefix(prefix).unwrap_or(full)
}
