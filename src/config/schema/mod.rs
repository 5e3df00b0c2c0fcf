//! Validates a document against a schema and converts it to canonical form, collecting all errors.
//!
//! In canonical form, every key is known and uses the schema's spelling, and every value has the
//! right type. A list of objects is a list even if it was written as a single block. Nulls and
//! discarded keys are removed.

pub(crate) mod ignore_reason;
pub(crate) mod keys;
pub(crate) mod stanza_keys;

use lictor_base::model::limits::{
    ERRORS_COLLECTED_MAX, HCL_BLOCKS_MAX, KEY_COMPARED_CHARS_MAX, MAP_ENTRIES_MAX,
};
use lictor_base::model::time::{DurationError, parse_duration};
use lictor_base::util::synonyms::find_synonym;

use crate::error::SourceLocation;
use crate::schema::ignore_reason::{IgnoreReason, IgnoredKeys};
use crate::sources::ConfigFormat;
use crate::syntax::duplicates::{DuplicateKey, merge_duplicate_fields};
use crate::syntax::value::{ConfigField, ConfigValue, ValueKind};

/// The expected type of a key's value.
#[derive(Clone, Copy, Debug)]
pub(crate) enum SchemaType {
    Bool,
    Integer,
    Number,
    Text,
    /// A duration in Go's syntax, such as `1m30s`.
    Duration,
    Texts,
    Map,
    MapOfIntegers,
    /// A map whose values are lists of strings.
    MapOfTexts,
    Object(&'static Schema),
    Objects(&'static Schema),
    MapOfObjects(&'static Schema),
    Any,
}

/// Whether lictor implements a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeySupport {
    Supported,
    /// The key is type-checked but has no effect.
    NoEffect(IgnoreReason),
    /// The key has no effect, and its value is discarded without a type check.
    Discarded(IgnoreReason),
}

impl KeySupport {
    /// Returns the reason to report if the key is set, or `None` if the key causes no warning.
    pub(crate) fn warning_reason(self) -> Option<IgnoreReason> {
        match self {
            Self::Supported => None,
            Self::NoEffect(reason) => Some(reason),
            Self::Discarded(reason) => reason.has_impact().then_some(reason),
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct SchemaKey {
    pub(crate) name: &'static str,
    pub(crate) value_type: SchemaType,
    pub(crate) support: KeySupport,
}

/// The keys allowed in an object.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Schema {
    pub(crate) matching: KeyMatching,
    pub(crate) keys: &'static [SchemaKey],
}

/// How input keys are compared with schema keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyMatching {
    /// Ignores case: `Node_Name` matches `node_name`.
    IgnoreCase,
    /// Ignores case and underscores: `EnableTagOverride` matches `enable_tag_override`.
    Loose,
}

/// The origin of a document, which determines the parsing rules and error messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InputOrigin {
    /// A configuration file or command-line flag.
    Operator,
    /// An HTTP request body. Durations may be numbers of nanoseconds, and integers cannot be
    /// written as floats.
    ApiClient,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct SchemaError {
    pub(crate) location: SourceLocation,
    /// The path to the offending key in its original spelling, such as `["ports", "dns"]`.
    pub(crate) path: Vec<String>,
    pub(crate) kind: SchemaErrorKind,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum SchemaErrorKind {
    UnknownKey {
        /// The most similar known key, to suggest as a correction.
        nearest: Option<&'static str>,
        /// Whether the value is an object, as it is for a labeled block.
        is_object: bool,
    },
    WrongType {
        /// A human-readable description of the expected type.
        expected: &'static str,
        /// The expected type's name in Go.
        expected_go: &'static str,
        found: ConfigValue,
    },
    /// The key occurs twice, for example in two spellings. Holds the location of the first
    /// occurrence.
    DuplicateKey(SourceLocation),
    /// A map exceeds the entry limit. Holds its number of entries.
    TooManyEntries(usize),
    InvalidDuration {
        text: String,
        error: DurationError,
    },
}

/// Validates one document and accumulates the errors and warnings.
#[derive(Debug)]
pub(crate) struct SchemaValidator {
    pub(crate) origin: InputOrigin,
    pub(crate) errors: Vec<SchemaError>,
    /// The keys that are set but have no effect, and that cause a warning.
    pub(crate) no_effect_keys: IgnoredKeys,
    /// Whether the value being validated is nested in a key without effect.
    is_in_ignored_block: bool,
    /// Keys that occur in more than one block of the same object.
    pub(crate) duplicates: Vec<DuplicateKey>,
    /// The path from the root to the value being validated.
    path: Vec<String>,
}

/// Validates a document. Returns its canonical form and the validator, which holds any errors.
pub(crate) fn validate_document(
    origin: InputOrigin,
    document: ConfigValue,
    schema: &Schema,
) -> (ConfigValue, SchemaValidator) {
    let mut validator = SchemaValidator {
        origin,
        errors: Vec::new(),
        no_effect_keys: IgnoredKeys::new(),
        is_in_ignored_block: false,
        duplicates: Vec::new(),
        path: Vec::new(),
    };
    let location = document.location.clone();
    let empty = ConfigValue { kind: ValueKind::Object(Vec::new()), location };
    let value = validator.validate_object(document, schema).unwrap_or(empty);
    (value, validator)
}

impl SchemaValidator {
    fn report(&mut self, location: &SourceLocation, kind: SchemaErrorKind) {
        if ERRORS_COLLECTED_MAX <= self.errors.len() {
            return;
        }
        self.errors.push(SchemaError { location: location.clone(), path: self.path.clone(), kind });
    }

    fn report_wrong_type(
        &mut self,
        found: ConfigValue,
        expected: &'static str,
        go_type: &'static str,
    ) -> Option<ConfigValue> {
        let location = found.location.clone();
        self.report(
            &location,
            SchemaErrorKind::WrongType { expected, expected_go: go_type, found },
        );
        None
    }

    /// Validates one value. Reports an error and returns `None` if it is unusable.
    fn validate_value(
        &mut self,
        value: ConfigValue,
        value_type: SchemaType,
    ) -> Option<ConfigValue> {
        match (value_type, &value.kind) {
            (SchemaType::Any, _)
            | (SchemaType::Bool, ValueKind::Bool(_))
            | (SchemaType::Number, ValueKind::Number(_))
            | (SchemaType::Text, ValueKind::Text(_)) => Some(value),
            // A null key is dropped earlier, so this null is an element of a list or map. Go
            // decodes it as the zero value, here an empty string.
            (SchemaType::Text, ValueKind::Null) => {
                Some(ConfigValue { kind: ValueKind::Text(String::new()), location: value.location })
            }
            (SchemaType::Texts, ValueKind::Null) if self.origin == InputOrigin::ApiClient => {
                Some(ConfigValue { kind: ValueKind::List(Vec::new()), location: value.location })
            }
            (SchemaType::Integer, ValueKind::Number(raw)) => {
                match parse_integer(raw, self.origin) {
                    Some(number) => Some(ConfigValue {
                        kind: ValueKind::Number(number.to_string()),
                        location: value.location,
                    }),
                    None => self.report_wrong_type(value, "a whole number", "int"),
                }
            }
            (SchemaType::Duration, ValueKind::Text(text)) => {
                self.validate_duration(text.clone(), &value.location)
            }
            (SchemaType::Duration, ValueKind::Number(raw))
                if self.origin == InputOrigin::ApiClient =>
            {
                let nanos = raw.parse::<f64>().unwrap_or(0.0).max(0.0);
                Some(ConfigValue {
                    kind: ValueKind::Text(format!("{nanos:.0}ns")),
                    location: value.location,
                })
            }
            (SchemaType::Bool, _) => self.report_wrong_type(value, "`true` or `false`", "bool"),
            (SchemaType::Integer, _) => self.report_wrong_type(value, "a whole number", "int"),
            (SchemaType::Number, _) => self.report_wrong_type(value, "a number", "float64"),
            (SchemaType::Text, _) => self.report_wrong_type(value, "a string", "string"),
            (SchemaType::Duration, _) => {
                self.report_wrong_type(value, "a duration such as `10s`", "time.Duration")
            }
            (SchemaType::Texts, _) => self.validate_string_list(value),
            (SchemaType::Map, _) => self.validate_map(value, SchemaType::Text, "map[string]string"),
            (SchemaType::MapOfIntegers, _) => {
                self.validate_map(value, SchemaType::Integer, "map[string]int")
            }
            (SchemaType::MapOfTexts, _) => {
                self.validate_map(value, SchemaType::Texts, "map[string][]string")
            }
            (SchemaType::MapOfObjects(schema), _) => self.validate_map(
                value,
                SchemaType::Object(schema),
                "map[string]structs.ServiceAddress",
            ),
            (SchemaType::Object(schema), _) => self.validate_object(value, schema),
            (SchemaType::Objects(schema), _) => self.validate_object_list(value, schema),
        }
    }

    fn validate_duration(
        &mut self,
        text: String,
        location: &SourceLocation,
    ) -> Option<ConfigValue> {
        match (parse_duration(&text), self.origin) {
            (Ok(_), _) => {
                Some(ConfigValue { kind: ValueKind::Text(text), location: location.clone() })
            }
            // Consul accepts a negative duration, and in an API request also an empty one. Convert
            // both to `0s`; a setting that must be positive rejects it later.
            (Err(DurationError::Negative), _)
            | (Err(DurationError::Empty), InputOrigin::ApiClient) => Some(ConfigValue {
                kind: ValueKind::Text("0s".to_owned()),
                location: location.clone(),
            }),
            (Err(error), _) => {
                self.report(location, SchemaErrorKind::InvalidDuration { text, error });
                None
            }
        }
    }

    fn validate_string_list(&mut self, value: ConfigValue) -> Option<ConfigValue> {
        let ValueKind::List(items) = value.kind else {
            return self.report_wrong_type(value, "a list of strings", "[]string");
        };
        let items = items
            .into_iter()
            .filter_map(|item| self.validate_value(item, SchemaType::Text))
            .collect();
        Some(ConfigValue { kind: ValueKind::List(items), location: value.location })
    }

    fn validate_map(
        &mut self,
        value: ConfigValue,
        value_type: SchemaType,
        go_type: &'static str,
    ) -> Option<ConfigValue> {
        let location = value.location.clone();
        let value = self.merge_blocks_into_object(value);
        let ValueKind::Object(entries) = value.kind else {
            return self.report_wrong_type(value, "an object", go_type);
        };
        if MAP_ENTRIES_MAX < entries.len() {
            self.report(&location, SchemaErrorKind::TooManyEntries(entries.len()));
            return None;
        }
        let mut validated = Vec::with_capacity(entries.len());
        let is_set = |entry: &ConfigField| entry.value.kind != ValueKind::Null;
        let origin = self.origin;
        for entry in entries.into_iter().filter(|e| origin == InputOrigin::ApiClient || is_set(e)) {
            self.path.push(entry.key.clone());
            let checked = self.validate_value(entry.value, value_type);
            self.path.pop();
            validated.extend(checked.map(|value| ConfigField {
                key: entry.key,
                location: entry.location,
                value,
            }));
        }
        Some(ConfigValue { kind: ValueKind::Object(validated), location })
    }

    fn validate_object_list(&mut self, value: ConfigValue, schema: &Schema) -> Option<ConfigValue> {
        let location = value.location.clone();
        let items = match value.kind {
            ValueKind::List(items) | ValueKind::Blocks(items) => items,
            ValueKind::Object(_) if self.origin == InputOrigin::Operator => vec![value],
            ValueKind::Object(_)
            | ValueKind::Null
            | ValueKind::Bool(_)
            | ValueKind::Number(_)
            | ValueKind::Text(_) => {
                return self.report_wrong_type(
                    value,
                    "an object, or a list of objects",
                    "structs.CheckTypes",
                );
            }
        };
        let items =
            items.into_iter().filter_map(|item| self.validate_list_item(item, schema)).collect();
        Some(ConfigValue { kind: ValueKind::List(items), location })
    }

    /// Validates one object in a list. Drops the whole object if any of its values is invalid, so
    /// that the invalid key is not also reported as missing.
    fn validate_list_item(&mut self, value: ConfigValue, schema: &Schema) -> Option<ConfigValue> {
        let before = self.errors.len();
        let value = self.validate_object(value, schema)?;
        let has_loss = self.errors.iter().skip(before).any(|error| match error.kind {
            SchemaErrorKind::UnknownKey { is_object, .. } => is_object,
            SchemaErrorKind::WrongType { .. }
            | SchemaErrorKind::TooManyEntries(_)
            | SchemaErrorKind::InvalidDuration { .. } => true,
            SchemaErrorKind::DuplicateKey(_) => false,
        });
        (!has_loss).then_some(value)
    }

    /// Converts repeated HCL blocks, or a list of one object, to a single object.
    fn merge_blocks_into_object(&mut self, value: ConfigValue) -> ConfigValue {
        let location = value.location;
        let kind = match value.kind {
            ValueKind::Blocks(blocks) if blocks.len() <= HCL_BLOCKS_MAX => {
                let entries = blocks.into_iter().flat_map(|block| {
                    if let ValueKind::Object(entries) = block.kind { entries } else { Vec::new() }
                });
                ValueKind::Object(merge_duplicate_fields(
                    entries.collect(),
                    ConfigFormat::Hcl,
                    &mut self.duplicates,
                ))
            }
            // Accept `[{…}]` where an object is expected. Consul does so because its HCL decoder
            // turns every block into a list.
            ValueKind::List(mut items) if items.len() == 1 => match items.pop() {
                Some(item) if matches!(item.kind, ValueKind::Object(_)) => return item,
                other => ValueKind::List(other.into_iter().collect()),
            },
            kind => kind,
        };
        ConfigValue { kind, location }
    }

    fn validate_object(&mut self, value: ConfigValue, schema: &Schema) -> Option<ConfigValue> {
        let location = value.location.clone();
        let value = if self.origin == InputOrigin::Operator {
            self.merge_blocks_into_object(value)
        } else {
            value
        };
        let entries = match value.kind {
            ValueKind::Object(entries) => entries,
            ValueKind::Null => Vec::new(),
            ValueKind::Bool(_)
            | ValueKind::Number(_)
            | ValueKind::Text(_)
            | ValueKind::List(_)
            | ValueKind::Blocks(_) => {
                return self.report_wrong_type(value, "an object", "struct");
            }
        };
        let mut validated: Vec<ConfigField> =
            Vec::with_capacity(entries.len().min(schema.keys.len()));
        for entry in entries {
            self.path.push(entry.key.clone());
            self.validate_field(entry, schema, &mut validated);
            self.path.pop();
        }
        Some(ConfigValue { kind: ValueKind::Object(validated), location })
    }

    fn validate_field(
        &mut self,
        entry: ConfigField,
        schema: &Schema,
        validated: &mut Vec<ConfigField>,
    ) {
        let Some(key) = schema.find_key(&entry.key) else {
            let is_object = matches!(entry.value.kind, ValueKind::Object(_) | ValueKind::Blocks(_));
            let is_reported = self.errors.len() < ERRORS_COLLECTED_MAX;
            let nearest = is_reported.then(|| schema.suggest_key(&entry.key)).flatten();
            return self
                .report(&entry.location, SchemaErrorKind::UnknownKey { nearest, is_object });
        };
        let is_nested = self.is_in_ignored_block;
        if let Some(reason) = key.support.warning_reason()
            && !is_nested
            && !entry.value.is_off()
        {
            self.no_effect_keys.insert(self.path.join("."), reason);
        }
        if matches!(key.support, KeySupport::Discarded(_)) || entry.value.kind == ValueKind::Null {
            return;
        }
        self.is_in_ignored_block = is_nested || key.support != KeySupport::Supported;
        let value = self.validate_value(entry.value, key.value_type);
        self.is_in_ignored_block = is_nested;
        let Some(value) = value else { return };
        let entry = ConfigField { key: key.name.to_owned(), location: entry.location, value };
        match validated.iter_mut().find(|existing| existing.key == entry.key) {
            Some(existing) if self.origin == InputOrigin::ApiClient => *existing = entry,
            // Reject two spellings of a key, such as `Port` and `port`, instead of silently
            // dropping one.
            Some(existing) => {
                let before = existing.location.clone();
                self.report(&entry.location, SchemaErrorKind::DuplicateKey(before));
            }
            None => validated.push(entry),
        }
    }
}

impl Schema {
    /// Looks up a key according to the schema's matching rule.
    pub(crate) fn find_key(&self, input: &str) -> Option<&'static SchemaKey> {
        match self.matching {
            KeyMatching::IgnoreCase => {
                self.keys.iter().find(|key| key.name.eq_ignore_ascii_case(input))
            }
            KeyMatching::Loose => {
                self.keys.iter().find(|key| equals_ignoring_case_and_underscores(key.name, input))
            }
        }
    }

    /// Returns the known key most similar to `input`, if one is close enough.
    fn suggest_key(&self, input: &str) -> Option<&'static str> {
        // Truncate the input, because computing the edit distance takes time proportional to the
        // product of both lengths.
        let input: String = input.chars().take(KEY_COMPARED_CHARS_MAX).collect();
        let folded = input.to_lowercase();
        let distance = |key: &SchemaKey| strsim::damerau_levenshtein(key.name, &folded);
        let candidates =
            self.keys.iter().filter(|key| !matches!(key.support, KeySupport::Discarded(_)));
        let nearest = candidates.min_by_key(|key| distance(key))?;
        // Two edits turn a short word into an unrelated one.
        let distance_max = if folded.len() < 6 { 1 } else { 1 + folded.len() / 4 };
        find_synonym(&folded, |term| self.find_key(term).is_some())
            .or((distance(nearest) <= distance_max).then_some(nearest.name))
    }
}

fn equals_ignoring_case_and_underscores(name: &str, input: &str) -> bool {
    let fold = |c: char| (c != '_').then(|| c.to_ascii_lowercase());
    name.chars().filter_map(fold).eq(input.chars().filter_map(fold))
}

/// Parses an integer. Files and flags may also use float notation, such as `1e2`.
fn parse_integer(raw: &str, origin: InputOrigin) -> Option<i64> {
    let integer = raw.parse::<i64>().ok();
    let exact =
        || raw.parse::<f64>().ok().filter(|n| n.fract() == 0.0 && n.abs() < EXACT_INTEGER_MAX);
    match origin {
        InputOrigin::ApiClient => integer,
        #[expect(clippy::cast_possible_truncation, reason = "an integer below 2^53")]
        InputOrigin::Operator => integer.or_else(|| exact().map(|number| number as i64)),
    }
}

/// 2^53, the limit up to which `f64` represents every integer exactly.
const EXACT_INTEGER_MAX: f64 = 9_007_199_254_740_992.0;
