//! Bytes as configuration, JSON and HCL, and as bodies of definitions: what is wrong has a place inside the file.

use fs_err as fs;
use lictor_config::{ConfigSources, check_from_json, load, service_from_json};

/// Reads bytes as whatever an operator or a client may hand in.
pub(crate) fn config(bytes: &[u8]) {
    // A fault's text is never empty: somebody has to act on it.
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
            // The whole file, or a flag's default.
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

/// How many columns each line has.
pub(crate) fn line_lengths(bytes: &[u8]) -> Vec<usize> {
    let end = if bytes.contains(&b'\n') { '\n' } else { '\r' };
    let text = String::from_utf8_lossy(bytes);
    // Each byte that is not UTF-8 has a column; up to three of them are one letter of this text.
    let width = |letter| if letter == char::REPLACEMENT_CHARACTER { 3 } else { 1 };
    text.split(end).map(|line| line.chars().map(width).sum()).collect()
}
