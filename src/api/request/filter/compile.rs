//! Type-checks the selectors, operators and values of a parsed filter against a schema.

use std::fmt;
use std::sync::{Arc, LazyLock};

use lictor_base::model::limits::{
    FILTER_PATTERN_BYTES_MAX, FILTER_PATTERN_DEPTH_MAX, FILTER_PATTERNS_MAX,
};
use lictor_base::util::pattern::{Pattern, PatternError};
use quick_cache::sync::Cache;

use crate::request::call::parse_bool;
use crate::request::filter::error::FilterError;
use crate::request::filter::expression::{
    FieldSelector, FilterExpr, OperatorKind, ParsedComparison,
};
use crate::request::filter::literal::parse_number;
use crate::request::filter::shape::{FieldKind, FilterField, FilterSchema};

/// A comparison that has been type-checked against a schema.
#[derive(Clone, Debug)]
pub(in crate::request::filter) struct CompiledComparison {
    /// The source form, retained for `Display`.
    parsed: ParsedComparison,
    /// The field names and map keys that lead from the filtered item to the compared value, e.g.
    /// `Service`, `Meta`, `env`.
    pub steps: Vec<SelectorStep>,
    pub predicate: FilterPredicate,
    pub is_negated: bool,
}

/// One segment of a selector.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::request::filter) struct SelectorStep {
    /// A field name or map key.
    pub name: String,
    /// The result of the whole comparison if an item lacks this field or map key. A missing field
    /// is compared as its zero value (`""`, 0, etc.). A missing map key equals no value.
    pub result_if_absent: bool,
}

/// The test that is applied to the selected value.
#[derive(Clone, Debug)]
pub(in crate::request::filter) enum FilterPredicate {
    EqualsString(String),
    EqualsNumber(i64),
    EqualsBool(bool),
    /// The value contains this list element, map key or substring.
    Contains(String),
    Empty,
    /// The regular expression matches somewhere in the value.
    Matches(Arc<Pattern>),
}

impl fmt::Display for CompiledComparison {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.parsed.fmt(out)
    }
}

/// Type-checks an expression against `schema`.
///
/// # Errors
/// Returns the first error in source order.
pub(in crate::request::filter) fn compile(
    parsed: FilterExpr<ParsedComparison>,
    schema: FilterSchema,
) -> Result<FilterExpr<CompiledComparison>, FilterError> {
    let mut patterns = 0;
    parsed.try_map_comparisons(&mut |parsed| {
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
    // If a map lacks the selected key, `is empty` is true and `==`, `in` and `matches` are false.
    // The negated operators give the opposite.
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
            // A missing field is compared as its zero value, and so are all fields of a missing
            // object.
            (false, ..) => result_if_absent,
        };
        steps.push(SelectorStep { name: segment.name.clone(), result_if_absent });
    }
    steps.reverse();
    Ok(CompiledComparison { parsed, steps, predicate, is_negated })
}

/// One segment of a selector (e.g. `Meta` in `Service.Meta.env`), and the type that the schema
/// gives it.
struct ResolvedSegment {
    name: String,
    /// Whether the segment is a map key rather than a field name.
    is_key: bool,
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
                (FilterField::find_by_name(fields, name).map(|field| field.kind), false)
            }
            FieldKind::ObjectMap(fields) => (Some(FieldKind::Object(fields)), true),
            FieldKind::StrMap => (Some(FieldKind::Str), true),
            FieldKind::StrListMap => (Some(FieldKind::StrList), true),
            FieldKind::Str | FieldKind::Number { .. } | FieldKind::Bool | FieldKind::StrList => {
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
        (OperatorKind::Equal, FieldKind::Number { .. }) => {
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
        (OperatorKind::Matches, FieldKind::Str) => compile_pattern(value)
            .map(FilterPredicate::Matches)
            .map_err(FilterError::InvalidPattern),
        (
            OperatorKind::Equal | OperatorKind::In | OperatorKind::Empty | OperatorKind::Matches,
            _,
        ) => Err(FilterError::InvalidOperator {
            operator: parsed.operator.to_string(),
            selector: selector(),
        }),
    }
}

/// Compiling a Unicode class such as `\w` takes longer than most requests, and clients repeat their
/// filters.
fn compile_pattern(text: &str) -> Result<Arc<Pattern>, PatternError> {
    static CACHE: LazyLock<Cache<String, Arc<Pattern>>> =
        LazyLock::new(|| Cache::new(CACHED_PATTERNS_MAX));
    if let Some(pattern) = CACHE.get(text) {
        return Ok(pattern);
    }
    let pattern =
        Pattern::with_depth_max(text, FILTER_PATTERN_BYTES_MAX, FILTER_PATTERN_DEPTH_MAX)?;
    let pattern = Arc::new(pattern);
    CACHE.insert(text.to_owned(), Arc::clone(&pattern));
    Ok(pattern)
}

impl FilterPredicate {
    /// Evaluates the predicate on the zero value of `kind`, such as an empty string, 0 or an empty
    /// list.
    fn matches_zero_value(&self, kind: FieldKind) -> bool {
        match self {
            Self::EqualsString(text) => text.is_empty(),
            // An empty string contains the empty substring, but an empty list contains no element.
            Self::Contains(text) => text.is_empty() && kind == FieldKind::Str,
            Self::EqualsNumber(number) => {
                matches!(kind, FieldKind::Number { default } if i64::from(default) == *number)
            }
            Self::EqualsBool(flag) => !flag,
            Self::Empty => true,
            Self::Matches(regex) => regex.is_match(""),
        }
    }
}

const CACHED_PATTERNS_MAX: usize = 32;
