//! Runs the data files of the previous release, which `tests/previous-release/run` extracts.

use std::path::{Path, PathBuf};

/// Calls `run` for each file of `kind`. Its errors start with their line number and a colon.
pub(crate) fn check_release_files(kind: &str, run: impl Fn(&Path, &str) -> Vec<String>) {
    let root = PathBuf::from(std::env::var_os("LICTOR_RELEASE_TESTS").unwrap());
    let entries = fs_err::read_dir(root.join(kind)).unwrap().map(|entry| entry.unwrap().path());
    let paths: Vec<_> = entries.filter(|it| it.extension().is_some_and(|it| it == kind)).collect();
    assert!(!paths.is_empty());
    let corrected = fs_err::read_to_string(root.join("corrected.txt")).unwrap();
    let mut report = Vec::new();
    for path in paths {
        let name = path.strip_prefix(&root).unwrap().display();
        for error in run(&path, &fs_err::read_to_string(&path).unwrap()) {
            let place = format!("{name}:{} ", error.split(':').next().unwrap());
            if !corrected.lines().any(|line| line.starts_with(&place)) {
                report.push(format!("{name}:{error}"));
            }
        }
    }
    assert!(
        report.is_empty(),
        "\n{}\nSee tests/previous-release/corrected.txt.",
        report.join("\n")
    );
}
