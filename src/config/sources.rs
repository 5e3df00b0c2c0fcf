//! Files, folders, fragments and flags → one document: read within bounds, checked each, merged in order.

#![expect(
    clippy::disallowed_methods,
    reason = "a Fault's place names the path already, and the hints are ours"
)]

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use lictor_base::model::limits::{
    CONFIG_FILE_BYTES_MAX, CONFIG_FILES_MAX, KEY_PRINTED_CHARS_MAX, MAP_ENTRIES_MAX,
};
use lictor_base::model::text;

use crate::exposure::readable_secrets;
use crate::fault::{ConfigError, SourceLocation};
use crate::flags::flag_document;
use crate::keys::CONFIG;
use crate::outline::{Outline, is_secret_key};
use crate::repeats::{self, Repeated};
use crate::schema::{self, Author, Misfit, SchemaFlaw};
use crate::value::{Kind, Value};
use crate::{hcl, json};

/// In which language a file is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Language {
    Json,
    /// HCL 1.
    Hcl,
}

/// Where configuration comes from, in the order in which later ones win (Consul's).
#[derive(Clone, Debug, Default)]
pub struct Sources {
    /// `-dev`.
    pub dev: bool,
    /// `-config-file` and `-config-dir`, in the order of the command line.
    pub paths: Vec<PathBuf>,
    /// `-config-format`: for files whose name does not say.
    pub format: Option<Language>,
    /// `-hcl` fragments.
    pub fragments: Vec<String>,
    /// Flags that state one setting each.
    pub flags: Vec<FlagSetting>,
}

/// A flag as a setting.
#[derive(Clone, Debug)]
pub struct FlagSetting {
    /// As the user wrote it, for errors: `-dns-port`.
    pub flag: String,
    /// The key that it sets, dotted: `ports.dns`. A list key is appended to.
    pub key: String,
    /// Its text; the key's type decides how it is read. A map takes `name:value`.
    pub value: String,
}

impl Sources {
    /// Whether a file of a folder is read: its name says that it is a configuration, or `-config-format` does.
    #[must_use]
    pub fn reads(&self, path: &Path) -> bool {
        self.format.or_else(|| format_of(path)).is_some()
    }
}

/// What all sources say together.
pub(crate) struct Gathered {
    pub(crate) root: Value,
    pub(crate) outline: Outline,
    /// What is wrong with the sources.
    pub(crate) faults: Vec<ConfigError>,
    /// What should be said of them.
    pub(crate) warnings: Vec<String>,
    /// A line for each file with secrets that everybody on this machine may read.
    pub(crate) exposed: Vec<String>,
    /// Keys that are stated and have no effect, dotted, each once.
    idle: BTreeSet<String>,
}

/// Reads and merges all sources.
pub(crate) fn gather(sources: &Sources) -> Gathered {
    let place = SourceLocation::whole_source(&Arc::from("configuration"));
    let root = Value { kind: Kind::Object(Vec::new()), place };
    let mut all = Gathered {
        root: root.clone(),
        outline: Outline::default(),
        faults: Vec::new(),
        warnings: Vec::new(),
        exposed: Vec::new(),
        idle: BTreeSet::new(),
    };
    for path in &sources.paths {
        all.path(path, sources.format);
    }
    let files = std::mem::replace(&mut all.root, root);
    for (index, fragment) in sources.fragments.iter().enumerate() {
        let name = match sources.fragments.len() {
            1 => "-hcl".to_owned(),
            _ => format!("-hcl ({})", index + 1),
        };
        all.text(&Arc::from(name), fragment.as_bytes(), Language::Hcl);
    }
    for flag in &sources.flags {
        let document = flag_document(flag);
        all.document(document);
    }
    all.outline = Outline::new(&files, &all.root);
    let flags = std::mem::replace(&mut all.root, files);
    all.root.merge(flags);
    all.warnings.extend(idle_text(&all.idle));
    all
}

impl Gathered {
    /// A path of the command line: a folder, or a file that must be one.
    fn path(&mut self, path: &Path, format: Option<Language>) {
        match fs::metadata(path) {
            Ok(metadata) if metadata.is_dir() => self.folder(path, format),
            Ok(_) => match format.or_else(|| format_of(path)) {
                Some(format) => self.file(path, format),
                None => {
                    let text = "the file's name ends neither in `.json` nor in `.hcl`";
                    let hint = "rename it, or say `-config-format json` or `hcl`";
                    self.faults.push(ConfigError::at(&whole(path), text).with_hint(hint));
                }
            },
            Err(fault) => self.faults.push(io_fault(path, &fault)),
        }
    }

    /// The files of a folder in the order of their names; no folders in it.
    fn folder(&mut self, path: &Path, format: Option<Language>) {
        let entries = match fs::read_dir(path) {
            Ok(entries) => entries,
            Err(fault) => return self.faults.push(io_fault(path, &fault)),
        };
        let mut files = Vec::new();
        for entry in entries {
            match entry {
                Ok(entry) => files.push(entry.path()),
                Err(fault) => self.faults.push(io_fault(path, &fault)),
            }
            if CONFIG_FILES_MAX < files.len() {
                let text = format!("more than {CONFIG_FILES_MAX} files in one folder");
                return self.faults.push(ConfigError::at(&whole(path), text));
            }
        }
        files.sort();
        for file in files {
            match (format.or_else(|| format_of(&file)), fs::metadata(&file)) {
                // A folder's other files are nobody's mistake, even those that cannot be read.
                (None, _) => self.warnings.push(format!(
                    "{}: skipped, its name ends neither in `.json` nor in `.hcl`",
                    file.display()
                )),
                (Some(_), Ok(metadata)) if metadata.is_dir() => self
                    .warnings
                    .push(format!("{}: skipped, folders in folders are not read", file.display())),
                (Some(format), Ok(_)) => self.file(&file, format),
                (Some(_), Err(fault)) => self.faults.push(io_fault(&file, &fault)),
            }
        }
    }

    fn file(&mut self, path: &Path, format: Language) {
        let source: Arc<str> = Arc::from(path.display().to_string());
        match read_bytes(path, &source, CONFIG_FILE_BYTES_MAX) {
            Ok(bytes) => self.text(&source, &bytes, format),
            Err(fault) => self.faults.push(fault),
        }
    }

    fn text(&mut self, source: &Arc<str>, bytes: &[u8], format: Language) {
        let (text, damage) = match text::decode(bytes) {
            Ok(text) => (text, None),
            Err(fault) => {
                let (place, flaw) = (fault.location(source), fault.kind);
                let fault = ConfigError::at(&place, flaw.to_string()).with_hint(flaw.hint());
                // Consul takes what is no UTF-8 in JSON, but not in HCL.
                if (flaw, format) != (text::TextErrorKind::NotUtf8, Language::Json) {
                    return self.faults.push(fault);
                }
                (text::decode_lossy(bytes), Some(fault))
            }
        };
        // Asked again: a character of two bytes in UTF-16 may have three in UTF-8.
        if CONFIG_FILE_BYTES_MAX < u64::try_from(text.len()).unwrap_or(u64::MAX) {
            return self.faults.push(too_large(source, CONFIG_FILE_BYTES_MAX));
        }
        // Consul takes an empty file for an empty document.
        if text.trim().is_empty() {
            return;
        }
        let parsed = match format {
            Language::Json => json::parse(source, &text),
            Language::Hcl => hcl::parse(source, &text),
        };
        let parsed = parsed.map(|document| self.settled(document, format));
        match (parsed, damage) {
            (Ok(document), None) => self.document(document),
            (Ok(document), Some(ConfigError { location: Some(place), message: text, .. })) => {
                self.warnings.push(format!(
                    "{place}: {text}: what is no character is read as `\u{fffd}`; save the file as UTF-8"
                ));
                self.document(document);
            }
            // In other encodings a character may hold the byte of a quotation mark or backslash.
            (_, Some(fault)) | (Err(fault), None) => self.faults.push(fault),
        }
    }

    /// A document that states each key once, with a warning of those that it stated twice.
    fn settled(&mut self, mut document: Value, format: Language) -> Value {
        let mut repeated = Vec::new();
        repeats::settle(&mut document, format, &mut repeated);
        self.warn_of_repeated(&repeated);
        document
    }

    /// Checks a document and lays it over what there is.
    fn document(&mut self, document: Value) {
        let (value, findings) = schema::check(Author::Operator, document, &CONFIG);
        self.faults.extend(findings.misfits.iter().map(fault_of));
        self.warn_of_repeated(&findings.repeated);
        self.idle.extend(findings.idle);
        let file = Path::new(&*value.place.source);
        self.exposed.extend(readable_secrets(file, &value));
        self.root.merge(singular_to_plural(value));
    }

    fn warn_of_repeated(&mut self, repeated: &[Repeated]) {
        self.warnings.extend(repeated.iter().map(ToString::to_string));
    }
}

/// One line for all keys without effect, since a file for other versions may hold dozens.
fn idle_text(idle: &BTreeSet<String>) -> Option<String> {
    let keys: Vec<String> = idle.iter().map(|key| format!("`{key}`")).collect();
    match keys.as_slice() {
        [] => None,
        [key] => Some(format!("{key} is accepted but has no effect")),
        _ => Some(format!("{} are accepted but have no effect", keys.join(", "))),
    }
}

/// `service` and `check` are one more of `services` and `checks`: several files may each hold one.
fn singular_to_plural(mut value: Value) -> Value {
    let Kind::Object(entries) = &mut value.kind else { return value };
    for (single, several) in [("service", "services"), ("check", "checks")] {
        let Some(at) = entries.iter().position(|entry| entry.key == single) else { continue };
        let mut entry = entries.remove(at);
        match entries.iter_mut().find(|entry| entry.key == several) {
            Some(list) => list.value.merge(entry.value),
            None => {
                several.clone_into(&mut entry.key);
                entries.push(entry);
            }
        }
    }
    value
}

fn is_definition(key: &str) -> bool {
    ["service", "check"].iter().any(|known| known.eq_ignore_ascii_case(key))
}

/// A misfit in our words.
pub(crate) fn fault_of(misfit: &Misfit) -> ConfigError {
    let path: String = misfit.path.join(".").chars().take(KEY_PRINTED_CHARS_MAX).collect();
    match &misfit.flaw {
        SchemaFlaw::UnknownKey { nearest, is_object } => {
            let fault = ConfigError::at(&misfit.place, format!("invalid config key `{path}`"));
            match (nearest, is_object, misfit.path.as_slice()) {
                (Some(nearest), _, _) => fault.with_hint(format!("did you mean `{nearest}`?")),
                (None, true, [block, label]) if is_definition(block) => fault.with_hint(format!(
                    "a label is no name; write `{block} {{ name = \"{label}\" … }}`"
                )),
                (None, _, _) => fault,
            }
        }
        SchemaFlaw::WrongType { expected, found, .. } => {
            let found_name = match &found.kind {
                Kind::Number(raw) if !misfit.path.iter().any(|key| is_secret_key(key)) => {
                    format!("`{raw}`")
                }
                _ => found.kind_name().to_owned(),
            };
            let subject = if path.is_empty() { "the file".to_owned() } else { format!("`{path}`") };
            let text = format!("{subject} must be {expected}, but is {found_name}");
            ConfigError::at(&misfit.place, text)
        }
        SchemaFlaw::TooMany(entries) => {
            let text = format!("`{path}` has {entries} entries, {MAP_ENTRIES_MAX} are allowed");
            ConfigError::at(&misfit.place, text)
        }
        SchemaFlaw::Repeated(before) => {
            ConfigError::at(&misfit.place, format!("`{path}` is stated twice, first at {before}"))
        }
        SchemaFlaw::Duration { fault, .. } => {
            ConfigError::at(&misfit.place, format!("`{path}`: {fault}"))
        }
    }
}

/// Reads a regular file of at most so many bytes.
pub(super) fn read_bytes(
    path: &Path,
    source: &Arc<str>,
    bytes_max: u64,
) -> Result<Vec<u8>, ConfigError> {
    // Asked before it is opened: opening a pipe would wait for a writer.
    let metadata = fs::metadata(path).map_err(|fault| io_fault(path, &fault))?;
    if !metadata.is_file() {
        return Err(ConfigError::at(&SourceLocation::whole_source(source), "not a regular file"));
    }
    if bytes_max < metadata.len() {
        return Err(too_large(source, bytes_max));
    }
    let file = File::open(path).map_err(|fault| io_fault(path, &fault))?;
    let mut bytes = Vec::new();
    // Bounded once more: it may have grown.
    let mut bounded = file.take(bytes_max + 1);
    bounded.read_to_end(&mut bytes).map_err(|fault| io_fault(path, &fault))?;
    if bytes_max < u64::try_from(bytes.len()).unwrap_or(u64::MAX) {
        return Err(too_large(source, bytes_max));
    }
    Ok(bytes)
}

fn too_large(source: &Arc<str>, bytes_max: u64) -> ConfigError {
    let text = format!("larger than {} MiB", bytes_max / (1024 * 1024));
    ConfigError::at(&SourceLocation::whole_source(source), text)
        .with_hint("split it into several files")
}

fn format_of(path: &Path) -> Option<Language> {
    match path.extension()?.to_str()?.to_ascii_lowercase().as_str() {
        "json" => Some(Language::Json),
        "hcl" => Some(Language::Hcl),
        _ => None,
    }
}

/// A file as a whole.
pub(super) fn whole(path: &Path) -> SourceLocation {
    SourceLocation::whole_source(&Arc::from(path.display().to_string()))
}

/// Why a file or folder could not be had, in our words.
pub(super) fn io_fault(path: &Path, fault: &std::io::Error) -> ConfigError {
    let place = whole(path);
    match fault.kind() {
        ErrorKind::NotFound => ConfigError::at(&place, "no such file or folder"),
        ErrorKind::PermissionDenied => ConfigError::at(&place, "cannot be read: permission denied")
            .with_hint("let this user read it"),
        _ if fault.raw_os_error() == Some(nix::libc::ELOOP) => {
            ConfigError::at(&place, "cannot be read: its symbolic links lead in a circle")
        }
        _ => ConfigError::at(&place, format!("cannot be read: {fault}")),
    }
}
