//! What reading a zone found: faults and warnings one by one, and records that are odd in the same way as one
//! warning with their number, for a file or for a whole folder.

use std::collections::BTreeMap;

use lictor_base::model::config_error::ConfigError;
use lictor_base::model::limits::WARNING_RECORDS_LISTED_MAX;

use crate::zone::source::{Note, Notes, SourceMark, Texts};

/// What is odd about records that cost their zone nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Oddity {
    /// They stand at or below a delegation, mostly since before it was made.
    Occluded,
    /// They are not in the zone.
    Outside,
    /// They have no TTL.
    WithoutTtl,
    /// They have another TTL than others of their name and type.
    MixedTtl,
    /// Their TTL is beyond what RFC 2181 §8 allows.
    LongTtl,
    /// They give an address to a name that is not ASCII.
    NotAscii,
}

impl Oddity {
    /// What is said of one such record, and of several.
    fn says(self) -> [&'static str; 2] {
        match self {
            Self::Occluded => [
                "is never answered: it stands at or below a delegation",
                "are never answered: they stand at or below a delegation",
            ],
            Self::Outside => {
                ["is left out: it is not in the zone", "are left out: they are not in the zone"]
            }
            Self::WithoutTtl => {
                ["has no TTL and gets the SOA's minimum", "have no TTL and get the SOA's minimum"]
            }
            Self::MixedTtl => [
                "has another TTL than the same name and type before; the lowest is taken",
                "have other TTLs than the same names and types before; the lowest is taken",
            ],
            Self::LongTtl => [
                "has a TTL above 2147483647 seconds, which counts as 0",
                "have a TTL above 2147483647 seconds, which counts as 0",
            ],
            Self::NotAscii => [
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
            Self::Outside => {
                "look at $ORIGIN, and at names with a dot at their end; each zone has its own file"
            }
            Self::WithoutTtl => "write `$TTL 1h` at the top of the file",
            Self::MixedTtl => "give records of one name and type one TTL",
            Self::LongTtl => "write a time that clients may keep the record for, as `1d`",
            Self::NotAscii => "write the `xn--` form",
        }
    }
}

/// Odd records, of a zone or of several, by what is odd about them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OddRecords(BTreeMap<Oddity, Counted>);

/// Records with one oddity.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Counted {
    /// How many there are.
    records: usize,
    /// In how many zones.
    zones: usize,
    /// The first few; their text names the record.
    named: Vec<ConfigError>,
}

impl OddRecords {
    /// Adds those of another zone.
    pub fn add(&mut self, other: Self) {
        for (oddity, more) in other.0 {
            let Some(counted) = self.0.get_mut(&oddity) else {
                self.0.insert(oddity, more);
                continue;
            };
            // One record of each zone says more than several of the first.
            counted.named.truncate(counted.zones);
            counted.named.extend(more.named.into_iter().take(1));
            counted.named.truncate(WARNING_RECORDS_LISTED_MAX);
            counted.records += more.records;
            counted.zones += more.zones;
        }
    }

    /// A warning for each oddity, at the place of the first such record.
    pub fn warnings(&self) -> impl Iterator<Item = ConfigError> {
        self.0.iter().filter_map(|(oddity, counted)| counted.warning(*oddity))
    }
}

impl Counted {
    fn warning(&self, oddity: Oddity) -> Option<ConfigError> {
        let (first, others) = self.named.split_first()?;
        let [one, several] = oddity.says();
        let mut text = match self.records {
            1 => format!("{} {one}", first.message),
            records => {
                let zones = match self.zones {
                    1 => String::new(),
                    zones => format!(" in {zones} zones"),
                };
                format!("{} and {} more{zones} {several}", first.message, records - 1)
            }
        };
        for (index, other) in others.iter().enumerate() {
            let place = other.location.as_ref().map(|place| format!(" at {place}"));
            text += if index == 0 { "; the next: " } else { ", " };
            text += &other.message;
            text += &place.unwrap_or_default();
        }
        let first = ConfigError { message: text, ..first.clone() };
        Some(first.with_hint(oddity.hint()))
    }
}

/// All that was found so far.
#[derive(Default)]
pub(super) struct Findings {
    /// What makes the zone unfit.
    pub(super) faults: Notes,
    /// What is odd, one by one.
    pub(super) warnings: Notes,
    /// What is odd in the same way.
    odd: BTreeMap<Oddity, Marked>,
}

/// Records of one oddity in the zone's texts.
#[derive(Default)]
struct Marked {
    /// How many there are.
    records: usize,
    /// The first few in the order of the texts.
    named: BTreeMap<SourceMark, String>,
}

impl Findings {
    /// Counts an odd record; `name` says which it is, and is asked only for the first few.
    pub(super) fn odd(&mut self, oddity: Oddity, mark: SourceMark, name: impl FnOnce() -> String) {
        let marked = self.odd.entry(oddity).or_default();
        marked.records += 1;
        let is_full = WARNING_RECORDS_LISTED_MAX <= marked.named.len();
        if is_full && marked.named.last_key_value().is_some_and(|(last, _)| *last <= mark) {
            return;
        }
        marked.named.entry(mark).or_insert_with(name);
        if WARNING_RECORDS_LISTED_MAX < marked.named.len() {
            marked.named.pop_last();
        }
    }

    /// The odd records with their lines and columns.
    pub(super) fn odd_records(&self, texts: &Texts) -> OddRecords {
        let counted = self.odd.iter().map(|(oddity, marked)| {
            let mut notes = Notes::default();
            for (mark, name) in &marked.named {
                notes.add(Note::new(*mark, name.clone()));
            }
            let named = texts.resolve(&notes);
            (*oddity, Counted { records: marked.records, zones: 1, named })
        });
        OddRecords(counted.collect())
    }
}
