//! Reads configuration files, directories, `-hcl` fragments and flags, validates each, and merges
//! them in order.

#![expect(
    clippy::disallowed_methods,
    reason = "`ConfigError` already includes the path and adds its own hints"
)]

use std::ffi::OsStr;
use std::fmt;
use std::fs::{self, File};
use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use lictor_base::model::limits::{
    CONFIG_FILE_BYTES_MAX, CONFIG_FILES_MAX, KEY_PRINTED_CHARS_MAX, MAP_ENTRIES_MAX,
};
use lictor_base::util::text;

use crate::accepted::fallback::{Substitute, Substitutes};
use crate::accepted::{ConfigFile, ConfigFiles, FileContent, is_definition_key};
use crate::definition::service::SERVICE_SCHEMA;
use crate::error::{ConfigError, SourceLocation};
use crate::flags::flag_to_document;
use crate::named_paths::NamedPaths;
use crate::outline::{ConfigOutline, is_secret_key};
use crate::schema::ignore_reason::{self, IgnoredKeys};
use crate::schema::keys::CONFIG_SCHEMA;
use crate::schema::{self, InputOrigin, SchemaError, SchemaErrorKind};
use crate::security::exposure::world_readable_secrets_warning;
use crate::syntax::duplicates::{self, DuplicateKey};
use crate::syntax::value::{ConfigValue, ValueKind};
use crate::syntax::{hcl, json};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigFormat {
    Json,
    /// HCL version 1.
    Hcl,
}

/// The sources of a configuration. As in Consul, `-hcl` fragments override files, and other flags
/// override both.
#[derive(Clone, Debug, Default)]
pub struct ConfigSources {
    /// Whether `-dev` was given.
    pub dev: bool,
    /// The `-config-file` and `-config-dir` paths, in command-line order.
    pub paths: Vec<PathBuf>,
    /// The `-config-format` flag, which overrides detection by file extension.
    pub format: Option<ConfigFormat>,
    /// Whether the command has that flag, so that a hint may name it.
    pub has_format_flag: bool,
    /// The values of the `-hcl` flags.
    pub fragments: Vec<String>,
    pub flags: Vec<FlagSetting>,
}

/// A command-line flag that sets one configuration key.
#[derive(Clone, Debug)]
pub struct FlagSetting {
    /// The flag as the user wrote it, such as `-dns-port`. Used in error messages.
    pub flag: String,
    /// The dotted key that the flag sets, such as `ports.dns`. For a list key, the value is
    /// appended.
    pub key: String,
    /// The raw value, parsed according to the key's type. A map entry is written as `name:value`.
    pub value: String,
}

impl ConfigSources {
    /// Returns whether a file in a configuration directory is loaded: it has a known extension, or
    /// `-config-format` is set.
    #[must_use]
    pub fn should_load_file(&self, path: &Path) -> bool {
        self.format.or_else(|| format_from_extension(path)).is_some() && !is_tool_artifact(path)
    }

    /// Returns the skipped files that were probably meant as configuration, unlike certificates,
    /// scripts and backups.
    #[must_use]
    pub fn find_ignored_files(&self) -> Vec<PathBuf> {
        let entries = self.paths.iter().flat_map(fs::read_dir).flatten().flatten();
        let is_ignored = |path: &PathBuf| {
            let name = path.to_string_lossy().to_ascii_lowercase();
            !self.should_load_file(path)
                && !is_tool_artifact(path)
                && UNSUPPORTED_SUFFIXES.iter().any(|it| name.ends_with(it))
        };
        let mut paths: Vec<_> = entries.map(|entry| entry.path()).filter(is_ignored).collect();
        paths.sort();
        paths
    }
}

/// The merged document of all sources, with the errors and warnings from reading them.
#[derive(Clone)]
pub(crate) struct MergedSources {
    pub(crate) root: ConfigValue,
    pub(crate) outline: ConfigOutline,
    pub(crate) errors: Vec<ConfigError>,
    pub(crate) warnings: Vec<String>,
    /// One line per world-readable file that contains secrets.
    pub(crate) permission_warnings: Vec<String>,
    pub(crate) files: ConfigFiles,
    no_effect_keys: IgnoredKeys,
}

/// Omits the contents, which include secrets.
impl fmt::Debug for MergedSources {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("MergedSources")
    }
}

pub(crate) fn read_and_merge(sources: &ConfigSources, substitutes: &Substitutes) -> MergedSources {
    let location = SourceLocation::whole_source(&Arc::from("configuration"));
    let root = ConfigValue { kind: ValueKind::Object(Vec::new()), location };
    let mut merged = MergedSources {
        root: root.clone(),
        outline: ConfigOutline::default(),
        errors: Vec::new(),
        warnings: Vec::new(),
        permission_warnings: Vec::new(),
        files: ConfigFiles::default(),
        no_effect_keys: IgnoredKeys::new(),
    };
    let named = NamedPaths::new(&sources.paths, |path| fs::canonicalize(path).ok());
    for (index, path) in sources.paths.iter().enumerate() {
        for (file, format) in merged.list_files(path, sources) {
            // A file that is named twice is read once, and still overrides the files in between.
            if !named.is_named_after(&file, index) {
                merged.add_file(&file, format, substitutes);
            }
        }
    }
    let files = std::mem::replace(&mut merged.root, root);
    for (index, fragment) in sources.fragments.iter().enumerate() {
        let name = match sources.fragments.len() {
            1 => "-hcl".to_owned(),
            _ => format!("-hcl ({})", index + 1),
        };
        merged.add_bytes(&Arc::from(name), fragment.as_bytes(), ConfigFormat::Hcl);
    }
    for flag in &sources.flags {
        let document = flag_to_document(flag);
        merged.add_document(document);
    }
    merged.outline = ConfigOutline::new(&files, &merged.root);
    let flags = std::mem::replace(&mut merged.root, files);
    merged.root.merge(flags);
    merged.warnings.extend(ignore_reason::format_warnings(&merged.no_effect_keys));
    merged
}

impl MergedSources {
    /// Lists the files of a path from the command line. A file of unknown format is an error.
    fn list_files(&mut self, path: &Path, sources: &ConfigSources) -> Vec<(PathBuf, ConfigFormat)> {
        let error =
            match (fs::metadata(path), sources.format.or_else(|| format_from_extension(path))) {
                (Ok(metadata), _) if metadata.is_dir() => match list_dir(path) {
                    Ok(entries) => return self.select_files(entries, sources.format),
                    Err(error) => error,
                },
                (_, Some(format)) => return vec![(path.to_owned(), format)],
                (Ok(_), None) => {
                    let text = "the file name does not end in `.json` or `.hcl`";
                    let hint = if sources.has_format_flag {
                        "rename it, or pass `-config-format json` or `hcl`"
                    } else {
                        "rename it"
                    };
                    ConfigError::at(&file_location(path), text).with_hint(hint)
                }
                (Err(error), None) => io_error(path, &error),
            };
        self.errors.push(error);
        Vec::new()
    }

    /// Selects the configuration files among a directory's entries. Subdirectories are skipped.
    fn select_files(
        &mut self,
        entries: Vec<PathBuf>,
        format: Option<ConfigFormat>,
    ) -> Vec<(PathBuf, ConfigFormat)> {
        let mut files = Vec::new();
        for file in entries.into_iter().filter(|it| !is_tool_artifact(it)) {
            match format.or_else(|| format_from_extension(&file)) {
                _ if file.is_dir() => {
                    let text = format!("{}: skipped, subdirectories are not read", file.display());
                    self.warnings.extend(may_contain_configuration(&file).then_some(text));
                }
                None if file.extension().is_some_and(is_companion_extension) => {}
                // Such a file is never opened, so it causes no error even if it is unreadable.
                None => self.warnings.push(format!(
                    "{}: skipped, its name does not end in `.json` or `.hcl`",
                    file.display()
                )),
                Some(format) => files.push((file, format)),
            }
        }
        files
    }

    fn add_file(&mut self, path: &Path, format: ConfigFormat, substitutes: &Substitutes) {
        let source: Arc<str> = Arc::from(path.display().to_string());
        let (bytes, format) = match substitutes.get(&source) {
            Some(Substitute::Nothing) => return,
            // The HCL parser also reads JSON.
            Some(Substitute::Text(text)) => (Ok(text.as_bytes().to_vec()), ConfigFormat::Hcl),
            None => (read_file_bounded(path, &source, CONFIG_FILE_BYTES_MAX), format),
        };
        let content = match bytes {
            Ok(bytes) => self.add_bytes(&source, &bytes, format),
            Err(error) => {
                self.errors.push(error);
                FileContent::default()
            }
        };
        self.files.0.insert(source, ConfigFile { format, content });
    }

    fn add_bytes(&mut self, source: &Arc<str>, bytes: &[u8], format: ConfigFormat) -> FileContent {
        let text = match text::decode(bytes) {
            Ok(text) => text,
            Err(error) => {
                let at = ConfigError::at(&error.location(source), error.kind.to_string());
                self.errors.push(at.with_hint(error.kind.hint()));
                // Keys are ASCII, so this shows them in any encoding.
                let text = Some(String::from_utf8_lossy(bytes).replace('\0', ""));
                return FileContent {
                    text: text.filter(|it| !it.is_empty()),
                    ..FileContent::default()
                };
            }
        };
        let mut content = FileContent::default();
        match parse_document(source, &text, format) {
            Ok(Some(document)) => {
                for field in document.fields() {
                    let is_definition = is_definition_key(&field.key);
                    content.has_settings |= !is_definition;
                    content.has_definitions |= is_definition
                        && !matches!(&field.value.kind, ValueKind::List(items) if items.is_empty());
                }
                let document = self.merge_duplicates_and_warn(document, format);
                self.add_document(document);
            }
            Ok(None) => {}
            Err(error) => self.errors.push(error),
        }
        FileContent { text: (!content.has_settings).then(|| text.into_owned()), ..content }
    }

    /// Merges the document's duplicate keys and warns about them.
    fn merge_duplicates_and_warn(
        &mut self,
        mut document: ConfigValue,
        format: ConfigFormat,
    ) -> ConfigValue {
        let mut duplicates = Vec::new();
        duplicates::merge_duplicate_keys(&mut document, format, &mut duplicates);
        self.warn_of_duplicates(&duplicates);
        document
    }

    /// Validates a document and merges it over the earlier sources.
    fn add_document(&mut self, document: ConfigValue) {
        let missing_block = missing_definition_block(&document);
        let (value, validator) =
            schema::validate_document(InputOrigin::Operator, document, &CONFIG_SCHEMA);
        self.errors.extend(validator.errors.iter().map(|violation| {
            let error = to_config_error(violation);
            match (missing_block, &violation.kind, violation.path.as_slice()) {
                (Some(block), SchemaErrorKind::UnknownKey { .. }, [_]) => error.with_hint(format!(
                    "this looks like a request body for the HTTP API; in a configuration file, \
                     wrap it in `{block}`: `{{\"{block}\": {{…}}}}`"
                )),
                _ => error,
            }
        }));
        self.warn_of_duplicates(&validator.duplicates);
        self.no_effect_keys.extend(validator.no_effect_keys);
        let file = Path::new(&*value.location.source);
        self.permission_warnings.extend(world_readable_secrets_warning(file, &value));
        self.root.merge(pluralize_service_and_check_keys(value));
    }

    fn warn_of_duplicates(&mut self, duplicates: &[DuplicateKey]) {
        self.warnings.extend(duplicates.iter().map(ToString::to_string));
    }
}

/// Returns the entries of a directory in name order.
fn list_dir(path: &Path) -> Result<Vec<PathBuf>, ConfigError> {
    let entries = fs::read_dir(path).and_then(|entries| {
        entries
            .take(CONFIG_FILES_MAX + 1)
            .map(|entry| Ok(entry?.path()))
            .collect::<Result<Vec<_>, _>>()
    });
    let mut entries = entries.map_err(|error| io_error(path, &error))?;
    if entries.len() > CONFIG_FILES_MAX {
        let text = format!("more than {CONFIG_FILES_MAX} files in one directory");
        return Err(ConfigError::at(&file_location(path), text));
    }
    entries.sort();
    Ok(entries)
}

/// Returns `None` for an empty file, which Consul treats as an empty document.
fn parse_document(
    source: &Arc<str>,
    text: &str,
    format: ConfigFormat,
) -> Result<Option<ConfigValue>, ConfigError> {
    // Check the size again after decoding: a two-byte UTF-16 character may take three bytes in UTF-8.
    if CONFIG_FILE_BYTES_MAX < u64::try_from(text.len()).unwrap_or(u64::MAX) {
        return Err(too_large_error(source, CONFIG_FILE_BYTES_MAX));
    }
    match format {
        _ if text.trim().is_empty() => Ok(None),
        ConfigFormat::Json => json::parse_json(source, text).map(Some),
        ConfigFormat::Hcl => hcl::parse_hcl(source, text).map(Some),
    }
}

/// Moves `service` and `check` into the `services` and `checks` lists, so that definitions from
/// several files accumulate.
fn pluralize_service_and_check_keys(mut value: ConfigValue) -> ConfigValue {
    let ValueKind::Object(entries) = &mut value.kind else { return value };
    for (singular, plural) in [("service", "services"), ("check", "checks")] {
        let Some(at) = entries.iter().position(|entry| entry.key == singular) else { continue };
        let mut entry = entries.remove(at);
        match entries.iter_mut().find(|entry| entry.key == plural) {
            Some(list) => list.value.merge(entry.value),
            None => {
                plural.clone_into(&mut entry.key);
                entries.push(entry);
            }
        }
    }
    value
}

fn is_service_or_check_key(key: &str) -> bool {
    ["service", "check"].iter().any(|name| name.eq_ignore_ascii_case(key))
}

/// Returns the block that should enclose `document`, if the document is a bare service or check
/// definition as the HTTP API accepts it.
fn missing_definition_block(document: &ConfigValue) -> Option<&'static str> {
    let ValueKind::Object(fields) = &document.kind else { return None };
    let has_key = |key: &str| fields.iter().any(|field| field.key.eq_ignore_ascii_case(key));
    let has_agent_setting = fields.iter().any(|field| {
        CONFIG_SCHEMA.find_key(&field.key).is_some()
            && SERVICE_SCHEMA.find_key(&field.key).is_none()
    });
    let block = if has_key("ttl") || has_key("interval") { "check" } else { "service" };
    (has_key("name") && !has_agent_setting).then_some(block)
}

/// Converts a schema violation to the error reported for configuration files.
pub(crate) fn to_config_error(violation: &SchemaError) -> ConfigError {
    let path: String = violation.path.join(".").chars().take(KEY_PRINTED_CHARS_MAX).collect();
    match &violation.kind {
        SchemaErrorKind::UnknownKey { nearest, is_object } => {
            let error =
                ConfigError::at(&violation.location, format!("invalid config key `{path}`"));
            match (nearest, is_object, violation.path.as_slice()) {
                (Some(nearest), _, _) => error.with_hint(format!("did you mean `{nearest}`?")),
                (None, true, [block, label]) if is_service_or_check_key(block) => error.with_hint(
                    format!("a block label does not set the name; write `{block} {{ name = \"{label}\" … }}`"),
                ),
                (None, _, _) => error,
            }
        }
        SchemaErrorKind::WrongType { expected, found, .. } => {
            let found_name = match &found.kind {
                ValueKind::Number(raw) if !violation.path.iter().any(|key| is_secret_key(key)) => {
                    format!("`{raw}`")
                }
                _ => found.kind_name().to_owned(),
            };
            let subject = if path.is_empty() { "the file".to_owned() } else { format!("`{path}`") };
            let text = format!("{subject} must be {expected}, but is {found_name}");
            ConfigError::at(&violation.location, text)
        }
        SchemaErrorKind::TooManyEntries(entries) => {
            let text = format!("`{path}` has {entries} entries, {MAP_ENTRIES_MAX} are allowed");
            ConfigError::at(&violation.location, text)
        }
        SchemaErrorKind::DuplicateKey(before) => ConfigError::at(
            &violation.location,
            format!("`{path}` is set twice, first at {before}"),
        ),
        SchemaErrorKind::InvalidDuration { error, .. } => {
            ConfigError::at(&violation.location, format!("`{path}`: {error}"))
        }
    }
}

/// Reads a regular file of at most `bytes_max` bytes.
pub(super) fn read_file_bounded(
    path: &Path,
    source: &Arc<str>,
    bytes_max: u64,
) -> Result<Vec<u8>, ConfigError> {
    // Check the file type before opening, because opening a FIFO blocks until it has a writer.
    let metadata = fs::metadata(path).map_err(|error| io_error(path, &error))?;
    if !metadata.is_file() {
        return Err(ConfigError::at(&SourceLocation::whole_source(source), "not a regular file"));
    }
    if bytes_max < metadata.len() {
        return Err(too_large_error(source, bytes_max));
    }
    let file = File::open(path).map_err(|error| io_error(path, &error))?;
    let mut bytes = Vec::new();
    // Limit the read too, in case the file has grown since the size check.
    let mut bounded = file.take(bytes_max + 1);
    bounded.read_to_end(&mut bytes).map_err(|error| io_error(path, &error))?;
    if bytes_max < u64::try_from(bytes.len()).unwrap_or(u64::MAX) {
        return Err(too_large_error(source, bytes_max));
    }
    Ok(bytes)
}

fn too_large_error(source: &Arc<str>, bytes_max: u64) -> ConfigError {
    let text = format!("larger than {} MiB", bytes_max / (1024 * 1024));
    ConfigError::at(&SourceLocation::whole_source(source), text)
        .with_hint("split it into several files")
}

fn format_from_extension(path: &Path) -> Option<ConfigFormat> {
    match path.extension()?.to_str()?.to_ascii_lowercase().as_str() {
        "json" => Some(ConfigFormat::Json),
        "hcl" => Some(ConfigFormat::Hcl),
        _ => None,
    }
}

/// Returns whether a file is the lock of Emacs, or the metadata that macOS adds to an archive.
fn is_tool_artifact(path: &Path) -> bool {
    let name = path.file_name().map_or_default(OsStr::as_encoded_bytes);
    name.starts_with(b".#") || name.starts_with(b"._")
}

/// Ignores hidden directories, to which the files of a Kubernetes volume link.
fn may_contain_configuration(dir: &Path) -> bool {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten().take(CONFIG_FILES_MAX);
    let mut paths = [dir.to_owned()].into_iter().chain(entries.map(|entry| entry.path()));
    !dir.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
        && paths.any(|path| format_from_extension(&path).is_some())
}

/// Returns whether such files commonly accompany a configuration.
fn is_companion_extension(extension: &OsStr) -> bool {
    ["pem", "crt", "key", "env", "token", "sh"].iter().any(|it| extension == *it)
}

/// Returns a location that refers to the whole file.
pub(super) fn file_location(path: &Path) -> SourceLocation {
    SourceLocation::whole_source(&Arc::from(path.display().to_string()))
}

/// Converts an I/O error on `path` to a `ConfigError`.
pub(super) fn io_error(path: &Path, error: &std::io::Error) -> ConfigError {
    let location = file_location(path);
    match error.kind() {
        ErrorKind::NotFound => ConfigError::at(&location, "no such file or directory"),
        ErrorKind::PermissionDenied => {
            ConfigError::at(&location, "cannot be read: permission denied")
                .with_hint("give this user read permission")
        }
        _ if error.raw_os_error() == Some(nix::libc::ELOOP) => {
            ConfigError::at(&location, "cannot be read: too many levels of symbolic links")
        }
        _ => ConfigError::at(&location, format!("cannot be read: {error}")),
    }
}

const UNSUPPORTED_SUFFIXES: [&str; 9] =
    [".yaml", ".yml", ".toml", ".conf", ".cfg", ".jsonc", ".json5", ".json.txt", ".hcl.txt"];
