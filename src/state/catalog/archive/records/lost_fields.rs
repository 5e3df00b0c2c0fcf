//! Finds the fields of a snapshot record that lictor does not store.
//!
//! The loader encodes each decoded row again. A field is lost if it is not empty in the record, but
//! missing or zero in the re-encoded row. The codecs are therefore the only list of known fields.

use std::collections::BTreeSet;

use rmpv::Value;

use crate::catalog::archive::records::packed::{ConsulCodec as _, is_go_zero, is_go_zero_time};

/// Returns the paths of the lost fields, such as `Definition.Shell`. A path has no list indexes,
/// and ends at the first lost field, because the keys below that field may be user data.
pub(super) fn find_lost_fields(label: &str, record: &Value, stored: &Value) -> BTreeSet<String> {
    let mut comparison = FieldComparison { label, path: Vec::new(), lost: BTreeSet::new() };
    // Most records that lictor has written are encoded again without any difference.
    if record != stored {
        comparison.compare(record, stored);
    }
    comparison.lost
}

struct FieldComparison<'a> {
    /// The kind of record, such as `checks`.
    label: &'a str,
    /// The keys that lead to the value being compared.
    path: Vec<&'a Value>,
    lost: BTreeSet<String>,
}

impl<'a> FieldComparison<'a> {
    fn compare(&mut self, original: &'a Value, stored: &Value) {
        match (original, stored) {
            (Value::Map(original), Value::Map(stored)) => self.compare_maps(original, stored),
            (Value::Array(original), Value::Array(stored)) => {
                for (index, item) in original.iter().enumerate() {
                    self.compare(item, stored.get(index).unwrap_or(&Value::Nil));
                }
            }
            _ if is_go_zero(stored) && !is_empty(original) => self.record_lost_field(),
            _ => {}
        }
    }

    fn compare_maps(&mut self, original: &'a [(Value, Value)], stored: &[(Value, Value)]) {
        let stored = stored.iter().filter(|(_, value)| value.is_map() || !is_go_zero(value));
        // Sort the entries, since a linear search would be quadratic for large user-defined maps.
        let mut stored: Vec<_> = stored.map(|(key, value)| (key_bytes(key), value)).collect();
        stored.sort_unstable_by_key(|(key, _)| *key);
        let find = |name: &[u8]| {
            let index = stored.binary_search_by(|(key, _)| Ord::cmp(*key, name)).ok()?;
            stored.get(index).map(|(_, value)| *value)
        };
        for (key, value) in original.iter().filter(|entry| !is_empty_entry(entry)) {
            let name = key_bytes(key);
            // A value that Consul would reject is stored with the prefix `Lictor`, and the fields
            // of `Locality` are also read in lowercase.
            let counterpart = find(name)
                .or_else(|| find(&[b"Lictor".as_slice(), name].concat()))
                .or_else(|| find(&capitalize(name)));
            self.path.push(key);
            self.compare(value, counterpart.unwrap_or(&Value::Nil));
            self.path.pop();
        }
    }

    fn record_lost_field(&mut self) {
        let keys = self.path.iter().map(|key| String::unpack(key).unwrap_or_default());
        let path = keys.collect::<Vec<_>>().join(".");
        let is_redundant = REDUNDANT_FIELDS
            .iter()
            .any(|(labels, field)| *field == path && labels.contains(&self.label));
        if !is_redundant && self.lost.len() < LOST_FIELDS_MAX {
            self.lost.insert(path.chars().take(PATH_CHARS_MAX).collect());
        }
    }
}

fn key_bytes(key: &Value) -> &[u8] {
    key.as_slice().unwrap_or_default()
}

fn capitalize(name: &[u8]) -> Vec<u8> {
    name.iter().take(1).map(u8::to_ascii_uppercase).chain(name.iter().skip(1).copied()).collect()
}

/// Returns whether a value contains only zero values.
fn is_empty(value: &Value) -> bool {
    match value {
        Value::Map(entries) => entries.iter().all(is_empty_entry),
        Value::Array(items) => items.iter().all(is_empty),
        Value::F32(_) | Value::F64(_) => value.as_f64() == Some(0.0),
        _ => is_go_zero(value) || is_go_zero_time(value),
    }
}

/// Like [`is_empty`], but also accepts the default namespace and partition, which contain all of
/// lictor's data.
fn is_empty_entry((key, value): &(Value, Value)) -> bool {
    is_empty(value)
        || (value.as_str() == Some("default")
            && matches!(key.as_str(), Some("Namespace" | "Partition")))
}

/// Fields that are dropped without a report, each with the kinds of records that have it.
const REDUNDANT_FIELDS: &[(&[&str], &str)] = &[
    // Derived from the other fields of the record.
    (&["tokens", "policies", "roles"], "Hash"),
    // A link is resolved by its ID.
    (&["tokens", "roles"], "Policies.Name"),
    (&["tokens"], "Roles.Name"),
    // A template is resolved by its name.
    (&["tokens", "roles"], "TemplatedPolicies.TemplateID"),
    // Consul converts it to `ExpirationTime` when it creates the token.
    (&["tokens"], "ExpirationTTL"),
    // Options of the registration request, and not part of the node.
    (&["nodes"], "SkipNodeUpdate"),
    (&["nodes"], "Token"),
    // A copy of a flag that only the registering agent uses.
    (&["services"], "LocallyRegisteredAsSidecar"),
];

/// Limit for the distinct fields that are reported for one record, and for one snapshot.
pub(super) const LOST_FIELDS_MAX: usize = 100;

const PATH_CHARS_MAX: usize = 80;
