//! Checks that CI runs every test script, and that `tests/README.md` is complete.
//!
//! Cargo finds every Rust test by itself, but a script runs only if a runner names it.

use std::collections::BTreeMap;
use std::path::Path;

use fs_err as fs;
use regex::Regex;

use crate::transcript::repository_root;

#[test]
fn every_test_script_has_a_runner() {
    let mut files = BTreeMap::new();
    read_files(&repository_root().join("tests"), &mut files);
    files.insert(".ci/part".to_owned(), read(".ci/part"));
    let expected: Vec<&str> = SCRIPTS_WITHOUT_RUNNER.iter().map(|(path, _)| *path).collect();
    assert_eq!(
        find_unrun_tests(&files),
        expected,
        "run a new script from tests/compat or .ci/part"
    );
}

#[test]
fn script_or_class_without_a_runner_is_reported() {
    let classes = "class A(B):\n    def test_a(self):\nclass C(B):\n    def test_c(self):\n";
    let files = [
        ("tests/compat/x.rs", r#"run("tests/x", ["test_whole.py", "test_classes.py", "A"])"#),
        ("tests/x/test_whole.py", "class D(B):\n    def test_d(self):\n"),
        ("tests/x/test_classes.py", classes),
        ("tests/x/test_who.py", "    def test_e(self):\n"),
        ("tests/x/helper.py", "def help():\n"),
        ("tests/y/test_whole.py", "    def test_f(self):\n"),
        ("tests/y/run", "#!/bin/sh\n"),
    ];
    let files = files.map(|(path, text)| (path.to_owned(), text.to_owned())).into();
    assert_eq!(
        find_unrun_tests(&files),
        [
            "tests/x/test_classes.py: C.test_c",
            "tests/x/test_who.py",
            "tests/y/run",
            "tests/y/test_whole.py"
        ]
    );
}

#[test]
fn map_names_every_directory_and_every_part() {
    let entries = fs::read_dir(repository_root().join("tests")).unwrap().map(Result::unwrap);
    let directories = entries.filter(|entry| entry.path().is_dir());
    let mut rows: Vec<String> =
        directories.map(|entry| format!("| [{}](", entry.file_name().display())).collect();
    let parts = read(".ci/part");
    let groups = Regex::new(r"(?m)^(?:gate|slices|release)=\((.*)\)$").unwrap();
    let names: Vec<&str> = groups.captures_iter(&parts).map(|it| it.extract::<1>().1[0]).collect();
    assert_eq!(names.len(), 3);
    let names = names.iter().flat_map(|group| group.split(' '));
    rows.extend(names.map(|name| format!("| `{}", name.split('{').next().unwrap())));
    let map = read("tests/README.md");
    rows.retain(|row| !map.contains(row));
    assert!(rows.is_empty(), "tests/README.md lacks these rows: {rows:?}");
}

/// Returns the scripts that no runner names, and the tests that a script's runner does not select.
fn find_unrun_tests(files: &BTreeMap<String, String>) -> Vec<String> {
    let runners: Vec<&String> =
        files.iter().filter(|(path, _)| is_runner(path)).map(|(_, text)| text).collect();
    let mut unrun = Vec::new();
    for (path, script) in files.iter().filter(|(path, text)| is_test_script(path, text)) {
        let (directory, name) = path.rsplit_once('/').unwrap();
        let module = name.trim_end_matches(".py");
        let is_discovered = DISCOVERED.contains(&directory) && name.starts_with("test_");
        let runner = runners.iter().find(|runner| {
            let is_quoted = |end| runner.contains(&format!("\"{module}{end}"));
            let is_named = is_discovered || is_quoted('"') || is_quoted('.');
            runner.contains(path) || (is_named && runner.contains(&format!("\"{directory}\"")))
        });
        match runner {
            Some(runner) => {
                unrun.extend(find_unselected(script, runner).map(|it| format!("{path}: {it}")));
            }
            None => unrun.push(path.clone()),
        }
    }
    unrun
}

/// A runner that names one of a script's classes runs only the classes and methods that it names.
fn find_unselected(script: &str, runner: &str) -> impl Iterator<Item = String> {
    let classes = script.split("class ").filter_map(|rest| rest.split_once('('));
    let is_selected = |class: &str| runner.contains(&format!("\"{class}\""));
    let is_selective = classes
        .clone()
        .any(|(class, _)| is_selected(class) || runner.contains(&format!(".{class}.test_")));
    let mut unselected = Vec::new();
    for (class, body) in classes.filter(|(class, _)| is_selective && !is_selected(class)) {
        let methods = body.split("def test_").skip(1).filter_map(|rest| rest.split_once('('));
        unselected.extend(methods.map(|(method, _)| format!("{class}.test_{method}")));
    }
    unselected.into_iter().filter(move |test| !runner.contains(test))
}

fn is_runner(path: &str) -> bool {
    let is_rust = Path::new(path).extension().is_some_and(|extension| extension == "rs");
    (is_rust && path.starts_with("tests/compat/"))
        || [".ci/part", "tests/previous-release/run"].contains(&path)
}

/// Benchmarks never fail a build, so they are not tests.
fn is_test_script(path: &str, text: &str) -> bool {
    let is_python = Path::new(path).extension().is_some_and(|extension| extension == "py");
    let has_tests = text.contains("def test_") || text.contains("__main__");
    let is_test = path.ends_with("/run") || (has_tests && (is_python || text.starts_with("#!")));
    is_test && !path.starts_with("tests/bench/")
}

/// Reads the text files below `directory`, keyed by their paths in the repository.
fn read_files(directory: &Path, files: &mut BTreeMap<String, String>) {
    for path in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            if !["target", "corpus"].iter().any(|name| path.ends_with(name)) {
                read_files(&path, files);
            }
        } else if let Ok(text) = fs::read_to_string(&path) {
            files.insert(path.strip_prefix(repository_root()).unwrap().display().to_string(), text);
        }
    }
}

fn read(path: &str) -> String {
    fs::read_to_string(repository_root().join(path)).unwrap()
}

/// The directories whose runner finds every `test_*.py` file.
const DISCOVERED: [&str; 2] = ["tests/compat/page", "tests/containers"];

/// Scripts that look like tests, each with the reason why no runner names it.
const SCRIPTS_WITHOUT_RUNNER: [(&str, &str); 4] = [
    ("tests/cluster/history.py", "It is the checker that the other scripts import."),
    ("tests/containers/engines.py", "It starts the engines for the other scripts."),
    ("tests/kubernetes/pods.py", "It needs a disposable cluster with real pods."),
    ("tests/previous-release/sequences/play.py", "`sequences/run` starts it."),
];
