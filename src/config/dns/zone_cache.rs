//! Reads zone files from disk, and parses only those whose contents have changed.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use lictor_base::model::limits::ZONE_BYTES_MAX;
use lictor_dns::zone::{
    self, AnomalyReport, IncludeResolver, IncludedFile, ParsedZone, StaticZone, ZoneParseError,
};
use sha2::{Digest as _, Sha256};

use crate::dns::zones::origin_from_file_name;
use crate::error::ConfigError;
use crate::sources::read_file_bounded;

/// The valid files of one load, by path.
#[derive(Clone, Debug, Default)]
pub struct ZoneCache(HashMap<PathBuf, Arc<ZoneFile>>);

#[derive(Debug)]
pub(crate) struct ZoneFile {
    pub(crate) zone: Arc<StaticZone>,
    pub(crate) warnings: Vec<ConfigError>,
    pub(crate) anomalies: AnomalyReport,
    inputs: DigestedFiles,
}

/// Reads files, and records the digest of each.
#[derive(Debug, Default)]
struct DigestedFiles(Vec<(PathBuf, [u8; 32])>);

impl ZoneCache {
    /// Loads a file, or takes it from `previous` if neither it nor an included file has changed.
    pub(crate) fn load(
        &mut self,
        path: &Path,
        previous: &Self,
    ) -> Result<Arc<ZoneFile>, ZoneParseError> {
        let file = match previous.0.get(path).filter(|file| file.inputs.are_unchanged()) {
            Some(file) => Arc::clone(file),
            None => {
                let mut inputs = DigestedFiles::default();
                let ParsedZone { zone, warnings, anomalies } = parse(path, &mut inputs)?;
                Arc::new(ZoneFile { zone: Arc::new(zone), warnings, anomalies, inputs })
            }
        };
        self.0.insert(path.to_owned(), Arc::clone(&file));
        Ok(file)
    }
}

/// Loads one zone file and the files that it includes.
///
/// # Errors
/// Returns a [`ZoneParseError`] with all errors if the file is invalid or cannot be read.
pub fn load_zone(path: &Path) -> Result<ParsedZone, ZoneParseError> {
    parse(path, &mut DigestedFiles::default())
}

fn parse(path: &Path, inputs: &mut DigestedFiles) -> Result<ParsedZone, ZoneParseError> {
    let origin = path.file_name().and_then(|name| name.to_str()).and_then(origin_from_file_name);
    let origin = origin.and_then(zone::parse_zone_name);
    let bytes = inputs.read_file(path).map_err(|error| ZoneParseError {
        apex: origin.clone().map(Box::new),
        errors: vec![error],
        warnings: Vec::new(),
        anomalies: AnomalyReport::default(),
    })?;
    zone::parse_zone_file(&path.display().to_string(), &bytes, origin.as_ref(), inputs)
}

impl DigestedFiles {
    /// A file has the same size limit as a whole zone.
    fn read_file(&mut self, path: &Path) -> Result<Vec<u8>, ConfigError> {
        let name = Arc::from(path.display().to_string());
        let bytes = read_file_bounded(path, &name, ZONE_BYTES_MAX as u64)?;
        self.0.push((path.to_owned(), Sha256::digest(&bytes).into()));
        Ok(bytes)
    }

    fn are_unchanged(&self) -> bool {
        let mut current = Self::default();
        self.0.iter().all(|(path, _)| current.read_file(path).is_ok()) && current.0 == self.0
    }
}

impl IncludeResolver for DigestedFiles {
    /// A relative path is relative to the including file.
    fn read(&mut self, path: &str, from: &str) -> Result<IncludedFile, String> {
        let path = Path::new(from).parent().unwrap_or(Path::new("")).join(path);
        // Remove `.` components, so that the same file always gets the same name.
        let path: PathBuf = path.components().collect();
        let bytes = self.read_file(&path).map_err(|error| error.message)?;
        Ok(IncludedFile { name: path.display().to_string(), bytes })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zone_is_parsed_again_only_if_the_contents_of_a_file_have_changed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("example.test.zone");
        let mut cache = ZoneCache::default();
        let mut load = |address: &str| {
            let text =
                "$TTL 60\n@ SOA ns admin 1 3600 600 604800 60\n@ NS ns\n$INCLUDE hosts.inc\n";
            fs_err::write(&path, text).unwrap();
            fs_err::write(dir.path().join("hosts.inc"), format!("ns A {address}\n")).unwrap();
            let previous = std::mem::take(&mut cache);
            cache.load(&path, &previous).unwrap()
        };
        let first = load("192.0.2.1");
        assert!(Arc::ptr_eq(&first, &load("192.0.2.1")));
        assert!(!Arc::ptr_eq(&first, &load("192.0.2.2")));
    }
}
