//! Loads a directory of zone files. Each file loads independently, so an invalid one does not
//! affect the others.

use fs_err as fs;
use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use lictor_base::model::config::forward::ForwardConfig;
use lictor_base::model::limits::CONFIG_FILES_MAX;
use lictor_dns::zone::{self, AnomalyReport, StaticZone, ZoneParseError};

use crate::dns::zone_cache::ZoneCache;
use crate::error::ConfigError;
use crate::sources::{file_location, io_error};

/// The result of loading a directory of zone files.
#[derive(Clone, Debug, Default)]
pub struct LoadedZones {
    /// The valid zones and their files, in file name order.
    pub zones: Vec<(PathBuf, Arc<StaticZone>)>,
    pub rejected: Vec<RejectedZone>,
    /// Errors for zones in `dns_signing` that have no valid file.
    pub signing_errors: Vec<ConfigError>,
    /// Warnings for all files, including rejected ones.
    pub warnings: Vec<ConfigError>,
    /// The input for the next [`reload_zones`].
    pub cache: ZoneCache,
    /// The position in `rejected` of the directory itself, if it could not be listed.
    pub(crate) unlisted_directory: Option<usize>,
}

/// A zone file that failed to load.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RejectedZone {
    /// The file, or the directory if it could not be listed.
    pub path: PathBuf,
    /// The zones that were meant to be defined there, in lowercase, as far as they are known.
    pub apexes: Vec<String>,
    /// The reasons why loading failed. Never empty.
    pub errors: Vec<ConfigError>,
}

impl LoadedZones {
    /// Returns the errors of all rejected files, followed by `signing_errors`.
    pub fn errors(&self) -> impl Iterator<Item = &ConfigError> {
        self.rejected.iter().flat_map(|rejected| &rejected.errors).chain(&self.signing_errors)
    }

    /// Treats `dir` as unlisted if it has no zone file, as when its volume is not mounted.
    pub fn reject_if_empty(&mut self, dir: &Path) {
        if self.zones.is_empty() && self.rejected.is_empty() {
            let text = "all zone files have vanished since the agent last ran";
            let error = ConfigError::at(&file_location(dir), text);
            self.reject_directory(dir, error.with_hint("a reload confirms their removal"));
        }
    }

    fn reject_directory(&mut self, dir: &Path, error: ConfigError) {
        let errors = vec![error];
        self.unlisted_directory = Some(self.rejected.len());
        self.rejected.push(RejectedZone { path: dir.to_owned(), apexes: Vec::new(), errors });
    }

    /// Returns the rejection of the directory itself, if it could not be listed.
    pub fn unlisted_directory_mut(&mut self) -> Option<&mut RejectedZone> {
        self.rejected.get_mut(self.unlisted_directory?)
    }

    /// Adds a warning for each zone that is also forwarded, because its file takes precedence.
    pub fn warn_about_forwarded_zones(&mut self, forward: &ForwardConfig) {
        for (path, zone) in &self.zones {
            let apex = zone.folded_apex();
            if forward.zones.contains_key(&apex) {
                let text = format!("`{apex}` is served from this file, so it is not forwarded");
                let warning = ConfigError::at(&file_location(path), text);
                self.warnings
                    .push(warning.with_hint("remove the file, or the zone from `forward_zones`"));
            }
        }
    }

    /// Returns the loaded zones, plus the previous version of each zone whose file is now rejected.
    ///
    /// A mistake in a file therefore does not take its zone out of service. A zone whose file was
    /// deleted is dropped, unless the directory could not be read.
    #[must_use]
    pub fn merge_keeping_last_valid_zones(
        self,
        previous: &[(PathBuf, Arc<StaticZone>)],
    ) -> Vec<(PathBuf, Arc<StaticZone>)> {
        let Self { zones: mut all, rejected, unlisted_directory, .. } = self;
        let is_unlisted = unlisted_directory.is_some();
        let rejected: HashSet<_> = rejected.iter().map(|it| &it.path).collect();
        let mut apexes: HashSet<_> = all.iter().map(|(_, zone)| zone.apex().clone()).collect();
        for (path, zone) in previous {
            if (is_unlisted || rejected.contains(path)) && apexes.insert(zone.apex().clone()) {
                all.push((path.clone(), Arc::clone(zone)));
            }
        }
        all
    }
}

/// Loads every zone file in `dir` in name order, skipping hidden files and subdirectories.
///
/// A file's origin is derived from its name until it sets `$ORIGIN`.
#[must_use]
pub fn load_zones(dir: &Path) -> LoadedZones {
    reload_zones(dir, &ZoneCache::default())
}

/// Like [`load_zones`], but takes the unchanged zones from an earlier load.
#[must_use]
pub fn reload_zones(dir: &Path, previous: &ZoneCache) -> LoadedZones {
    let mut loaded = LoadedZones::default();
    let paths = match list_zone_files(dir) {
        Ok(ZoneFileListing { zones, misnamed }) => {
            loaded.warnings.extend(misnamed.iter().map(|path| {
                let text = "this file seems to contain a zone, but is skipped because of its name";
                ConfigError::at(&file_location(path), text)
                    .with_hint("name it like `example.com.zone` or `db.example.com`")
            }));
            zones
        }
        Err(error) => {
            loaded.reject_directory(dir, error);
            return loaded;
        }
    };
    let mut files_by_apex = HashMap::new();
    let mut odd_records = AnomalyReport::default();
    for path in paths {
        match loaded.cache.load(&path, previous) {
            Ok(file) => {
                let zone = Arc::clone(&file.zone);
                loaded.warnings.extend_from_slice(&file.warnings);
                odd_records.merge(file.anomalies.clone());
                match files_by_apex.entry(zone.apex().clone()) {
                    Entry::Vacant(slot) => {
                        slot.insert(path.clone());
                        loaded.zones.push((path, zone));
                    }
                    Entry::Occupied(first) => {
                        let text = format!(
                            "the zone `{}` is also in {}",
                            zone::format_name(zone.apex()),
                            first.get().display()
                        );
                        let error = ConfigError::at(&file_location(&path), text)
                            .with_hint("keep one of the files");
                        loaded.rejected.push(RejectedZone {
                            path,
                            apexes: vec![zone.folded_apex()],
                            errors: vec![error],
                        });
                    }
                }
            }
            Err(ZoneParseError { apex, errors, warnings, anomalies: odd }) => {
                loaded.warnings.extend(warnings);
                odd_records.merge(odd);
                let apexes = apex.iter().map(|apex| zone::folded_name(apex)).collect();
                loaded.rejected.push(RejectedZone { path, apexes, errors });
            }
        }
    }
    // Report anomalous records once for all zones, instead of once per zone.
    loaded.warnings.extend(odd_records.warnings());
    loaded
}

/// The zone files in a directory, sorted by name.
#[derive(Default)]
struct ZoneFileListing {
    zones: Vec<PathBuf>,
    /// Files that appear to contain a zone but are not named like zone files.
    misnamed: Vec<PathBuf>,
}

fn list_zone_files(dir: &Path) -> Result<ZoneFileListing, ConfigError> {
    let mut found = ZoneFileListing::default();
    for entry in fs::read_dir(dir).map_err(|error| io_error(dir, &error))? {
        let path = entry.map_err(|error| io_error(dir, &error))?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if name.starts_with('.') || path.is_dir() {
            continue;
        }
        if zone_from_file_name(&name).is_some() {
            found.zones.push(path);
        } else if !IGNORED_SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
            && has_soa_near_start(&path)
        {
            found.misnamed.push(path);
        }
        if CONFIG_FILES_MAX < found.zones.len() {
            let text = format!("more than {CONFIG_FILES_MAX} zone files in one directory");
            return Err(ConfigError::at(&file_location(dir), text));
        }
    }
    found.zones.sort();
    found.misnamed.sort();
    Ok(found)
}

/// Extracts the zone name from `example.com.zone`, `db.example.com` (Debian style) or
/// `example.com.db`.
fn zone_from_file_name(file: &str) -> Option<&str> {
    file.strip_suffix(".zone").or_else(|| {
        let zone = file.strip_prefix("db.").or_else(|| file.strip_suffix(".db"))?;
        (!IGNORED_SUFFIXES.iter().any(|suffix| zone.ends_with(suffix))).then_some(zone)
    })
}

/// Returns the zone name that a file name implies, as the default `$ORIGIN`. Returns `None` for a
/// numeric name such as `db.192`, which is only shorthand for a reverse zone.
pub(super) fn origin_from_file_name(file: &str) -> Option<&str> {
    let is_number = |zone: &str| zone.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    file.strip_suffix(".zone").or_else(|| zone_from_file_name(file).filter(|zone| !is_number(zone)))
}

/// Returns whether the word `SOA` occurs near the start of the file.
fn has_soa_near_start(path: &Path) -> bool {
    let mut start = Vec::new();
    let is_read = path.is_file()
        && fs::File::open(path)
            .and_then(|file| file.take(SNIFFED_BYTES).read_to_end(&mut start))
            .is_ok();
    let mut words = start.split(u8::is_ascii_whitespace);
    is_read && words.any(|word| word.eq_ignore_ascii_case(b"SOA"))
}

/// Suffixes of include files, and of files that editors, package managers and name servers leave
/// next to zone files.
const IGNORED_SUFFIXES: [&str; 14] = [
    "~",
    ".bak",
    ".old",
    ".orig",
    ".save",
    ".swp",
    ".tmp",
    ".inc",
    ".jnl",
    ".signed",
    ".dpkg-dist",
    ".dpkg-old",
    ".rpmnew",
    ".rpmsave",
];

/// How much of a file to search for an SOA record, allowing for leading comments.
const SNIFFED_BYTES: u64 = 16 * 1024;
