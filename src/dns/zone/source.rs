//! Decodes zone files to text, and resolves byte offsets to `file:line:column` in a single pass.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::sync::Arc;

use lictor_base::model::limits::{ERRORS_COLLECTED_MAX, ZONE_BYTES_MAX, ZONE_FILES_MAX};
use lictor_base::util::config_error::{ConfigError, SourceLocation};
use lictor_base::util::text::{self, TextDecodeError, TextErrorKind};

/// A file loaded by `$INCLUDE`.
#[derive(Clone, Debug)]
pub struct IncludedFile {
    /// The file's name in diagnostics. Files with equal names are treated as the same file.
    pub name: String,
    pub bytes: Vec<u8>,
}

/// Loads the files that `$INCLUDE` directives refer to.
pub trait IncludeResolver {
    /// Reads the file at `path`, which is included by the file named `from`.
    ///
    /// # Errors
    /// Returns the reason, which is displayed after "cannot be included: ".
    fn read(&mut self, path: &str, from: &str) -> Result<IncludedFile, String>;
}

/// A resolver that rejects every `$INCLUDE`.
#[derive(Clone, Copy, Debug)]
pub struct NoIncludes;

impl IncludeResolver for NoIncludes {
    fn read(&mut self, _path: &str, _from: &str) -> Result<IncludedFile, String> {
        Err("includes are not supported here".to_owned())
    }
}

/// A byte position in a zone file. Lines and columns are computed for all positions at once after
/// parsing, because rescanning the file for each error would take quadratic time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct SourceMark {
    /// Index of the source file. Every `$INCLUDE` gets a new index.
    pub(super) source: u32,
    /// Offset in bytes.
    pub(super) offset: u32,
}

/// An error or warning at a source position.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Diagnostic {
    pub(super) mark: SourceMark,
    pub(super) message: String,
    /// The position of a related record, such as an earlier one that conflicts. Its location is
    /// appended to the message.
    pub(super) related: Option<SourceMark>,
    pub(super) hint: Option<String>,
}

impl Diagnostic {
    pub(super) fn new(mark: SourceMark, text: impl Into<String>) -> Self {
        Self { mark, message: text.into(), related: None, hint: None }
    }

    /// Attaches the position of a related record, whose location is appended to the message.
    pub(super) fn related(self, related: SourceMark) -> Self {
        Self { related: Some(related), ..self }
    }

    pub(super) fn hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }
}

/// The first [`ERRORS_COLLECTED_MAX`] diagnostics in source order.
#[derive(Clone, Debug, Default)]
pub(super) struct DiagnosticList {
    entries: BTreeSet<Diagnostic>,
}

impl DiagnosticList {
    /// Adds a diagnostic. If this exceeds the limit, the last one in source order is dropped.
    pub(super) fn add(&mut self, diagnostic: Diagnostic) {
        self.entries.insert(diagnostic);
        if ERRORS_COLLECTED_MAX < self.entries.len() {
            self.entries.pop_last();
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns whether the limit is reached, so that diagnostics at later positions are dropped.
    pub(super) fn is_full(&self) -> bool {
        ERRORS_COLLECTED_MAX <= self.entries.len()
    }
}

/// A decoded source file.
struct SourceText {
    /// The file's name in diagnostics.
    name: Arc<str>,
    content: Arc<str>,
    /// The sorted offsets in `content` at which a byte of invalid UTF-8 was replaced with a `\DDD`
    /// escape. Each escape counts as one column, so that reported columns match the original file.
    escapes: Vec<usize>,
}

/// The source files of one zone.
#[derive(Default)]
pub(super) struct SourceMap {
    /// The decoded files, in the order in which they were opened.
    sources: Vec<SourceText>,
    bytes: usize,
}

impl SourceMap {
    /// Decodes and registers a file. Returns its index, and either its text or a diagnostic if it
    /// is not text or exceeds a limit.
    pub(super) fn add_file(
        &mut self,
        name: &str,
        bytes: &[u8],
    ) -> (u32, Result<Arc<str>, Diagnostic>) {
        let text = u32::try_from(self.sources.len()).unwrap_or(u32::MAX);
        let exceeds_limits = ZONE_BYTES_MAX < self.bytes.saturating_add(bytes.len())
            || ZONE_FILES_MAX <= self.sources.len();
        // If decoding fails, the text before the error is kept to compute its line and column.
        let readable = if exceeds_limits { &[] } else { bytes };
        let mut escapes = Vec::new();
        let (decoded, decode_error): (Arc<str>, _) = match text::decode(readable) {
            Ok(content) => (Arc::from(content), None),
            Err(TextDecodeError { kind: TextErrorKind::NotUtf8, .. })
                if fits_size_limit_when_escaped(readable) =>
            {
                (Arc::from(escape_invalid_utf8(readable, &mut escapes)), None)
            }
            Err(TextDecodeError { before, kind: decode_error }) => {
                (Arc::from(before), Some(decode_error))
            }
        };
        // Count the larger of the raw and the decoded size towards the zone's size limit. Decoding
        // can enlarge a file: two bytes of UTF-16 may become three bytes of UTF-8.
        self.bytes = self.bytes.saturating_add(bytes.len().max(decoded.len()));
        self.sources.push(SourceText {
            name: Arc::from(name),
            content: Arc::clone(&decoded),
            escapes,
        });
        let diagnostic = |at: usize, message: String, hint: &str| {
            let mark = SourceMark { source: text, offset: u32::try_from(at).unwrap_or(u32::MAX) };
            (text, Err(Diagnostic::new(mark, message).hint(hint)))
        };
        if ZONE_BYTES_MAX < self.bytes {
            let message = format!("the zone's files have more than {} MiB", ZONE_BYTES_MAX >> 20);
            return diagnostic(0, message, "split it into several zones");
        }
        if ZONE_FILES_MAX < self.sources.len() {
            let message = format!("more than {ZONE_FILES_MAX} files are included");
            return diagnostic(0, message, "combine them into fewer files");
        }
        match decode_error {
            Some(TextErrorKind::NulByte) => diagnostic(
                decoded.len(),
                TextErrorKind::NulByte.to_string(),
                "save the file as UTF-8, and write `\\000` for a zero byte",
            ),
            Some(TextErrorKind::NotUtf8) => diagnostic(
                decoded.len(),
                TextErrorKind::NotUtf8.to_string(),
                "save it as UTF-8, or write `\\DDD`",
            ),
            Some(decode_error) => {
                diagnostic(decoded.len(), decode_error.to_string(), decode_error.hint())
            }
            None => (text, Ok(decoded)),
        }
    }

    /// Resolves the positions of diagnostics to lines and columns, scanning each file once.
    pub(super) fn to_errors_with_locations(
        &self,
        diagnostics: &DiagnosticList,
    ) -> Vec<ConfigError> {
        let mut marks: BTreeSet<SourceMark> = BTreeSet::new();
        for diagnostic in &diagnostics.entries {
            marks.insert(diagnostic.mark);
            marks.extend(diagnostic.related);
        }
        let locations: BTreeMap<SourceMark, SourceLocation> =
            self.compute_locations(&marks).collect();
        let errors = diagnostics.entries.iter().filter_map(|diagnostic| {
            let mut text = diagnostic.message.clone();
            if let Some(related) = diagnostic.related.and_then(|related| locations.get(&related)) {
                text = format!("{text} {related}");
            }
            Some(ConfigError {
                other_source: None,
                location: Some(locations.get(&diagnostic.mark)?.clone()),
                message: text,
                hint: diagnostic.hint.clone(),
            })
        });
        errors.collect()
    }

    /// Computes the line and column of each source position in one pass, relying on the positions
    /// being sorted.
    fn compute_locations(
        &self,
        marks: &BTreeSet<SourceMark>,
    ) -> impl Iterator<Item = (SourceMark, SourceLocation)> {
        let mut text = u32::MAX;
        let mut line = 1_u32;
        let mut column = 1_u32;
        let mut before = 0_usize;
        marks.iter().filter_map(move |mark| {
            if mark.source != text {
                text = mark.source;
                line = 1;
                column = 1;
                before = 0;
            }
            let SourceText { name, content, escapes } =
                self.sources.get(usize::try_from(text).ok()?)?;
            let at = usize::try_from(mark.offset).ok()?.min(content.len());
            for (offset, ch) in content.get(before..at).unwrap_or_default().char_indices() {
                (line, column) = match ch {
                    '\n' => (line.saturating_add(1), 1),
                    _ if is_escape_digit(escapes, before + offset) => (line, column),
                    _ => (line, column.saturating_add(1)),
                };
            }
            before = at;
            Some((*mark, SourceLocation { source: Arc::clone(name), line, column }))
        })
    }
}

/// Replaces each byte of invalid UTF-8 with `\DDD` (RFC 1035 §5.1). Old zone files use Latin-1,
/// mostly in comments, and all other name servers accept them.
fn escape_invalid_utf8(bytes: &[u8], escapes: &mut Vec<usize>) -> String {
    let bytes = bytes.strip_prefix(text::UTF8_BOM).unwrap_or(bytes);
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(&text::replace_lone_carriage_returns(chunk.valid().into()));
        for byte in chunk.invalid() {
            escapes.push(text.len());
            // Writing to a String cannot fail.
            let _ = write!(text, "\\{byte:03}");
        }
    }
    text
}

fn fits_size_limit_when_escaped(bytes: &[u8]) -> bool {
    let invalid_bytes: usize = bytes.utf8_chunks().map(|chunk| chunk.invalid().len()).sum();
    bytes.len().saturating_add(invalid_bytes.saturating_mul(3)) <= ZONE_BYTES_MAX
}

/// Returns whether `offset` points to one of the three digits of a `\DDD` escape.
fn is_escape_digit(escapes: &[usize], offset: usize) -> bool {
    let after = escapes.partition_point(|escape| *escape < offset);
    let last = after.checked_sub(1).and_then(|index| escapes.get(index));
    last.is_some_and(|escape| offset - escape <= 3)
}
