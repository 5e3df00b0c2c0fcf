//! Files → texts, and marks in them → `file:line:column`, all in one pass.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::sync::Arc;

use lictor_base::model::config_error::{ConfigError, SourceLocation};
use lictor_base::model::limits::{ERRORS_COLLECTED_MAX, ZONE_BYTES_MAX, ZONE_FILES_MAX};
use lictor_base::model::text::{self, TextDecodeError, TextErrorKind};

/// A file of a zone.
#[derive(Clone, Debug)]
pub struct File {
    /// What faults call it. Two files of one name are the same file.
    pub name: String,
    pub bytes: Vec<u8>,
}

/// Where `$INCLUDE` finds files.
pub trait Files {
    /// Reads the file that `path` names in the file called `from`.
    ///
    /// # Errors
    /// Why it cannot be read, in words that go on from "cannot be included: ".
    fn read(&mut self, path: &str, from: &str) -> Result<File, String>;
}

/// No file anywhere.
#[derive(Clone, Copy, Debug)]
pub struct NoFiles;

impl Files for NoFiles {
    fn read(&mut self, _path: &str, _from: &str) -> Result<File, String> {
        Err("there are no other files here".to_owned())
    }
}

/// A byte of a text. Line and column are found when all is read: counting them for each mark would make
/// a file of many faults quadratic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct SourceMark {
    /// Index of the text; `$INCLUDE` makes one more each time.
    pub(super) text: u32,
    /// Offset in bytes.
    pub(super) at: u32,
}

/// Something to say about a place.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Note {
    pub(super) mark: SourceMark,
    pub(super) text: String,
    /// Where the other thing stands that the text ends with.
    pub(super) other: Option<SourceMark>,
    pub(super) hint: Option<String>,
}

impl Note {
    /// A note without more.
    pub(super) fn new(mark: SourceMark, text: impl Into<String>) -> Self {
        Self { mark, text: text.into(), other: None, hint: None }
    }

    /// The note with a place after its text.
    pub(super) fn other(self, other: SourceMark) -> Self {
        Self { other: Some(other), ..self }
    }

    /// The note with a piece of advice.
    pub(super) fn hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }
}

/// The first notes in the order of their places, at most [`ERRORS_COLLECTED_MAX`].
#[derive(Clone, Debug, Default)]
pub(super) struct Notes {
    /// In the order of their places.
    kept: BTreeSet<Note>,
}

impl Notes {
    /// Keeps a note, unless enough stand before it.
    pub(super) fn add(&mut self, note: Note) {
        self.kept.insert(note);
        if ERRORS_COLLECTED_MAX < self.kept.len() {
            self.kept.pop_last();
        }
    }

    /// Whether there is nothing to say.
    pub(super) fn is_empty(&self) -> bool {
        self.kept.is_empty()
    }

    /// Whether whatever comes later in the texts is dropped.
    pub(super) fn is_full(&self) -> bool {
        ERRORS_COLLECTED_MAX <= self.kept.len()
    }
}

/// A file that was read.
struct SourceText {
    /// What faults call it.
    name: Arc<str>,
    whole: Arc<str>,
    /// Where `\DDD` stands for a byte of the file, in their order: one column, not four.
    escapes: Vec<usize>,
}

/// All texts of a zone.
#[derive(Default)]
pub(super) struct Texts {
    /// In the order in which they were opened.
    texts: Vec<SourceText>,
    bytes: usize,
}

impl Texts {
    /// Takes a file in as text. What is no text, or too much, is a note, and of no use beyond that.
    pub(super) fn open(&mut self, name: &str, bytes: &[u8]) -> (u32, Result<Arc<str>, Note>) {
        let text = u32::try_from(self.texts.len()).unwrap_or(u32::MAX);
        let is_beyond = ZONE_BYTES_MAX < self.bytes.saturating_add(bytes.len())
            || ZONE_FILES_MAX <= self.texts.len();
        // A place in what is no text is counted in the text before it.
        let readable = if is_beyond { &[] } else { bytes };
        let mut escapes = Vec::new();
        let (shown, flaw): (Arc<str>, _) = match text::decode(readable) {
            // Editors of long ago ended lines with CR alone.
            Ok(whole) if whole.contains('\r') && !whole.contains('\n') => {
                (Arc::from(whole.replace('\r', "\n")), None)
            }
            Ok(whole) => (Arc::from(whole), None),
            Err(TextDecodeError { kind: TextErrorKind::NotUtf8, .. })
                if has_room_escaped(readable) =>
            {
                (Arc::from(escape(readable, &mut escapes)), None)
            }
            Err(TextDecodeError { before, kind: flaw }) => (Arc::from(before), Some(flaw)),
        };
        // A character of two bytes in UTF-16 may have three in UTF-8.
        self.bytes = self.bytes.saturating_add(bytes.len().max(shown.len()));
        self.texts.push(SourceText { name: Arc::from(name), whole: Arc::clone(&shown), escapes });
        let note = |at: usize, says: String, hint: &str| {
            let mark = SourceMark { text, at: u32::try_from(at).unwrap_or(u32::MAX) };
            (text, Err(Note::new(mark, says).hint(hint)))
        };
        if ZONE_BYTES_MAX < self.bytes {
            let says = format!("the zone's files have more than {} MiB", ZONE_BYTES_MAX >> 20);
            return note(0, says, "split it into several zones");
        }
        if ZONE_FILES_MAX < self.texts.len() {
            let says = format!("more than {ZONE_FILES_MAX} files are included");
            return note(0, says, "put them together");
        }
        match flaw {
            Some(TextErrorKind::NulByte) => note(
                shown.len(),
                TextErrorKind::NulByte.to_string(),
                "write `\\000` for a byte that is zero",
            ),
            Some(TextErrorKind::NotUtf8) => note(
                shown.len(),
                TextErrorKind::NotUtf8.to_string(),
                "save it as UTF-8, or write `\\DDD`",
            ),
            Some(flaw) => note(shown.len(), flaw.to_string(), flaw.hint()),
            None => (text, Ok(shown)),
        }
    }

    /// Notes with their lines and columns. Each text is read through once.
    pub(super) fn resolve(&self, notes: &Notes) -> Vec<ConfigError> {
        let mut marks: BTreeSet<SourceMark> = BTreeSet::new();
        for note in &notes.kept {
            marks.insert(note.mark);
            marks.extend(note.other);
        }
        let places: BTreeMap<SourceMark, SourceLocation> = self.places(&marks).collect();
        let faults = notes.kept.iter().filter_map(|note| {
            let mut text = note.text.clone();
            if let Some(other) = note.other.and_then(|other| places.get(&other)) {
                text = format!("{text} {other}");
            }
            Some(ConfigError {
                location: Some(places.get(&note.mark)?.clone()),
                message: text,
                hint: note.hint.clone(),
            })
        });
        faults.collect()
    }

    /// The places of marks, which come in order.
    fn places(
        &self,
        marks: &BTreeSet<SourceMark>,
    ) -> impl Iterator<Item = (SourceMark, SourceLocation)> {
        let mut text = u32::MAX;
        let (mut line, mut column, mut before) = (1_u32, 1_u32, 0_usize);
        marks.iter().filter_map(move |mark| {
            if mark.text != text {
                (text, line, column, before) = (mark.text, 1, 1, 0);
            }
            let SourceText { name, whole, escapes } =
                self.texts.get(usize::try_from(text).ok()?)?;
            let at = usize::try_from(mark.at).ok()?.min(whole.len());
            for (offset, letter) in whole.get(before..at).unwrap_or_default().char_indices() {
                (line, column) = match letter {
                    '\n' => (line.saturating_add(1), 1),
                    _ if is_digit_of(escapes, before + offset) => (line, column),
                    _ => (line, column.saturating_add(1)),
                };
            }
            before = at;
            Some((*mark, SourceLocation { source: Arc::clone(name), line, column }))
        })
    }
}

/// A file with `\DDD` for each byte that is no UTF-8 (RFC 1035 §5.1): old zones are in Latin-1, most of them in
/// remarks alone, and every other name server loads them.
fn escape(bytes: &[u8], escapes: &mut Vec<usize>) -> String {
    let bytes = bytes.strip_prefix(text::UTF8_BOM).unwrap_or(bytes);
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        for byte in chunk.invalid() {
            escapes.push(text.len());
            // Writing to a String cannot fail.
            let _ = write!(text, "\\{byte:03}");
        }
    }
    text
}

fn has_room_escaped(bytes: &[u8]) -> bool {
    let odd: usize = bytes.utf8_chunks().map(|chunk| chunk.invalid().len()).sum();
    bytes.len().saturating_add(odd.saturating_mul(3)) <= ZONE_BYTES_MAX
}

/// Whether an offset is one of the three digits of an escape.
fn is_digit_of(escapes: &[usize], offset: usize) -> bool {
    let after = escapes.partition_point(|escape| *escape < offset);
    let last = after.checked_sub(1).and_then(|index| escapes.get(index));
    last.is_some_and(|escape| offset - escape <= 3)
}
