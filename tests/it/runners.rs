//! Checks that CI runs every test file, and that `tests/README.md` is complete.
//!
//! A script runs only if a runner names it, and a Rust file only if a `mod` item declares it.

use std::collections::BTreeMap;
use std::path::Path;

use fs_err as fs;
use regex::Regex;

use crate::transcript::repository_root;

#[test]
fn every_test_file_has_a_runner() {
    let mut files = BTreeMap::new();
    read_files(&repository_root().join("tests"), &mut files);
    read_files(&repository_root().join(".ci"), &mut files);
    let expected: Vec<&str> = SCRIPTS_WITHOUT_RUNNER.iter().map(|(path, _)| *path).collect();
    assert_eq!(
        find_unrun_tests(&files),
        expected,
        "run a new script from tests/compat or .ci/part"
    );
}

#[test]
fn file_or_class_without_a_runner_is_reported() {
    let classes = "class A(B):\n    def test_a(self):\nclass C(B):\n    def test_c(self):\n";
    let files = [
        ("tests/compat/x.rs", r#"run("tests/x", ["test_whole.py", "test_classes.py", "A"])"#),
        ("tests/x/test_whole.py", "class D(B):\n    def test_d(self):\n"),
        ("tests/x/test_classes.py", classes),
        ("tests/x/test_who.py", "    def test_e(self):\n"),
        ("tests/x/helper.py", "import used\n"),
        ("tests/x/used.py", "def help():\n"),
        ("tests/compat/main.rs", "// tests/y/run\nmod declared;\n// mod new;\n"),
        ("tests/compat/declared/mod.rs", "#[test]\n"),
        ("tests/compat/new.rs", "#[test]\n"),
        ("tests/declared.rs", "#[test]\n"),
        ("tests/y/test_whole.py", "    def test_f(self):\n"),
        ("tests/y/run", "#!/bin/sh\n"),
    ];
    let files = files.map(|(path, text)| (path.to_owned(), text.to_owned())).into();
    assert_eq!(
        find_unrun_tests(&files),
        [
            "tests/compat/new.rs",
            "tests/declared.rs",
            "tests/x/helper.py",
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

/// Returns the files that nothing runs, and the tests that a script's runner does not select.
fn find_unrun_tests(files: &BTreeMap<String, String>) -> Vec<String> {
    let code: Vec<_> = files.iter().map(|(path, text)| (path, remove_comments(text))).collect();
    let mut unrun = Vec::new();
    for (path, text) in files {
        let Some(role) = FileRole::of(path, text) else { continue };
        let mut others = code.iter().filter(|(other, _)| *other != path);
        match others.find(|(other, code)| role.is_used_by(path, other, code)) {
            Some((_, runner)) if role == FileRole::Program => {
                unrun.extend(find_unselected(text, runner).map(|it| format!("{path}: {it}")));
            }
            Some(_) => {}
            None => unrun.push(path.clone()),
        }
    }
    unrun
}

#[derive(Clone, Copy, PartialEq)]
enum FileRole {
    /// A script that a runner must name.
    Program,
    /// A Python file that another file must import or name.
    PythonModule,
    /// A file with Rust tests, which Cargo compiles only if a `mod` item declares it.
    RustModule,
}

impl FileRole {
    fn of(path: &str, text: &str) -> Option<Self> {
        let has_extension = |wanted| Path::new(path).extension().is_some_and(|it| it == wanted);
        let has_tests = path.contains("/test_") || text.contains("def test_");
        let is_python_program = has_extension("py") && (has_tests || text.contains("__main__"));
        if DIRECTORIES_WITHOUT_TESTS.iter().any(|directory| path.contains(directory)) {
            None
        } else if has_extension("rs") {
            (text.contains("#[test]") && !path.ends_with("/main.rs")).then_some(Self::RustModule)
        } else if is_python_program || text.starts_with("#!") {
            path.starts_with("tests/").then_some(Self::Program)
        } else {
            has_extension("py").then_some(Self::PythonModule)
        }
    }

    /// Returns whether the file `user`, which contains `code`, uses the file at `path`.
    fn is_used_by(self, path: &str, user: &str, code: &str) -> bool {
        let path = path.trim_end_matches("/mod.rs").trim_end_matches("/__init__.py");
        let (directory, name) = path.rsplit_once('/').unwrap();
        let stem = name.split('.').next().unwrap();
        let has_any = |patterns: &[String]| patterns.iter().any(|it| code.contains(it));
        match self {
            Self::Program => {
                let is_named = has_any(&[format!("\"{stem}\""), format!("\"{stem}.")])
                    || (DISCOVERED.contains(&directory) && name.starts_with("test_"));
                let has_directory = code.contains(&format!("\"{directory}\""));
                is_runner(user) && (code.contains(path) || (is_named && has_directory))
            }
            Self::PythonModule => {
                has_any(&[format!("import {stem}"), format!("{stem} import"), name.to_owned()])
            }
            Self::RustModule => {
                directory != "tests"
                    && user.starts_with(directory)
                    && code.contains(&format!("mod {stem};"))
            }
        }
    }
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
        || [".ci/install", ".ci/part", "tests/previous-release/run"].contains(&path)
}

fn remove_comments(text: &str) -> String {
    let is_comment = |line: &str| line.starts_with("//") || line.starts_with("# ");
    text.split_inclusive('\n').filter(|line| !is_comment(line.trim_start())).collect()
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

/// Benchmarks never fail a build. The other directories contain commands that tests call.
const DIRECTORIES_WITHOUT_TESTS: [&str; 4] = ["/bench/", "/bin/", "/fixtures/", "/tools/"];

/// The directories whose runner finds every `test_*.py` file.
const DISCOVERED: [&str; 2] = ["tests/compat/page", "tests/containers"];

/// Scripts that look like tests, each with the reason why no runner names it.
const SCRIPTS_WITHOUT_RUNNER: [(&str, &str); 4] = [
    ("tests/cluster/history.py", "It is the checker that the other scripts import."),
    ("tests/containers/engines.py", "It starts the engines for the other scripts."),
    ("tests/kubernetes/pods.py", "It needs a disposable cluster with real pods."),
    ("tests/previous-release/sequences/play.py", "`sequences/run` starts it."),
];
