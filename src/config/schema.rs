//! Value × table of keys → canonical Value: every key known, every type right, all faults collected.
//!
//! A canonical tree holds only keys of the table, in the table's spelling; lists of objects are lists even
//! where one block was written; nothing is null; what the table ignores is gone.

use lictor_base::model::limits::{
    ERRORS_COLLECTED_MAX, HCL_BLOCKS_MAX, KEY_COMPARED_CHARS_MAX, MAP_ENTRIES_MAX,
};
use lictor_base::model::time::{DurationError, parse_duration};

use crate::fault::SourceLocation;
use crate::repeats::{Repeated, once_each};
use crate::sources::Language;
use crate::value::{Field, Kind, Value};

/// What a key may hold.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Type {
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
    Object(&'static Table),
    Objects(&'static Table),
    MapOfObjects(&'static Table),
    Any,
}

/// What a key does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    Works,
    /// Nothing, which the agent says at its start.
    Idle,
    /// Nothing, and no operator of a lictor needs to know: the service mesh, the vendor's editions.
    Ignored,
}

/// A key that is known.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KnownKey {
    pub(crate) name: &'static str,
    /// What it may hold.
    pub(crate) holds: Type,
    pub(crate) effect: Effect,
}

/// The keys of an object.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Table {
    /// How their spelling is compared.
    pub(crate) naming: Naming,
    pub(crate) keys: &'static [KnownKey],
}

/// How a key's spelling is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Naming {
    /// Without regard to case: `Node_Name` is `node_name`.
    AnyCase,
    /// Without regard to case and underscores: `EnableTagOverride` is `enable_tag_override`.
    Loose,
}

/// Who wrote the document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Author {
    /// An operator, in a file or flag.
    Operator,
    /// A client of the HTTP API: durations may be nanoseconds, fractions are no whole numbers.
    Client,
}

/// What does not fit the table.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Misfit {
    pub(crate) place: SourceLocation,
    /// The keys that lead there, as they were written: `ports`, `dns`.
    pub(crate) path: Vec<String>,
    pub(crate) flaw: SchemaFlaw,
}

/// How something does not fit.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum SchemaFlaw {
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
        found: Value,
    },
    /// The key is there twice, in two spellings or files' halves.
    Repeated(SourceLocation),
    /// More entries than a map may have.
    TooMany(usize),
    /// No duration.
    Duration {
        text: String,
        /// Why it is none.
        fault: DurationError,
    },
}

/// What a check found, over one document.
#[derive(Debug)]
pub(crate) struct SchemaFindings {
    pub(crate) author: Author,
    /// What does not fit.
    pub(crate) misfits: Vec<Misfit>,
    /// Keys without effect, dotted.
    pub(crate) idle: Vec<String>,
    /// Keys that several blocks of one object state.
    pub(crate) repeated: Vec<Repeated>,
    /// The keys on the way to here.
    path: Vec<String>,
}

/// Checks a document against a table.
pub(crate) fn check(author: Author, document: Value, table: &Table) -> (Value, SchemaFindings) {
    let mut findings = SchemaFindings {
        author,
        misfits: Vec::new(),
        idle: Vec::new(),
        repeated: Vec::new(),
        path: Vec::new(),
    };
    let place = document.place.clone();
    let empty = Value { kind: Kind::Object(Vec::new()), place };
    let value = findings.object(document, table).unwrap_or(empty);
    (value, findings)
}

impl SchemaFindings {
    fn misfit(&mut self, place: &SourceLocation, flaw: SchemaFlaw) {
        if ERRORS_COLLECTED_MAX <= self.misfits.len() {
            return;
        }
        self.misfits.push(Misfit { place: place.clone(), path: self.path.clone(), flaw });
    }

    fn wrong(&mut self, found: Value, expected: &'static str, go: &'static str) -> Option<Value> {
        let place = found.place.clone();
        self.misfit(&place, SchemaFlaw::WrongType { expected, expected_go: go, found });
        None
    }

    /// Checks one value; `None` where it is unusable, which was noted.
    fn value(&mut self, value: Value, holds: Type) -> Option<Value> {
        match (holds, &value.kind) {
            (Type::Any, _) | (Type::Bool, Kind::Bool(_)) | (Type::Text, Kind::Text(_)) => {
                Some(value)
            }
            // Only in lists and maps: Go reads the empty value.
            (Type::Text, Kind::Null) => {
                Some(Value { kind: Kind::Text(String::new()), place: value.place })
            }
            (Type::Texts, Kind::Null) if self.author == Author::Client => {
                Some(Value { kind: Kind::List(Vec::new()), place: value.place })
            }
            (Type::Integer, Kind::Number(raw)) => match read_integer(raw, self.author) {
                Some(number) => {
                    Some(Value { kind: Kind::Number(number.to_string()), place: value.place })
                }
                None => self.wrong(value, "a whole number", "int"),
            },
            (Type::Number, Kind::Number(_)) => Some(value),
            (Type::Duration, Kind::Text(text)) => self.duration(text.clone(), &value.place),
            (Type::Duration, Kind::Number(raw)) if self.author == Author::Client => {
                let nanos = raw.parse::<f64>().unwrap_or(0.0).max(0.0);
                Some(Value { kind: Kind::Text(format!("{nanos:.0}ns")), place: value.place })
            }
            (Type::Bool, _) => self.wrong(value, "`true` or `false`", "bool"),
            (Type::Integer, _) => self.wrong(value, "a whole number", "int"),
            (Type::Number, _) => self.wrong(value, "a number", "float64"),
            (Type::Text, _) => self.wrong(value, "a string", "string"),
            (Type::Duration, _) => self.wrong(value, "a duration as `10s`", "time.Duration"),
            (Type::Texts, _) => self.texts(value),
            (Type::Map, _) => self.map(value, Type::Text, "map[string]string"),
            (Type::MapOfIntegers, _) => self.map(value, Type::Integer, "map[string]int"),
            (Type::MapOfTexts, _) => self.map(value, Type::Texts, "map[string][]string"),
            (Type::MapOfObjects(table), _) => {
                self.map(value, Type::Object(table), "map[string]structs.ServiceAddress")
            }
            (Type::Object(table), _) => self.object(value, table),
            (Type::Objects(table), _) => self.objects(value, table),
        }
    }

    fn duration(&mut self, text: String, place: &SourceLocation) -> Option<Value> {
        match (parse_duration(&text), self.author) {
            (Ok(_), _) => Some(Value { kind: Kind::Text(text), place: place.clone() }),
            // Go reads these; what uses the duration then says that it must be above zero.
            (Err(DurationError::Negative), _) | (Err(DurationError::Empty), Author::Client) => {
                Some(Value { kind: Kind::Text("0s".to_owned()), place: place.clone() })
            }
            (Err(fault), _) => {
                self.misfit(place, SchemaFlaw::Duration { text, fault });
                None
            }
        }
    }

    fn texts(&mut self, value: Value) -> Option<Value> {
        let Kind::List(items) = value.kind else {
            return self.wrong(value, "a list of strings", "[]string");
        };
        let items = items.into_iter().filter_map(|item| self.value(item, Type::Text)).collect();
        Some(Value { kind: Kind::List(items), place: value.place })
    }

    fn map(&mut self, value: Value, holds: Type, go: &'static str) -> Option<Value> {
        let place = value.place.clone();
        let value = self.merged(value);
        let Kind::Object(entries) = value.kind else {
            return self.wrong(value, "an object", go);
        };
        if MAP_ENTRIES_MAX < entries.len() {
            self.misfit(&place, SchemaFlaw::TooMany(entries.len()));
            return None;
        }
        let mut kept = Vec::with_capacity(entries.len());
        let is_stated = |entry: &Field| entry.value.kind != Kind::Null;
        let author = self.author;
        for entry in entries.into_iter().filter(|e| author == Author::Client || is_stated(e)) {
            self.path.push(entry.key.clone());
            let checked = self.value(entry.value, holds);
            self.path.pop();
            kept.extend(checked.map(|value| Field { key: entry.key, place: entry.place, value }));
        }
        Some(Value { kind: Kind::Object(kept), place })
    }

    fn objects(&mut self, value: Value, table: &Table) -> Option<Value> {
        let place = value.place.clone();
        let items = match value.kind {
            Kind::List(items) | Kind::Blocks(items) => items,
            Kind::Object(_) if self.author == Author::Operator => vec![value],
            Kind::Object(_) | Kind::Null | Kind::Bool(_) | Kind::Number(_) | Kind::Text(_) => {
                return self.wrong(value, "an object, or a list of objects", "structs.CheckTypes");
            }
        };
        let items = items.into_iter().filter_map(|item| self.item(item, table)).collect();
        Some(Value { kind: Kind::List(items), place })
    }

    /// One object of a list; gone if some of what it says was lost, for what is missing then is no
    /// second fault.
    fn item(&mut self, value: Value, table: &Table) -> Option<Value> {
        let before = self.misfits.len();
        let value = self.object(value, table)?;
        let has_loss = self.misfits.iter().skip(before).any(|misfit| match misfit.flaw {
            SchemaFlaw::UnknownKey { is_object, .. } => is_object,
            SchemaFlaw::WrongType { .. } | SchemaFlaw::TooMany(_) | SchemaFlaw::Duration { .. } => {
                true
            }
            SchemaFlaw::Repeated(_) => false,
        });
        (!has_loss).then_some(value)
    }

    /// HCL's repeated blocks, or a list of one object, as the one object that a key wants.
    fn merged(&mut self, value: Value) -> Value {
        let place = value.place;
        let kind = match value.kind {
            Kind::Blocks(blocks) if blocks.len() <= HCL_BLOCKS_MAX => {
                let entries = blocks.into_iter().flat_map(|block| {
                    if let Kind::Object(entries) = block.kind { entries } else { Vec::new() }
                });
                Kind::Object(once_each(entries.collect(), Language::Hcl, &mut self.repeated))
            }
            // Consul unwraps these, for its HCL decoder makes a list of every block.
            Kind::List(mut items) if items.len() == 1 => match items.pop() {
                Some(item) if matches!(item.kind, Kind::Object(_)) => return item,
                other => Kind::List(other.into_iter().collect()),
            },
            kind => kind,
        };
        Value { kind, place }
    }

    fn object(&mut self, value: Value, table: &Table) -> Option<Value> {
        let place = value.place.clone();
        let value = if self.author == Author::Operator { self.merged(value) } else { value };
        let entries = match value.kind {
            Kind::Object(entries) => entries,
            Kind::Null => Vec::new(),
            Kind::Bool(_) | Kind::Number(_) | Kind::Text(_) | Kind::List(_) | Kind::Blocks(_) => {
                return self.wrong(value, "an object", "struct");
            }
        };
        let mut kept: Vec<Field> = Vec::with_capacity(entries.len().min(table.keys.len()));
        for entry in entries {
            self.path.push(entry.key.clone());
            self.entry(entry, table, &mut kept);
            self.path.pop();
        }
        Some(Value { kind: Kind::Object(kept), place })
    }

    fn entry(&mut self, entry: Field, table: &Table, kept: &mut Vec<Field>) {
        let Some(key) = table.find(&entry.key) else {
            let is_object = matches!(entry.value.kind, Kind::Object(_) | Kind::Blocks(_));
            let is_kept = self.misfits.len() < ERRORS_COLLECTED_MAX;
            let nearest = is_kept.then(|| table.nearest(&entry.key)).flatten();
            return self.misfit(&entry.place, SchemaFlaw::UnknownKey { nearest, is_object });
        };
        if key.effect == Effect::Ignored || entry.value.kind == Kind::Null {
            return;
        }
        if key.effect == Effect::Idle && !entry.value.switches_off() {
            let path = self.path.join(".");
            // What stands in an object without effect has none either, and needs no word of its own.
            let outer = self.idle.last().and_then(|outer| path.strip_prefix(outer.as_str()));
            if !outer.is_some_and(|rest| rest.starts_with('.')) {
                self.idle.push(path);
            }
        }
        let Some(value) = self.value(entry.value, key.holds) else { return };
        let entry = Field { key: key.name.to_owned(), place: entry.place, value };
        match kept.iter_mut().find(|known| known.key == entry.key) {
            Some(known) if self.author == Author::Client => *known = entry,
            // `Port` and `port` in one definition: neither can be meant to vanish.
            Some(known) => {
                let before = known.place.clone();
                self.misfit(&entry.place, SchemaFlaw::Repeated(before));
            }
            None => kept.push(entry),
        }
    }
}

impl Table {
    /// The key that a spelling means.
    pub(crate) fn find(&self, written: &str) -> Option<&'static KnownKey> {
        match self.naming {
            Naming::AnyCase => self.keys.iter().find(|key| key.name.eq_ignore_ascii_case(written)),
            Naming::Loose => self.keys.iter().find(|key| is_loosely(key.name, written)),
        }
    }

    /// The known key that looks most like an unknown one.
    fn nearest(&self, written: &str) -> Option<&'static str> {
        // Only the beginning can look like a key, and comparing costs the product of both lengths.
        let written: String = written.chars().take(KEY_COMPARED_CHARS_MAX).collect();
        let folded = written.to_lowercase();
        let distance = |key: &KnownKey| strsim::damerau_levenshtein(key.name, &folded);
        let shown = self.keys.iter().filter(|key| key.effect != Effect::Ignored);
        let nearest = shown.min_by_key(|key| distance(key))?;
        (distance(nearest) <= 1 + folded.len() / 4).then_some(nearest.name)
    }
}

fn is_loosely(name: &str, written: &str) -> bool {
    let fold = |c: char| (c != '_').then(|| c.to_ascii_lowercase());
    name.chars().filter_map(fold).eq(written.chars().filter_map(fold))
}

/// A whole number; an operator may write `1e2`.
fn read_integer(raw: &str, author: Author) -> Option<i64> {
    let whole = raw.parse::<i64>().ok();
    let exact = || raw.parse::<f64>().ok().filter(|n| n.fract() == 0.0 && n.abs() < EXACT_MAX);
    match author {
        Author::Client => whole,
        #[expect(clippy::cast_possible_truncation, reason = "whole and below 2^53")]
        Author::Operator => whole.or_else(|| exact().map(|number| number as i64)),
    }
}

/// Up to here every whole number is a float exactly.
const EXACT_MAX: f64 = 9_007_199_254_740_992.0;
