//! A folder → the zones of its files, each on its own: one that does not load costs no other.

use fs_err as fs;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use lictor_base::model::limits::{CONFIG_FILES_MAX, ZONE_BYTES_MAX};
use lictor_dns::zone::{
    self, AnomalyReport, IncludeResolver, IncludedFile, ParsedZone, StaticZone, ZoneParseError,
};

use crate::fault::ConfigError;
use crate::sources::{io_fault, read_bytes, whole};

/// What a folder of zone files holds.
#[derive(Clone, Debug, Default)]
pub struct LoadedZones {
    /// The zones that are good, with their files, in the order of the files' names.
    pub zones: Vec<(PathBuf, StaticZone)>,
    /// The files that are not.
    pub refused: Vec<RefusedZone>,
    /// What is odd, also about files that were refused.
    pub warnings: Vec<ConfigError>,
}

/// A zone file that was not taken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefusedZone {
    /// The file; the folder itself if that could not be read.
    pub path: PathBuf,
    /// Why, never nothing.
    pub faults: Vec<ConfigError>,
}

impl LoadedZones {
    /// All that is wrong, in the order of the files.
    pub fn faults(&self) -> impl Iterator<Item = &ConfigError> {
        self.refused.iter().flat_map(|refused| &refused.faults)
    }

    /// These zones, and of those before the ones whose files are refused now: a mistake in a file does not
    /// take its zone out of service. Zones whose files are gone are gone too, unless the folder could not
    /// be read.
    #[must_use]
    pub fn after(self, before: &[(PathBuf, Arc<StaticZone>)]) -> Vec<(PathBuf, Arc<StaticZone>)> {
        let Self { zones, refused, .. } = self;
        let mut all: Vec<(PathBuf, Arc<StaticZone>)> =
            zones.into_iter().map(|(path, zone)| (path, Arc::new(zone))).collect();
        for (path, zone) in before {
            // A folder's own refusal speaks for every file in it.
            let is_refused =
                refused.iter().any(|it| it.path == *path || path.parent() == Some(&*it.path));
            let is_replaced = all.iter().any(|(_, other)| other.apex() == zone.apex());
            if is_refused && !is_replaced {
                all.push((path.clone(), Arc::clone(zone)));
            }
        }
        all
    }
}

/// Reads every zone file of a folder, in the order of their names; hidden files and folders in it are left alone.
/// Until a file says `$ORIGIN`, its origin is the zone in its name.
#[must_use]
pub fn load_zones(folder: &Path) -> LoadedZones {
    let mut loaded = LoadedZones::default();
    let paths = match zone_files(folder) {
        Ok(FoundZoneFiles { zones, unnamed }) => {
            loaded.warnings.extend(unnamed.iter().map(|path| {
                let text = "this zone file is left out, since its name does not say that it is one";
                ConfigError::at(&whole(path), text)
                    .with_hint("call it `example.com.zone` or `db.example.com`")
            }));
            zones
        }
        Err(fault) => {
            loaded.refused.push(RefusedZone { path: folder.to_owned(), faults: vec![fault] });
            return loaded;
        }
    };
    let mut files_by_apex = HashMap::new();
    let mut odd_records = AnomalyReport::default();
    for path in paths {
        match load_zone(&path) {
            Ok(ParsedZone { zone, warnings, anomalies: odd }) => {
                loaded.warnings.extend(warnings);
                odd_records.merge(odd);
                match files_by_apex.entry(zone.apex().clone()) {
                    Entry::Vacant(place) => {
                        place.insert(path.clone());
                        loaded.zones.push((path, zone));
                    }
                    Entry::Occupied(first) => {
                        let text = format!(
                            "the zone `{}` is also in {}",
                            zone::format_name(zone.apex()),
                            first.get().display()
                        );
                        let fault =
                            ConfigError::at(&whole(&path), text).with_hint("keep one of the files");
                        loaded.refused.push(RefusedZone { path, faults: vec![fault] });
                    }
                }
            }
            Err(ZoneParseError { errors: faults, warnings, anomalies: odd }) => {
                loaded.warnings.extend(warnings);
                odd_records.merge(odd);
                loaded.refused.push(RefusedZone { path, faults });
            }
        }
    }
    // A thousand zones with leftovers are one line to read.
    loaded.warnings.extend(odd_records.warnings());
    loaded
}

/// Reads one zone file and what it includes.
///
/// # Errors
/// [`ZoneParseError`] with all that is wrong, also if the file cannot be read.
pub fn load_zone(path: &Path) -> Result<ParsedZone, ZoneParseError> {
    let name = path.display().to_string();
    let bytes = read_bytes(path, &Arc::from(name.as_str()), bytes_max()).map_err(|fault| {
        ZoneParseError {
            errors: vec![fault],
            warnings: Vec::new(),
            anomalies: AnomalyReport::default(),
        }
    })?;
    let origin = path.file_name().and_then(|name| name.to_str()).and_then(origin_of);
    let origin = origin.and_then(zone::parse_zone_name);
    zone::parse(&name, &bytes, origin.as_ref(), &mut Beside)
}

/// The zone files of a folder, in the order of their names.
#[derive(Default)]
struct FoundZoneFiles {
    zones: Vec<PathBuf>,
    /// Files that hold a zone under a name that says nothing of it.
    unnamed: Vec<PathBuf>,
}

fn zone_files(folder: &Path) -> Result<FoundZoneFiles, ConfigError> {
    let mut found = FoundZoneFiles::default();
    for entry in fs::read_dir(folder).map_err(|fault| io_fault(folder, &fault))? {
        let path = entry.map_err(|fault| io_fault(folder, &fault))?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if name.starts_with('.') || path.is_dir() {
            continue;
        }
        if zone_in_name(&name).is_some() {
            found.zones.push(path);
        } else if !OTHER_ENDS.iter().any(|end| name.ends_with(end)) && begins_as_zone(&path) {
            found.unnamed.push(path);
        }
        if CONFIG_FILES_MAX < found.zones.len() {
            let text = format!("more than {CONFIG_FILES_MAX} zone files in one folder");
            return Err(ConfigError::at(&whole(folder), text));
        }
    }
    found.zones.sort();
    found.unnamed.sort();
    Ok(found)
}

/// The zone that the name of a zone file speaks of: `example.com.zone`, `db.example.com` as on Debian, `example.com.db`.
fn zone_in_name(file: &str) -> Option<&str> {
    file.strip_suffix(".zone").or_else(|| {
        let zone = file.strip_prefix("db.").or_else(|| file.strip_suffix(".db"))?;
        (!OTHER_ENDS.iter().any(|end| zone.ends_with(end))).then_some(zone)
    })
}

/// The same, where it can be an origin: `db.192` is about `168.192.in-addr.arpa` or another zone, which its `$ORIGIN` says.
fn origin_of(file: &str) -> Option<&str> {
    let is_number = |zone: &str| zone.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    file.strip_suffix(".zone").or_else(|| zone_in_name(file).filter(|zone| !is_number(zone)))
}

/// Whether a file has an SOA record near its beginning.
fn begins_as_zone(path: &Path) -> bool {
    let mut start = Vec::new();
    let is_read = path.is_file()
        && fs::File::open(path)
            .and_then(|file| file.take(SNIFFED_BYTES).read_to_end(&mut start))
            .is_ok();
    let mut words = start.split(u8::is_ascii_whitespace);
    is_read && words.any(|word| word.eq_ignore_ascii_case(b"SOA"))
}

/// Files of the disk, those with relative paths beside the file that includes them.
struct Beside;

impl IncludeResolver for Beside {
    fn read(&mut self, path: &str, from: &str) -> Result<IncludedFile, String> {
        let path = Path::new(from).parent().unwrap_or(Path::new("")).join(path);
        // Without `.` parts, so that one file has one name.
        let path: PathBuf = path.components().collect();
        let name = path.display().to_string();
        match read_bytes(&path, &Arc::from(name.as_str()), bytes_max()) {
            Ok(bytes) => Ok(IncludedFile { name, bytes }),
            Err(fault) => Err(fault.message),
        }
    }
}

/// Largest file: the room that a zone has in all.
fn bytes_max() -> u64 {
    u64::try_from(ZONE_BYTES_MAX).unwrap_or(u64::MAX)
}

/// How files end that editors, packages and name servers leave beside zone files, and those that zones include.
const OTHER_ENDS: [&str; 14] = [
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

/// Where an SOA record is looked for: comments may stand before it.
const SNIFFED_BYTES: u64 = 16 * 1024;
