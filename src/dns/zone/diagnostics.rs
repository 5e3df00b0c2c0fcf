//! What reading a zone found: faults and warnings one by one, and records that are odd in the same way as one
//! warning with their number, for a file or for a whole folder.

use std::collections::BTreeMap;

use lictor_base::model::config_error::ConfigError;
use lictor_base::model::limits::WARNING_RECORDS_LISTED_MAX;

use crate::zone::source::{Diagnostic, DiagnosticList, SourceMap, SourceMark};

/// What is odd about records that cost their zone nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RecordAnomaly {
    /// They stand at or below a delegation, mostly since before it was made.
    Occluded,
    /// They are not in the zone.
    OutOfZone,
    /// They have no TTL.
    MissingTtl,
    /// They have another TTL than others of their name and type.
    MixedTtl,
    /// Their TTL is beyond what RFC 2181 §8 allows.
    TtlTooLarge,
    /// They give an address to a name that is not ASCII.
    NonAsciiOwner,
}

impl RecordAnomaly {
    /// What is said of one such record, and of several.
    fn descriptions(self) -> [&'static str; 2] {
        match self {
            Self::Occluded => [
                "is never answered: it stands at or below a delegation",
                "are never answered: they stand at or below a delegation",
            ],
            Self::OutOfZone => {
                ["is left out: it is not in the zone", "are left out: they are not in the zone"]
            }
            Self::MissingTtl => {
                ["has no TTL and gets the SOA's minimum", "have no TTL and get the SOA's minimum"]
            }
            Self::MixedTtl => [
                "has another TTL than the same name and type before; the lowest is taken",
                "have other TTLs than the same names and types before; the lowest is taken",
            ],
            Self::TtlTooLarge => [
                "has a TTL above 2147483647 seconds, which counts as 0",
                "have a TTL above 2147483647 seconds, which counts as 0",
            ],
            Self::NonAsciiOwner => [
                "is for a name that is not ASCII, which few clients ask for",
                "are for names that are not ASCII, which few clients ask for",
            ],
        }
    }

    fn hint(self) -> &'static str {
        match self {
            Self::Occluded => {
                "take them out, or move them to the delegated zone; addresses of its servers stay"
            }
            Self::OutOfZone => {
                "look at $ORIGIN, and at names with a dot at their end; each zone has its own file"
            }
            Self::MissingTtl => "write `$TTL 1h` at the top of the file",
            Self::MixedTtl => "give records of one name and type one TTL",
            Self::TtlTooLarge => "write a time that clients may keep the record for, as `1d`",
            Self::NonAsciiOwner => "write the `xn--` form",
        }
    }
}

/// Odd records, of a zone or of several, by what is odd about them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AnomalyReport(BTreeMap<RecordAnomaly, AnomalySummary>);

/// Records with one oddity.
#[derive(Clone, Debug, PartialEq, Eq)]
struct AnomalySummary {
    /// How many there are.
    record_count: usize,
    /// In how many zones.
    zone_count: usize,
    /// The first few; their text names the record.
    examples: Vec<ConfigError>,
}

impl AnomalyReport {
    /// Adds those of another zone.
    pub fn merge(&mut self, other: Self) {
        for (anomaly, more) in other.0 {
            let Some(summary) = self.0.get_mut(&anomaly) else {
                self.0.insert(anomaly, more);
                continue;
            };
            // One record of each zone says more than several of the first.
            summary.examples.truncate(summary.zone_count);
            summary.examples.extend(more.examples.into_iter().take(1));
            summary.examples.truncate(WARNING_RECORDS_LISTED_MAX);
            summary.record_count += more.record_count;
            summary.zone_count += more.zone_count;
        }
    }

    /// A warning for each oddity, at the place of the first such record.
    pub fn warnings(&self) -> impl Iterator<Item = ConfigError> {
        self.0.iter().filter_map(|(anomaly, summary)| summary.to_warning(*anomaly))
    }
}

impl AnomalySummary {
    fn to_warning(&self, anomaly: RecordAnomaly) -> Option<ConfigError> {
        let (first, others) = self.examples.split_first()?;
        let [singular, plural] = anomaly.descriptions();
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

/// All that was found so far.
#[derive(Default)]
pub(super) struct ZoneDiagnostics {
    /// What makes the zone unfit.
    pub(super) errors: DiagnosticList,
    /// What is odd, one by one.
    pub(super) warnings: DiagnosticList,
    /// What is odd in the same way.
    anomalies: BTreeMap<RecordAnomaly, AnomalyMarks>,
}

/// Records of one oddity in the zone's texts.
#[derive(Default)]
struct AnomalyMarks {
    /// How many there are.
    record_count: usize,
    /// The first few in the order of the texts.
    examples: BTreeMap<SourceMark, String>,
}

impl ZoneDiagnostics {
    /// Counts an odd record; `name` says which it is, and is asked only for the first few.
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

    /// The odd records with their lines and columns.
    pub(super) fn anomaly_report(&self, sources: &SourceMap) -> AnomalyReport {
        let summary = self.anomalies.iter().map(|(anomaly, marks)| {
            let mut diagnostics = DiagnosticList::default();
            for (mark, name) in &marks.examples {
                diagnostics.add(Diagnostic::new(*mark, name.clone()));
            }
            let examples = sources.resolve(&diagnostics);
            (*anomaly, AnomalySummary { record_count: marks.record_count, zone_count: 1, examples })
        });
        AnomalyReport(summary.collect())
    }
}
