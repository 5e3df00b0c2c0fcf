//! Records where a snapshot came from and which of its records and fields were skipped.

use std::fmt;

use lictor_base::model::check::redacted_first_line;
use rmpv::Value;

use crate::catalog::archive::records::lost_fields::{LOST_FIELDS_MAX, find_lost_fields};
use crate::catalog::archive::records::packed::field;

/// Information about a snapshot's origin and skipped records, collected while loading it.
#[derive(Debug, Default)]
pub struct ArchiveProvenance {
    /// Whether the snapshot was written by Consul rather than lictor.
    pub is_from_consul: bool,
    /// Whether the snapshot contains namespaces or partitions.
    pub is_enterprise: bool,
    /// The datacenter named in the node records, if any.
    pub datacenter: Option<String>,
    pub skipped: Vec<SkippedRecords>,
}

/// A group of snapshot records that were skipped for the same reason, or that lost the same field.
#[derive(Debug, PartialEq, Eq)]
pub struct SkippedRecords {
    pub kind: String,
    pub count: usize,
    pub reason: &'static str,
    /// Names of the first few skipped records, as examples for the user. Records without a
    /// non-secret name are not listed.
    pub names: Vec<String>,
}

impl ArchiveProvenance {
    pub fn count_skipped_record(&mut self, kind: &str, reason: &'static str, name: Option<String>) {
        let name = name.map(|name| redacted_first_line(&name));
        match self.skipped.iter_mut().find(|entry| entry.kind == kind && entry.reason == reason) {
            Some(entry) => {
                entry.count += 1;
                entry.names.extend(
                    name.filter(|name| {
                        entry.names.len() < NAMES_MAX && !entry.names.contains(name)
                    }),
                );
            }
            None => self.skipped.push(SkippedRecords {
                kind: kind.to_owned(),
                count: 1,
                reason,
                names: Vec::from_iter(name),
            }),
        }
    }

    /// Counts the fields that `record` has and `stored`, its re-encoded form, lacks. The field
    /// `name_field` identifies the record in the report.
    pub(super) fn count_lost_fields(
        &mut self,
        (label, name_field): (&str, &str),
        record: &Value,
        stored: &Value,
    ) {
        for path in find_lost_fields(label, record, stored) {
            let mut kind = format!("field `{}` of {label}", path.escape_debug());
            let mut reported = self.skipped.iter().filter(|it| it.reason == REASON_LOST_FIELD);
            if LOST_FIELDS_MAX <= reported.clone().count() && !reported.any(|it| it.kind == kind) {
                kind = format!("other fields of {label}");
            }
            let name = field::<Option<String>>(record, name_field).unwrap_or_default();
            self.count_skipped_record(&kind, REASON_LOST_FIELD, name.map(|it| format!("`{it}`")));
        }
    }

    /// Counts a snapshot record that was skipped because lictor does not support its type. Its
    /// contents are never inspected, since they may include private keys or tokens.
    pub(super) fn count_unsupported_record(&mut self, kind: u8) {
        self.is_enterprise |= matches!(kind, 65 | 69);
        let unknown = format!("records of type {kind}");
        let (kind, reason) = match kind {
            12 => ("intentions", REASON_NO_MESH),
            13..=15 => ("records of the mesh's CA", REASON_NO_MESH),
            22 => ("configuration entries", REASON_NO_MESH),
            29 => ("chunks of large writes", "Consul had not acknowledged these writes"),
            30 => ("federation states", REASON_NO_MESH),
            31 => ("system metadata entries", REASON_OLD_SERVERS),
            32 | 33 => ("virtual addresses", REASON_NO_MESH),
            35 | 38 | 40 => ("peering records", REASON_NO_PEERING),
            42 => ("resources", REASON_NO_MESH),
            // Consul may add 128 to a type, which allows its older versions to ignore the record.
            45 | 173 => ("feature gates", "lictor has none of the features that they enable"),
            65 => ("namespaces", REASON_ENTERPRISE),
            69 => ("partitions", REASON_ENTERPRISE),
            _ => (unknown.as_str(), "this version of lictor does not know the type"),
        };
        self.count_skipped_record(kind, reason, None);
    }
}

impl SkippedRecords {
    /// Formats the reason, followed by the record names if there are any.
    #[must_use]
    pub fn format_reason_and_names(&self) -> String {
        let colon = if self.names.is_empty() { "" } else { ": " };
        format!("{}{colon}{}", self.reason, self.names.join("; "))
    }
}

impl fmt::Display for SkippedRecords {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} ({}): {}", self.kind, self.count, self.format_reason_and_names())
    }
}

const REASON_LOST_FIELD: &str = "lictor restores these records without it";
const REASON_NO_MESH: &str = "lictor has no service mesh";
pub(super) const REASON_NO_PEERING: &str = "lictor has no cluster peering";
pub(super) const REASON_OLD_SERVERS: &str = "they belong to the old servers";
pub(super) const REASON_ENTERPRISE: &str = "lictor has one namespace and one partition";

const NAMES_MAX: usize = 5;
