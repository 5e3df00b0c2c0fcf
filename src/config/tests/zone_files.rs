//! Tests the valid and invalid zone files in `tests/zones` against their golden files.

use fs_err as fs;
use std::path::{Path, PathBuf};

use expect_test::expect_file;
use lictor_dns::zone::fixture::{format_parse_error, format_zone};

use crate::load_zone;

#[test]
fn zone_files_match_golden_output() {
    let dir = repository_root().join("tests/zones");
    let mut files: Vec<PathBuf> =
        fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.retain(|file| file.extension().is_some_and(|end| end == "zone"));
    files.sort();
    assert!(40 <= files.len(), "only {} files in {}", files.len(), dir.display());
    for file in files {
        let stem = file.file_stem().unwrap().to_str().unwrap().to_owned();
        let (is_valid, output) = load_and_render(&file);
        assert_eq!(is_valid, stem.starts_with("good_"), "{stem}:\n{output}");
        expect_file![file.with_extension("txt")].assert_eq(&output);
    }
}

#[test]
fn changed_zone_file_changes_output() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("x.zone");
    let text = "@ 1 SOA a b 1 1 1 1 1\n@ 1 NS a\na 1 A 192.0.2.1\n";
    fs::write(&file, text).unwrap();
    let (is_valid, before) = load_and_render(&file);
    fs::write(&file, text.replace("192.0.2.1", "192.0.2.2")).unwrap();
    assert!(is_valid);
    assert_ne!(before, load_and_render(&file).1);
    fs::write(&file, text.replace("192.0.2.1", "192.0.2.300")).unwrap();
    assert_eq!(
        load_and_render(&file),
        (false, "x.zone:3:7: `192.0.2.300` is not a valid IPv4 address\n".to_owned())
    );
}

#[test]
fn example_zone_loads_without_warnings() {
    let (is_valid, output) = load_and_render(&repository_root().join("zones/example.test.zone"));
    assert!(is_valid && !output.contains("warning"), "{output}");
    assert!(output.starts_with("zone example.test., "), "{output}");
}

/// Loads a zone file. Returns whether it is valid, and its listing or errors.
fn load_and_render(file: &Path) -> (bool, String) {
    let (is_valid, output) = match load_zone(file) {
        Ok(parsed) => {
            let warnings = parsed.warnings.iter().cloned().chain(parsed.anomalies.warnings());
            let warnings = warnings.map(|warning| format!("warning: {warning}\n"));
            (true, warnings.collect::<String>() + &format_zone(&parsed.zone))
        }
        Err(rejected) => (false, format_parse_error(&rejected)),
    };
    let base_dir = format!("{}/", file.parent().unwrap().display());
    (is_valid, output.replace(&base_dir, ""))
}

fn repository_root() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
}
