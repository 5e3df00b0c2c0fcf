//! Fuzzes the JSON and HCL configuration parsers and the definition parsers. Error locations must
//! lie inside the file.

use fs_err as fs;
use lictor_config::{ConfigSources, check_from_json, load, service_from_json};

/// Parses `bytes` as a service definition, a check definition, and a JSON and HCL configuration
/// file.
pub(crate) fn config(bytes: &[u8]) {
    // Error messages must not be empty, because the user has to act on them.
    for error in [service_from_json(bytes).err(), check_from_json(bytes).err()].iter().flatten() {
        assert!(!error.0.is_empty());
    }
    let dir = tempfile::tempdir().unwrap();
    for name in ["file.json", "file.hcl"] {
        let path = dir.path().join(name);
        fs::write(&path, bytes).unwrap();
        let sources =
            ConfigSources { dev: true, paths: vec![path.clone()], ..ConfigSources::default() };
        let Err(refused) = load(&sources) else { continue };
        assert!(!refused.errors.is_empty() && !refused.to_string().is_empty());
        let lines = line_lengths(bytes);
        let path = path.display().to_string();
        for place in refused.errors.iter().filter_map(|error| error.location.as_ref()) {
            // Line 0 means that the error concerns the whole file or a flag's default.
            if place.line == 0 {
                continue;
            }
            assert_eq!(*place.source, *path, "{refused}");
            let letters = lines.get(place.line as usize - 1);
            let is_inside = letters.is_some_and(|letters| place.column as usize <= letters + 1);
            assert!(is_inside && 0 < place.column, "not in {} lines: {refused}", lines.len());
        }
    }
}

/// Returns the number of columns in each line.
pub(crate) fn line_lengths(bytes: &[u8]) -> Vec<usize> {
    let text = String::from_utf8_lossy(bytes).replace("\r\n", " \n");
    // Each invalid UTF-8 byte counts as a column, and one replacement character covers up to three
    // such bytes.
    let width = |letter| if letter == char::REPLACEMENT_CHARACTER { 3 } else { 1 };
    text.split(['\n', '\r']).map(|line| line.chars().map(width).sum()).collect()
}
