//! Draft × Shape → Comparison: selectors, operators and values checked and turned into what is compared.

use std::fmt;

use lictor_base::model::limits::{
    FILTER_PATTERN_BYTES_MAX, FILTER_PATTERN_DEPTH_MAX, FILTER_PATTERNS_MAX,
};
use regex::{Regex, RegexBuilder};

use crate::request::call::parse_bool;
use crate::request::filter::error::FilterError;
use crate::request::filter::expression::{
    FieldSelector, FilterExpr, OperatorKind, ParsedComparison,
};
use crate::request::filter::literal::parse_number;
use crate::request::filter::shape::{FieldKind, FilterField, FilterSchema};

/// A comparison that fits the shape of the items.
#[derive(Clone, Debug)]
pub(in crate::request::filter) struct CompiledComparison {
    /// As it was written.
    parsed: ParsedComparison,
    /// The way to what is compared.
    pub steps: Vec<SelectorStep>,
    /// What it is compared with.
    pub predicate: FilterPredicate,
    /// Whether the contrary is asked for.
    pub is_negated: bool,
}

/// One name of a selector.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::request::filter) struct SelectorStep {
    /// The name of a field, or a key.
    pub name: String,
    /// What the comparison comes to where there is nothing of this name: of a field, as if it was empty; of a key,
    /// as for something that is unlike everything.
    pub result_if_absent: bool,
}

/// What something is compared with.
#[derive(Clone, Debug)]
pub(in crate::request::filter) enum FilterPredicate {
    /// Equal to a text.
    EqualsString(String),
    /// Equal to a number.
    EqualsNumber(i64),
    /// Equal to a truth.
    EqualsBool(bool),
    /// Has it as an element, a key or a part.
    Contains(String),
    Empty,
    /// Has a part that a regular expression describes.
    Matches(Regex),
}

impl fmt::Display for CompiledComparison {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.parsed.fmt(out)
    }
}

/// Checks an expression against the shape of items.
///
/// # Errors
/// [`FilterError`], the first in the order of the text.
pub(in crate::request::filter) fn compile(
    parsed: FilterExpr<ParsedComparison>,
    schema: FilterSchema,
) -> Result<FilterExpr<CompiledComparison>, FilterError> {
    let mut patterns = 0;
    parsed.try_map(&mut |parsed| {
        patterns += usize::from(parsed.operator.kind == OperatorKind::Matches);
        if FILTER_PATTERNS_MAX < patterns {
            return Err(FilterError::TooManyPatterns);
        }
        compile_comparison(parsed, schema)
    })
}

fn compile_comparison(
    parsed: ParsedComparison,
    schema: FilterSchema,
) -> Result<CompiledComparison, FilterError> {
    let segments = resolve_selector(&parsed.selector, schema)?;
    let kind = segments.last().map_or(FieldKind::Object(schema.fields()), |segment| segment.kind);
    let predicate = compile_predicate(&parsed, kind)?;
    let is_negated = parsed.operator.is_negated;
    // A map has no such key: that is unlike everything, and empty.
    let result_if_no_key = matches!(predicate, FilterPredicate::Empty) != is_negated;
    let mut result_if_absent = predicate.matches_zero_value(kind) != is_negated;
    let mut steps = Vec::with_capacity(segments.len());
    for (index, segment) in segments.iter().enumerate().rev() {
        let is_last = index + 1 == segments.len();
        result_if_absent = match (segment.is_key, is_last, segment.kind) {
            (true, ..)
            | (false, false, FieldKind::StrMap | FieldKind::StrListMap | FieldKind::ObjectMap(_)) => {
                result_if_no_key
            }
            (false, false, FieldKind::ObjectList(_)) => false,
            // It is empty, or an object of which everything is.
            (false, ..) => result_if_absent,
        };
        steps.push(SelectorStep { name: segment.name.clone(), result_if_absent });
    }
    steps.reverse();
    Ok(CompiledComparison { parsed, steps, predicate, is_negated })
}

/// What a name of a selector led to.
struct ResolvedSegment {
    name: String,
    /// Whether it is a key of a map.
    is_key: bool,
    /// The type of what is there.
    kind: FieldKind,
}

fn resolve_selector(
    selector: &FieldSelector,
    schema: FilterSchema,
) -> Result<Vec<ResolvedSegment>, FilterError> {
    let mut current = FieldKind::Object(schema.fields());
    let mut segments = Vec::with_capacity(selector.0.len());
    for (index, name) in selector.0.iter().enumerate() {
        let (next, is_key) = match current {
            FieldKind::Object(fields) | FieldKind::ObjectList(fields) => {
                (FilterField::find(fields, name).map(|field| field.kind), false)
            }
            FieldKind::ObjectMap(fields) => (Some(FieldKind::Object(fields)), true),
            FieldKind::StrMap => (Some(FieldKind::Str), true),
            FieldKind::StrListMap => (Some(FieldKind::StrList), true),
            FieldKind::Str | FieldKind::Number | FieldKind::Bool | FieldKind::StrList => {
                (None, false)
            }
        };
        let Some(kind) = next else {
            let path = selector.0.iter().take(index + 1).cloned().collect();
            return Err(FilterError::InvalidSelector(FieldSelector(path).to_string()));
        };
        segments.push(ResolvedSegment { name: name.clone(), is_key, kind });
        current = kind;
    }
    Ok(segments)
}

fn compile_predicate(
    parsed: &ParsedComparison,
    kind: FieldKind,
) -> Result<FilterPredicate, FilterError> {
    let value = &parsed.value;
    let selector = || parsed.selector.to_string();
    let invalid_value =
        |reason| FilterError::InvalidValue { value: value.clone(), selector: selector(), reason };
    match (parsed.operator.kind, kind) {
        (OperatorKind::Equal, FieldKind::Str) => Ok(FilterPredicate::EqualsString(value.clone())),
        (OperatorKind::Equal, FieldKind::Number) => {
            parse_number(value).map(FilterPredicate::EqualsNumber).map_err(invalid_value)
        }
        (OperatorKind::Equal, FieldKind::Bool) => {
            let reason = || format!("strconv.ParseBool: parsing {value:?}: invalid syntax");
            parse_bool(value)
                .map(FilterPredicate::EqualsBool)
                .ok_or_else(|| invalid_value(reason()))
        }
        (
            OperatorKind::In,
            FieldKind::Str
            | FieldKind::StrList
            | FieldKind::StrMap
            | FieldKind::StrListMap
            | FieldKind::ObjectMap(_),
        ) => Ok(FilterPredicate::Contains(value.clone())),
        (
            OperatorKind::Empty,
            FieldKind::StrList
            | FieldKind::StrMap
            | FieldKind::StrListMap
            | FieldKind::ObjectMap(_)
            | FieldKind::ObjectList(_),
        ) => Ok(FilterPredicate::Empty),
        (OperatorKind::Matches, FieldKind::Str) => {
            compile_regex(value).map(FilterPredicate::Matches)
        }
        (
            OperatorKind::Equal | OperatorKind::In | OperatorKind::Empty | OperatorKind::Matches,
            _,
        ) => Err(FilterError::InvalidOperator {
            operator: parsed.operator.to_string(),
            selector: selector(),
        }),
    }
}

fn compile_regex(text: &str) -> Result<Regex, FilterError> {
    let built = RegexBuilder::new(text)
        .size_limit(FILTER_PATTERN_BYTES_MAX)
        .dfa_size_limit(FILTER_PATTERN_BYTES_MAX)
        .nest_limit(FILTER_PATTERN_DEPTH_MAX)
        .build();
    built.map_err(|error| {
        let message = error.to_string();
        // The reason stands in the last line, below a drawing of the place.
        let last = message.lines().last().unwrap_or_default();
        let reason = last.strip_prefix("error: ").unwrap_or(last).to_owned();
        FilterError::InvalidPattern { pattern: text.to_owned(), reason }
    })
}

impl FilterPredicate {
    /// What it comes to for something empty of a type: no text, zero, a list without elements.
    fn matches_zero_value(&self, kind: FieldKind) -> bool {
        match self {
            Self::EqualsString(text) => text.is_empty(),
            // Every text has the empty one as a part, but no list as an element.
            Self::Contains(text) => text.is_empty() && kind == FieldKind::Str,
            Self::EqualsNumber(number) => *number == 0,
            Self::EqualsBool(flag) => !flag,
            Self::Empty => true,
            Self::Matches(regex) => regex.is_match(""),
        }
    }
}
