//! Objects that state a key twice → objects that state each key once, and where it stood before.
//!
//! Seen on Consul 1.8.7: in JSON the last value counts, whatever it is. In HCL the last number, text or boolean counts,
//! lists add up, and so do blocks where the key holds several objects. Blocks of a key that holds one object are refused
//! there, and merged here by the same rules.

use std::collections::BTreeMap;
use std::fmt;

use lictor_base::model::limits::{ERRORS_COLLECTED_MAX, KEY_PRINTED_CHARS_MAX};

use crate::fault::SourceLocation;
use crate::sources::Language;
use crate::value::{Field, Kind, Value};

/// A key that an object states twice; Display is what the operator reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Repeated {
    /// As it was written.
    key: String,
    /// Where it stands first.
    before: SourceLocation,
    /// Where it stands again.
    after: SourceLocation,
    /// What becomes of the two values.
    sum: Sum,
}

/// What becomes of two values of one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sum {
    /// The later one counts.
    Later,
    Both,
    /// Both count, as they do wherever blocks are repeated.
    Blocks,
}

impl fmt::Display for Repeated {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { key, before, after, sum } = self;
        let key: String = key.chars().take(KEY_PRINTED_CHARS_MAX).collect();
        let counts = match sum {
            Sum::Later => "only this one counts",
            Sum::Both | Sum::Blocks => "both count",
        };
        write!(out, "{after}: `{key}` is stated twice, first at {before}; {counts}")
    }
}

/// Leaves each key of a document once in its object, and notes those that stood there twice.
pub(crate) fn settle(document: &mut Value, language: Language, repeated: &mut Vec<Repeated>) {
    match &mut document.kind {
        Kind::List(items) | Kind::Blocks(items) => {
            for item in items {
                settle(item, language, repeated);
            }
        }
        Kind::Object(entries) => {
            *entries = once_each(std::mem::take(entries), language, repeated);
            for entry in entries {
                settle(&mut entry.value, language, repeated);
            }
        }
        Kind::Null | Kind::Bool(_) | Kind::Number(_) | Kind::Text(_) => {}
    }
}

/// The entries of one object, each key once.
pub(crate) fn once_each(
    entries: Vec<Field>,
    language: Language,
    repeated: &mut Vec<Repeated>,
) -> Vec<Field> {
    let mut kept: Vec<Field> = Vec::with_capacity(entries.len());
    let mut indexes: BTreeMap<String, usize> = BTreeMap::new();
    for Field { key, place, value } in entries {
        let Some(known) = indexes.get(&key).and_then(|index| kept.get_mut(*index)) else {
            indexes.insert(key.clone(), kept.len());
            kept.push(Field { key, place, value });
            continue;
        };
        let sum = match language {
            Language::Json => {
                known.value = value;
                Sum::Later
            }
            Language::Hcl => add(&mut known.value, value),
        };
        if sum != Sum::Blocks && repeated.len() < ERRORS_COLLECTED_MAX {
            let before = known.place.clone();
            repeated.push(Repeated { key, before, after: place.clone(), sum });
        }
        if sum == Sum::Later {
            known.place = place;
        }
    }
    kept
}

/// Adds a later value of the same key in HCL.
fn add(known: &mut Value, later: Value) -> Sum {
    match (&mut known.kind, later.kind) {
        (Kind::List(items), Kind::List(more)) => {
            items.extend(more);
            Sum::Both
        }
        (Kind::List(items), kind @ Kind::Object(_)) => {
            items.push(Value { kind, place: later.place });
            Sum::Both
        }
        (Kind::Blocks(blocks), Kind::List(more)) => {
            let blocks = std::mem::take(blocks);
            known.kind = Kind::List(blocks.into_iter().chain(more).collect());
            Sum::Both
        }
        (Kind::Blocks(blocks), kind @ Kind::Object(_)) => {
            blocks.push(Value { kind, place: later.place });
            Sum::Blocks
        }
        (Kind::Object(_), kind @ (Kind::Object(_) | Kind::List(_))) => {
            let place = known.place.clone();
            let first = std::mem::replace(known, Value { kind: Kind::Blocks(Vec::new()), place });
            known.kind = Kind::Blocks(vec![first]);
            add(known, Value { kind, place: later.place })
        }
        (_, kind) => {
            *known = Value { kind, place: later.place };
            Sum::Later
        }
    }
}
