//! Merges duplicate keys within an object and records them for warnings.
//!
//! The rules were observed on Consul 1.8.7. In JSON, the last value always wins. In HCL, the last
//! scalar wins, while lists, and blocks of a key that takes several objects, are concatenated.
//! Consul rejects repeated blocks of a key that takes a single object; lictor merges them by the
//! same rules.

use std::collections::BTreeMap;
use std::fmt;

use lictor_base::model::limits::{ERRORS_COLLECTED_MAX, KEY_PRINTED_CHARS_MAX};

use crate::error::SourceLocation;
use crate::sources::ConfigFormat;
use crate::syntax::value::{ConfigField, ConfigValue, ValueKind};

/// A key that occurs twice in one object. `Display` formats the warning for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DuplicateKey {
    /// The key in its original spelling.
    key: String,
    first_location: SourceLocation,
    second_location: SourceLocation,
    outcome: MergeOutcome,
}

/// How two values of the same key were combined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MergeOutcome {
    /// The later value replaced the earlier one.
    Replaced,
    Appended,
    /// An HCL block was repeated, as in two `service {…}` blocks, and both are kept. This is normal
    /// HCL, so it causes no warning.
    RepeatedBlock,
}

impl fmt::Display for DuplicateKey {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { key, first_location, second_location, outcome } = self;
        let key: String = key.chars().take(KEY_PRINTED_CHARS_MAX).collect();
        let effect = match outcome {
            MergeOutcome::Replaced => "the later value wins",
            MergeOutcome::Appended | MergeOutcome::RepeatedBlock => "both values are used",
        };
        write!(out, "{second_location}: `{key}` is set twice, first at {first_location}; {effect}")
    }
}

/// Merges duplicate keys throughout the document and records them in `duplicates`.
pub(crate) fn merge_duplicate_keys(
    document: &mut ConfigValue,
    format: ConfigFormat,
    duplicates: &mut Vec<DuplicateKey>,
) {
    match &mut document.kind {
        ValueKind::List(items) | ValueKind::Blocks(items) => {
            for item in items {
                merge_duplicate_keys(item, format, duplicates);
            }
        }
        ValueKind::Object(entries) => {
            *entries = merge_duplicate_fields(std::mem::take(entries), format, duplicates);
            for entry in entries {
                merge_duplicate_keys(&mut entry.value, format, duplicates);
            }
        }
        ValueKind::Null | ValueKind::Bool(_) | ValueKind::Number(_) | ValueKind::Text(_) => {}
    }
}

/// Merges the duplicate keys of a single object, without recursing.
pub(crate) fn merge_duplicate_fields(
    entries: Vec<ConfigField>,
    format: ConfigFormat,
    duplicates: &mut Vec<DuplicateKey>,
) -> Vec<ConfigField> {
    let mut unique: Vec<ConfigField> = Vec::with_capacity(entries.len());
    let mut indexes: BTreeMap<String, usize> = BTreeMap::new();
    for ConfigField { key, location, value } in entries {
        let Some(existing) = indexes.get(&key).and_then(|index| unique.get_mut(*index)) else {
            indexes.insert(key.clone(), unique.len());
            unique.push(ConfigField { key, location, value });
            continue;
        };
        let outcome = match format {
            ConfigFormat::Json => {
                existing.value = value;
                MergeOutcome::Replaced
            }
            ConfigFormat::Hcl => merge_hcl_value(&mut existing.value, value),
        };
        if outcome != MergeOutcome::RepeatedBlock && duplicates.len() < ERRORS_COLLECTED_MAX {
            let first_location = existing.location.clone();
            duplicates.push(DuplicateKey {
                key,
                first_location,
                second_location: location.clone(),
                outcome,
            });
        }
        if outcome == MergeOutcome::Replaced {
            existing.location = location;
        }
    }
    unique
}

/// Merges a later HCL value of the same key into `existing`.
fn merge_hcl_value(existing: &mut ConfigValue, later: ConfigValue) -> MergeOutcome {
    match (&mut existing.kind, later.kind) {
        (ValueKind::List(items), ValueKind::List(more)) => {
            items.extend(more);
            MergeOutcome::Appended
        }
        (ValueKind::List(items), kind @ ValueKind::Object(_)) => {
            items.push(ConfigValue { kind, location: later.location });
            MergeOutcome::Appended
        }
        (ValueKind::Blocks(blocks), ValueKind::List(more)) => {
            let blocks = std::mem::take(blocks);
            existing.kind = ValueKind::List(blocks.into_iter().chain(more).collect());
            MergeOutcome::Appended
        }
        (ValueKind::Blocks(blocks), kind @ ValueKind::Object(_)) => {
            blocks.push(ConfigValue { kind, location: later.location });
            MergeOutcome::RepeatedBlock
        }
        (ValueKind::Object(_), kind @ (ValueKind::Object(_) | ValueKind::List(_))) => {
            let location = existing.location.clone();
            let first = std::mem::replace(
                existing,
                ConfigValue { kind: ValueKind::Blocks(Vec::new()), location },
            );
            existing.kind = ValueKind::Blocks(vec![first]);
            merge_hcl_value(existing, ConfigValue { kind, location: later.location })
        }
        (_, kind) => {
            *existing = ConfigValue { kind, location: later.location };
            MergeOutcome::Replaced
        }
    }
}
