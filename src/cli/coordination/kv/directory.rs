//! Reads the files of a directory as keys, for `lictor kv sync`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read as _;
use std::path::{Path, PathBuf};

use fs_err as fs;
use lictor_base::model::limits::KV_VALUE_SETTING_MAX;

use crate::error::CliError;

/// All paths are relative to the directory.
#[derive(Default)]
pub(super) struct KeyDirectory {
    pub(super) files: BTreeMap<String, Vec<u8>>,
    /// The paths that are not read, although they are not hidden, with the reasons.
    pub(super) skipped: BTreeMap<String, &'static str>,
}

struct DirectoryWalk {
    root: PathBuf,
    /// The resolved directories that contain the current entry.
    ancestors: BTreeSet<PathBuf>,
    entry_count: usize,
    found: KeyDirectory,
}

impl KeyDirectory {
    pub(super) fn read(path: &Path) -> Result<Self, CliError> {
        let root = fs::canonicalize(path).map_err(CliError::File)?;
        if !root.is_dir() {
            return Err(CliError::Message(format!("Error! {} is not a directory", path.display())));
        }
        let mut walk = DirectoryWalk {
            root: root.clone(),
            ancestors: BTreeSet::new(),
            entry_count: 0,
            found: Self::default(),
        };
        walk.visit_directory(&root, "")?;
        Ok(walk.found)
    }

    /// Returns whether a file at `path` would be skipped, so that its absence means nothing.
    pub(super) fn would_skip(&self, path: &str) -> bool {
        let mut parents =
            path.match_indices('/').filter_map(|(at, _)| path.get(..at)).chain([path]);
        path.split('/').any(is_hidden) || parents.any(|it| self.skipped.contains_key(it))
    }
}

impl DirectoryWalk {
    fn visit_directory(&mut self, directory: &Path, folder: &str) -> Result<(), CliError> {
        self.ancestors.insert(directory.to_owned());
        for entry in fs::read_dir(directory).map_err(CliError::File)? {
            let entry = entry.map_err(CliError::File)?;
            let name = entry.file_name();
            if is_hidden(&name.to_string_lossy()) {
                continue;
            }
            let Some(name) = name.to_str().filter(|it| !it.contains(char::is_control)) else {
                let path = entry.path();
                let path = path.as_os_str().as_encoded_bytes().escape_ascii();
                return Err(CliError::Message(format!(
                    "Error! The name of \"{path}\" is not printable UTF-8"
                )));
            };
            self.entry_count += 1;
            if self.entry_count > ENTRIES_MAX {
                return Err(CliError::Message(format!(
                    "Error! The directory has more than {ENTRIES_MAX} entries"
                )));
            }
            self.visit_entry(&entry, format!("{folder}{name}"))?;
        }
        self.ancestors.remove(directory);
        Ok(())
    }

    fn visit_entry(&mut self, entry: &fs::DirEntry, relative: String) -> Result<(), CliError> {
        let mut path = entry.path();
        let mut kind = entry.file_type().map_err(CliError::File)?;
        if kind.is_symlink() {
            match self.resolve_link(&path) {
                Ok(target) => path = target,
                Err(reason) => {
                    self.found.skipped.insert(relative, reason);
                    return Ok(());
                }
            }
            kind = fs::metadata(&path).map_err(CliError::File)?.file_type();
        }
        if kind.is_dir() {
            self.visit_directory(&path, &format!("{relative}/"))?;
        } else if kind.is_file() {
            self.found.files.insert(relative, read_value(&path)?);
        } else {
            self.found.skipped.insert(relative, "it is not a regular file");
        }
        Ok(())
    }

    /// Returns the target of a link, or the reason not to follow it.
    fn resolve_link(&self, link: &Path) -> Result<PathBuf, &'static str> {
        let target = fs::canonicalize(link).map_err(|_| "it is a broken link")?;
        let inside =
            target.strip_prefix(&self.root).map_err(|_| "it links out of the directory")?;
        // `.git/config`, for example, may contain a credential.
        if inside.iter().any(|name| is_hidden(&name.to_string_lossy())) {
            return Err("it links to a hidden file");
        }
        if self.ancestors.contains(&target) {
            return Err("it links to a directory that contains it");
        }
        Ok(target)
    }
}

fn is_hidden(name: &str) -> bool {
    name.starts_with('.')
}

fn read_value(path: &Path) -> Result<Vec<u8>, CliError> {
    let bytes_max = KV_VALUE_SETTING_MAX.unsigned_abs();
    let mut value = Vec::new();
    let file = fs::File::open(path).map_err(CliError::File)?;
    file.take(bytes_max + 1).read_to_end(&mut value).map_err(CliError::File)?;
    if value.len() as u64 > bytes_max {
        let path = path.display();
        return Err(CliError::Message(format!(
            "Error! {path} is larger than any value can be ({bytes_max} bytes)"
        )));
    }
    Ok(value)
}

/// Links to directories can multiply the entries of a small tree.
const ENTRIES_MAX: usize = 1_000_000;
