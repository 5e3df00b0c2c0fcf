//! Text with `${…}` in it → text: the language of templates.
//!
//! ```text
//! text     = { any letter | "$$" for "$" | "${" sum "}" }
//! sum      = product { ("+" | "-") product }
//! product  = factor { ("*" | "/" | "%") factor }
//! factor   = "-" factor | digits | '"' text '"' | "(" sum ")" | variable | "match" "(" sum ")"
//! variable = "name.full" | "name.prefix" | "name.suffix" | "agent.segment"
//! ```
//! As in Consul, whose language knows fractions too. What counts and what is text find together: a text that spells
//! a number counts, and numbers are told in digits.

use std::fmt;

use lictor_base::model::limits::QUERY_TEXT_BYTES_MAX;
use regex::Captures;

use crate::catalog::prepared::parser::InterpolationParser;

/// A text that was understood.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::catalog::prepared) struct InterpolatedString {
    /// What it is made of.
    pub(in crate::catalog::prepared) segments: Vec<InterpolationSegment>,
}

/// A part of a text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::catalog::prepared) enum InterpolationSegment {
    /// It stands for itself.
    Literal(String),
    /// It is worked out.
    Interpolated(InterpolationExpr),
}

/// What stands between `${` and `}`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::catalog::prepared) enum InterpolationExpr {
    Number(i64),
    /// A text between quotes.
    Quoted(InterpolatedString),
    /// What is known of the name that was asked.
    Variable(InterpolationVariable),
    /// A group of the regular expression.
    Match(Box<Self>),
    /// A number below zero.
    Negative(Box<Self>),
    Binary(Box<Self>, ArithmeticOp, Box<Self>),
}

/// What is known of the name that was asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::catalog::prepared) enum InterpolationVariable {
    Full,
    /// The template's own name.
    Prefix,
    /// What stands behind that.
    Suffix,
    /// The network segment of whoever asks; there are none.
    Segment,
}

/// What is done with two numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::catalog::prepared) enum ArithmeticOp {
    /// `+`
    Add,
    /// `-`
    Subtract,
    /// `*`
    Multiply,
    /// `/`
    Divide,
    /// `%`
    Remainder,
}

/// What texts are rendered with.
pub(in crate::catalog::prepared) struct InterpolationScope<'s> {
    /// The name that was asked.
    pub(in crate::catalog::prepared) full_name: &'s str,
    /// The template's own name.
    pub(in crate::catalog::prepared) prefix: &'s str,
    /// What the regular expression found in the name.
    pub(in crate::catalog::prepared) captures: Option<Captures<'s>>,
}

/// What is wrong with a text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::catalog::prepared) enum InterpolationError {
    /// It cannot be read.
    Syntax,
    /// A variable that there is not.
    UnknownVariable(TemplatePosition, String),
    /// A function that there is not.
    UnknownFunction(TemplatePosition, String),
    /// `match` with another number of arguments than one.
    ArgumentCount(TemplatePosition, usize),
    /// A text that spells no number, where one is needed.
    NotANumber(String),
    /// A number divided by zero.
    DivisionByZero,
    /// A number beyond 64 bits.
    Overflow,
    /// It becomes longer than [`QUERY_TEXT_BYTES_MAX`].
    TooLong,
}

/// Where something stands in a text, from 1.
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

/// A number or a text.
enum InterpolationValue {
    Number(i64),
    Text(String),
}

impl InterpolatedString {
    pub(in crate::catalog::prepared) fn parse(text: &str) -> Result<Self, InterpolationError> {
        InterpolationParser::new(text).parse()
    }

    /// Works a text out.
    pub(in crate::catalog::prepared) fn render(
        &self,
        scope: &InterpolationScope<'_>,
    ) -> Result<String, InterpolationError> {
        let mut out = String::new();
        for segment in &self.segments {
            match segment {
                InterpolationSegment::Literal(text) => out.push_str(text),
                InterpolationSegment::Interpolated(expression) => {
                    out.push_str(&expression.evaluate(scope)?.into_string())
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
            Self::Variable(variable) => InterpolationValue::Text(scope.value(*variable).to_owned()),
            Self::Match(group) => {
                // A group that there is not is empty, so that names that do not fit find nothing.
                let group = usize::try_from(group.evaluate(scope)?.into_number()?).ok();
                let found = group.and_then(|group| scope.captures.as_ref()?.get(group));
                InterpolationValue::Text(
                    found.map(|found| found.as_str().to_owned()).unwrap_or_default(),
                )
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
    fn value(&self, variable: InterpolationVariable) -> &str {
        match variable {
            InterpolationVariable::Full => self.full_name,
            InterpolationVariable::Prefix => self.prefix,
            InterpolationVariable::Suffix => name_suffix(self.full_name, self.prefix),
            InterpolationVariable::Segment => "",
        }
    }
}

/// What stands behind a prefix; all of a name that spells it in another case of letters, as in Consul.
pub(in crate::catalog::prepared) fn name_suffix<'n>(full: &'n str, prefix: &str) -> &'n str {
    full.strip_prefix(prefix).unwrap_or(full)
}
