//! Value × table of keys → canonical Value: every key known, every type right, all faults collected.
//!
//! A canonical tree holds only keys of the table, in the table's spelling; lists of objects are lists even
//! where one block was written; nothing is null; what the table ignores is gone.

use lictor_base::model::limits::{
    ERRORS_COLLECTED_MAX, HCL_BLOCKS_MAX, KEY_COMPARED_CHARS_MAX, MAP_ENTRIES_MAX,
};
use lictor_base::model::time::{DurationError, parse_duration};

use crate::duplicates::{DuplicateKey, dedup_fields};
use crate::error::SourceLocation;
use crate::sources::ConfigFormat;
use crate::value::{ConfigField, ConfigValue, ValueKind};

/// What a key may hold.
#[derive(Clone, Copy, Debug)]
pub(crate) enum SchemaType {
    /// `true` or `false`.
    Bool,
    Integer,
    Number,
    Text,
    /// A duration in Go's spelling.
    Duration,
    Texts,
    Map,
    MapOfIntegers,
    /// Lists of strings by name.
    MapOfTexts,
    Object(&'static Schema),
    Objects(&'static Schema),
    MapOfObjects(&'static Schema),
    Any,
}

/// What a key does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeySupport {
    Supported,
    /// Nothing, which the agent says at its start.
    NoEffect,
    /// Nothing, and no operator of a lictor needs to know: the service mesh, the vendor's editions.
    Ignored,
}

/// A key that is known.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SchemaKey {
    pub(crate) name: &'static str,
    /// What it may hold.
    pub(crate) value_type: SchemaType,
    pub(crate) support: KeySupport,
}

/// The keys of an object.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Schema {
    /// How their spelling is compared.
    pub(crate) matching: KeyMatching,
    pub(crate) keys: &'static [SchemaKey],
}

/// How a key's spelling is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyMatching {
    /// Without regard to case: `Node_Name` is `node_name`.
    IgnoreCase,
    /// Without regard to case and underscores: `EnableTagOverride` is `enable_tag_override`.
    Loose,
}

/// Who wrote the document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InputOrigin {
    /// An operator, in a file or flag.
    Operator,
    /// A client of the HTTP API: durations may be nanoseconds, fractions are no whole numbers.
    ApiClient,
}

/// What does not fit the table.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct SchemaError {
    pub(crate) location: SourceLocation,
    /// The keys that lead there, as they were written: `ports`, `dns`.
    pub(crate) path: Vec<String>,
    pub(crate) kind: SchemaErrorKind,
}

/// How something does not fit.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum SchemaErrorKind {
    /// No such key.
    UnknownKey {
        /// A known one that looks like it.
        nearest: Option<&'static str>,
        /// Whether it holds an object, as a labelled block does.
        is_object: bool,
    },
    /// The key holds something else.
    WrongType {
        /// What it should be, for people.
        expected: &'static str,
        /// The same in Go's words.
        expected_go: &'static str,
        found: ConfigValue,
    },
    /// The key is there twice, in two spellings or files' halves.
    DuplicateKey(SourceLocation),
    /// More entries than a map may have.
    TooManyEntries(usize),
    /// No duration.
    InvalidDuration {
        text: String,
        /// Why it is none.
        error: DurationError,
    },
}

/// What a check found, over one document.
#[derive(Debug)]
pub(crate) struct SchemaValidator {
    pub(crate) origin: InputOrigin,
    /// What does not fit.
    pub(crate) errors: Vec<SchemaError>,
    /// Keys without effect, dotted.
    pub(crate) no_effect_keys: Vec<String>,
    /// Keys that several blocks of one object state.
    pub(crate) duplicates: Vec<DuplicateKey>,
    /// The keys on the way to here.
    path: Vec<String>,
}

/// Checks a document against a table.
pub(crate) fn validate_document(
    origin: InputOrigin,
    document: ConfigValue,
    schema: &Schema,
) -> (ConfigValue, SchemaValidator) {
    let mut validator = SchemaValidator {
        origin,
        errors: Vec::new(),
        no_effect_keys: Vec::new(),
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

    /// Checks one value; `None` where it is unusable, which was noted.
    fn validate_value(
        &mut self,
        value: ConfigValue,
        value_type: SchemaType,
    ) -> Option<ConfigValue> {
        match (value_type, &value.kind) {
            (SchemaType::Any, _)
            | (SchemaType::Bool, ValueKind::Bool(_))
            | (SchemaType::Text, ValueKind::Text(_)) => Some(value),
            // Only in lists and maps: Go reads the empty value.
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
            (SchemaType::Number, ValueKind::Number(_)) => Some(value),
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
                self.report_wrong_type(value, "a duration as `10s`", "time.Duration")
            }
            (SchemaType::Texts, _) => self.validate_strings(value),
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
            (SchemaType::Objects(schema), _) => self.validate_objects(value, schema),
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
            // Go reads these; what uses the duration then says that it must be above zero.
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

    fn validate_strings(&mut self, value: ConfigValue) -> Option<ConfigValue> {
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
        let value = self.merge_blocks(value);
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

    fn validate_objects(&mut self, value: ConfigValue, schema: &Schema) -> Option<ConfigValue> {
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

    /// One object of a list; gone if some of what it says was lost, for what is missing then is no
    /// second fault.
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

    /// HCL's repeated blocks, or a list of one object, as the one object that a key wants.
    fn merge_blocks(&mut self, value: ConfigValue) -> ConfigValue {
        let location = value.location;
        let kind = match value.kind {
            ValueKind::Blocks(blocks) if blocks.len() <= HCL_BLOCKS_MAX => {
                let entries = blocks.into_iter().flat_map(|block| {
                    if let ValueKind::Object(entries) = block.kind { entries } else { Vec::new() }
                });
                ValueKind::Object(dedup_fields(
                    entries.collect(),
                    ConfigFormat::Hcl,
                    &mut self.duplicates,
                ))
            }
            // Consul unwraps these, for its HCL decoder makes a list of every block.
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
        let value =
            if self.origin == InputOrigin::Operator { self.merge_blocks(value) } else { value };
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
        if key.support == KeySupport::Ignored || entry.value.kind == ValueKind::Null {
            return;
        }
        if key.support == KeySupport::NoEffect && !entry.value.is_disabling() {
            let path = self.path.join(".");
            // What stands in an object without effect has none either, and needs no word of its own.
            let outer =
                self.no_effect_keys.last().and_then(|outer| path.strip_prefix(outer.as_str()));
            if !outer.is_some_and(|rest| rest.starts_with('.')) {
                self.no_effect_keys.push(path);
            }
        }
        let Some(value) = self.validate_value(entry.value, key.value_type) else { return };
        let entry = ConfigField { key: key.name.to_owned(), location: entry.location, value };
        match validated.iter_mut().find(|existing| existing.key == entry.key) {
            Some(existing) if self.origin == InputOrigin::ApiClient => *existing = entry,
            // `Port` and `port` in one definition: neither can be meant to vanish.
            Some(existing) => {
                let before = existing.location.clone();
                self.report(&entry.location, SchemaErrorKind::DuplicateKey(before));
            }
            None => validated.push(entry),
        }
    }
}

impl Schema {
    /// The key that a spelling means.
    pub(crate) fn find_key(&self, input: &str) -> Option<&'static SchemaKey> {
        match self.matching {
            KeyMatching::IgnoreCase => {
                self.keys.iter().find(|key| key.name.eq_ignore_ascii_case(input))
            }
            KeyMatching::Loose => self.keys.iter().find(|key| matches_loosely(key.name, input)),
        }
    }

    /// The known key that looks most like an unknown one.
    fn suggest_key(&self, input: &str) -> Option<&'static str> {
        // Only the beginning can look like a key, and comparing costs the product of both lengths.
        let input: String = input.chars().take(KEY_COMPARED_CHARS_MAX).collect();
        let folded = input.to_lowercase();
        let distance = |key: &SchemaKey| strsim::damerau_levenshtein(key.name, &folded);
        let candidates = self.keys.iter().filter(|key| key.support != KeySupport::Ignored);
        let nearest = candidates.min_by_key(|key| distance(key))?;
        (distance(nearest) <= 1 + folded.len() / 4).then_some(nearest.name)
    }
}

fn matches_loosely(name: &str, input: &str) -> bool {
    let fold = |c: char| (c != '_').then(|| c.to_ascii_lowercase());
    name.chars().filter_map(fold).eq(input.chars().filter_map(fold))
}

/// A whole number; an operator may write `1e2`.
fn parse_integer(raw: &str, origin: InputOrigin) -> Option<i64> {
    let integer = raw.parse::<i64>().ok();
    let exact =
        || raw.parse::<f64>().ok().filter(|n| n.fract() == 0.0 && n.abs() < EXACT_INTEGER_MAX);
    match origin {
        InputOrigin::ApiClient => integer,
        #[expect(clippy::cast_possible_truncation, reason = "whole and below 2^53")]
        InputOrigin::Operator => integer.or_else(|| exact().map(|number| number as i64)),
    }
}

/// Up to here every whole number is a float exactly.
const EXACT_INTEGER_MAX: f64 = 9_007_199_254_740_992.0;
