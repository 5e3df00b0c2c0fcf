//! Collects the errors and warnings found while parsing a zone.
//!
//! Records with the same kind of problem are aggregated into one warning with a count, per file or
//! per directory.

use std::collections::BTreeMap;

use lictor_base::model::limits::WARNING_RECORDS_LISTED_MAX;
use lictor_base::util::config_error::ConfigError;

use crate::zone::source::{Diagnostic, DiagnosticList, SourceMap, SourceMark};

/// A problem with a record that causes a warning but does not invalidate the zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RecordAnomaly {
    /// The record is at or below a delegation (zone cut) and is not glue, so it is never served.
    Occluded,
    OutOfZone,
    MissingTtl,
    /// The TTL differs from that of other records in the same RRset.
    MixedTtl,
    /// The TTL exceeds the maximum of RFC 2181 §8.
    TtlTooLarge,
    /// An A or AAAA record has a non-ASCII owner name.
    NonAsciiOwner,
}

impl RecordAnomaly {
    /// Returns the warning text in singular and plural form.
    fn singular_and_plural_message(self) -> [&'static str; 2] {
        match self {
            Self::Occluded => [
                "is never served: it is at or below a delegation",
                "are never served: they are at or below a delegation",
            ],
            Self::OutOfZone => {
                ["is ignored: it is outside the zone", "are ignored: they are outside the zone"]
            }
            Self::MissingTtl => {
                ["has no TTL and gets the SOA's minimum", "have no TTL and get the SOA's minimum"]
            }
            Self::MixedTtl => [
                "has a different TTL than an earlier record of the same name and type; the lowest is used",
                "have different TTLs than earlier records of the same name and type; the lowest is used",
            ],
            Self::TtlTooLarge => [
                "has a TTL above 2147483647 seconds, which is treated as 0",
                "have a TTL above 2147483647 seconds, which is treated as 0",
            ],
            Self::NonAsciiOwner => [
                "has a non-ASCII name, which few clients query",
                "have non-ASCII names, which few clients query",
            ],
        }
    }

    fn hint(self) -> &'static str {
        match self {
            Self::Occluded => {
                "remove them, or move them to the delegated zone; keep the addresses of its name servers"
            }
            Self::OutOfZone => {
                "check $ORIGIN and names with a trailing dot; each zone needs its own file"
            }
            Self::MissingTtl => "write `$TTL 1h` at the top of the file",
            Self::MixedTtl => "use the same TTL for all records of one name and type",
            Self::TtlTooLarge => "write how long clients may cache the record, such as `1d`",
            Self::NonAsciiOwner => "write the `xn--` form",
        }
    }
}

/// The non-fatal record problems of one or more zones, such as missing TTLs, with a count and
/// examples for each kind.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AnomalyReport(BTreeMap<RecordAnomaly, AnomalySummary>);

/// Counts and examples for one kind of anomaly.
#[derive(Clone, Debug, PartialEq, Eq)]
struct AnomalySummary {
    record_count: usize,
    zone_count: usize,
    /// One diagnostic for each of the first few affected records.
    examples: Vec<ConfigError>,
}

impl AnomalyReport {
    /// Merges in the anomalies of another zone.
    pub fn merge(&mut self, other: Self) {
        for (anomaly, more) in other.0 {
            let Some(summary) = self.0.get_mut(&anomaly) else {
                self.0.insert(anomaly, more);
                continue;
            };
            // Keep only as many examples as there are zones so far, to leave space for an example
            // from each further zone.
            summary.examples.truncate(summary.zone_count);
            summary.examples.extend(more.examples.into_iter().take(1));
            summary.examples.truncate(WARNING_RECORDS_LISTED_MAX);
            summary.record_count += more.record_count;
            summary.zone_count += more.zone_count;
        }
    }

    /// Returns one warning per kind of anomaly, located at the first affected record.
    pub fn warnings(&self) -> impl Iterator<Item = ConfigError> {
        self.0.iter().filter_map(|(anomaly, summary)| summary.to_warning(*anomaly))
    }
}

impl AnomalySummary {
    fn to_warning(&self, anomaly: RecordAnomaly) -> Option<ConfigError> {
        let (first, others) = self.examples.split_first()?;
        let [singular, plural] = anomaly.singular_and_plural_message();
        let mut message = match self.record_count {
            1 => format!("{} {singular}", first.message),
            records => {
                let zones = match self.zone_count {
                    1 => String::new(),
                    zones => format!(" in {zones} zones"),
                };
                format!("{} and {} more{zones} {plural}", first.message, records - 1)
            }
        };
        for (index, other) in others.iter().enumerate() {
            let location = other.location.as_ref().map(|location| format!(" at {location}"));
            message += if index == 0 { "; the next: " } else { ", " };
            message += &other.message;
            message += &location.unwrap_or_default();
        }
        let first = ConfigError { message, ..first.clone() };
        Some(first.with_hint(anomaly.hint()))
    }
}

/// The diagnostics collected so far for one zone.
#[derive(Default)]
pub(super) struct ZoneDiagnostics {
    /// Any error causes the zone to be rejected.
    pub(super) errors: DiagnosticList,
    /// Warnings that are reported individually.
    pub(super) warnings: DiagnosticList,
    /// Warnings that are aggregated by kind.
    anomalies: BTreeMap<RecordAnomaly, AnomalyMarks>,
}

/// Occurrences of one kind of anomaly in a zone's source files.
#[derive(Default)]
struct AnomalyMarks {
    record_count: usize,
    /// The first few affected records, in source order.
    examples: BTreeMap<SourceMark, String>,
}

impl ZoneDiagnostics {
    /// Counts a record that has a non-fatal problem. The first few such records are kept as
    /// examples for the warning, and `name` is called to describe them.
    pub(super) fn record_anomaly(
        &mut self,
        anomaly: RecordAnomaly,
        mark: SourceMark,
        name: impl FnOnce() -> String,
    ) {
        let marks = self.anomalies.entry(anomaly).or_default();
        marks.record_count += 1;
        let is_full = WARNING_RECORDS_LISTED_MAX <= marks.examples.len();
        if is_full && marks.examples.last_key_value().is_some_and(|(last, _)| *last <= mark) {
            return;
        }
        marks.examples.entry(mark).or_insert_with(name);
        if WARNING_RECORDS_LISTED_MAX < marks.examples.len() {
            marks.examples.pop_last();
        }
    }

    /// Builds the anomaly report, resolving source offsets to lines and columns.
    pub(super) fn anomaly_report(&self, sources: &SourceMap) -> AnomalyReport {
        let summary = self.anomalies.iter().map(|(anomaly, marks)| {
            let mut diagnostics = DiagnosticList::default();
            for (mark, name) in &marks.examples {
                diagnostics.add(Diagnostic::new(*mark, name.clone()));
            }
            let examples = sources.to_errors_with_locations(&diagnostics);
            (*anomaly, AnomalySummary { record_count: marks.record_count, zone_count: 1, examples })
        });
        AnomalyReport(summary.collect())
    }
}
