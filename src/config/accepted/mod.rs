//! Records the files of the last configuration that an agent has accepted.
//!
//! The record lets a reload recognize a file that has been emptied, and lets an agent
//! [start](fallback) although a service file has become invalid. It has copies of only those files
//! that define nothing but services and checks.

pub(crate) mod fallback;

mod top_level_keys;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::{fmt, io};

use fs_err as fs;
use lictor_base::durable;
use serde::{Deserialize, Serialize};

use crate::error::{ConfigError, SourceLocation};
use crate::sources::ConfigFormat;

/// The files that a configuration was read from, by their names in messages.
#[derive(Clone, Default)]
pub struct ConfigFiles(pub(crate) BTreeMap<Arc<str>, ConfigFile>);

#[derive(Clone)]
pub(crate) struct ConfigFile {
    pub(crate) format: ConfigFormat,
    pub(crate) content: FileContent,
}

/// What a file defines. Both flags are false if it cannot be parsed.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct FileContent {
    /// Whether it defines a service or a check.
    pub(crate) has_definitions: bool,
    /// Whether it has any other top-level key.
    pub(crate) has_settings: bool,
    /// `None` if the file has settings, or cannot be read.
    pub(crate) text: Option<String>,
}

/// The stored record, by absolute path. Links are not resolved, because a deploy may change them.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct AcceptedFiles(BTreeMap<String, FileContent>);

impl FileContent {
    fn is_empty(&self) -> bool {
        self.text.as_ref().is_some_and(|text| text.trim().is_empty())
    }
}

impl ConfigFiles {
    /// Stores these files as the accepted ones. Only the agent's user can read the record, because a
    /// definition may contain a token.
    ///
    /// # Errors
    /// Returns an error if the data directory cannot be written.
    pub fn record_as_accepted(&self, data_dir: &Path) -> io::Result<()> {
        let files = self.0.iter().map(|(name, file)| (to_record_key(name), file.content.clone()));
        let bytes = serde_json::to_vec(&AcceptedFiles(files.collect()))?;
        let path = data_dir.join(RECORD_FILE);
        if fs::read(&path).is_ok_and(|stored| stored == bytes) {
            return Ok(());
        }
        durable::write_atomically(&path, &bytes)
    }

    /// Returns the names of the files that define a service or a check.
    #[must_use]
    pub fn list_defining_files(&self) -> Vec<String> {
        let files = self.0.iter().filter(|(_, file)| file.content.has_definitions);
        files.map(|(name, _)| name.to_string()).collect()
    }

    /// Returns a warning for each empty file, for a command that does not know their history.
    #[must_use]
    pub fn warn_about_empty_files(&self) -> Vec<String> {
        let empty = self.0.iter().filter(|(_, file)| file.content.is_empty());
        let text = "the file is empty, which an agent rejects if it has defined services or checks";
        empty.map(|(name, _)| format!("{name}: {text}")).collect()
    }

    /// Returns an error for each empty file that `had_definitions`. A command whose output is
    /// redirected into a file leaves it empty if it fails.
    pub fn find_emptied_files(&self, had_definitions: impl Fn(&str) -> bool) -> Vec<ConfigError> {
        let emptied =
            self.0.iter().filter(|(name, file)| file.content.is_empty() && had_definitions(name));
        let errors = emptied.map(|(name, file)| {
            let text = "the file is empty, but has defined services or checks until now";
            let hint = match file.format {
                ConfigFormat::Json => "to remove them, delete the file, or write `{}`",
                ConfigFormat::Hcl => "to remove them, delete the file, or write `{}` or a comment",
            };
            ConfigError::at(&SourceLocation::whole_source(name), text).with_hint(hint)
        });
        errors.collect()
    }
}

/// Omits the contents, which include secrets.
impl fmt::Debug for ConfigFiles {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_list().entries(self.0.keys()).finish()
    }
}

impl AcceptedFiles {
    /// Returns `None` if the record is missing or damaged. The next accepted configuration replaces it.
    fn read(data_dir: &Path) -> Option<Self> {
        serde_json::from_slice(&fs::read(data_dir.join(RECORD_FILE)).ok()?).ok()
    }

    fn get(&self, name: &str) -> Option<&FileContent> {
        self.0.get(&to_record_key(name))
    }
}

fn to_record_key(name: &str) -> String {
    std::path::absolute(name).map_or_else(|_| name.to_owned(), |path| path.display().to_string())
}

pub(crate) fn is_definition_key(key: &str) -> bool {
    ["service", "services", "check", "checks"].iter().any(|name| name.eq_ignore_ascii_case(key))
}

const RECORD_FILE: &str = "accepted-files.json";

#[cfg(test)]
mod tests;
