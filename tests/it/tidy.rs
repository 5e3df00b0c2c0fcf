//! Enforces rules on the source tree: imports between modules, comments, and unfinished work.
//!
//! Each rule reports all of its violations, and has a test that shows that it detects one.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use fs_err as fs;

/// The crates in `src` that contain several top-level modules. The compiler already prevents each
/// from importing the crates above it.
const MULTI_MODULE_CRATES: &[&str] = &["base", "state", "dns", "cluster"];

/// The crates that the import rules treat as a single module.
const SINGLE_MODULE_CRATES: &[&str] = &["config", "agent", "api", "server", "cli"];

/// Each module and the modules that it may import in addition to `util`. These boundaries are finer
/// than those between crates.
const ALLOWED_IMPORTS: &[(&str, &[&str])] = &[
    ("util", &[]),
    ("model", &[]),
    ("supervise", &["model"]),
    ("problems", &["model", "supervise"]),
    ("accept", &["model", "supervise"]),
    ("network", &[]),
    ("durable", &[]),
    ("http_client", &["tls"]),
    ("platform", &["model"]),
    ("fixture", &[]),
    ("acl", &["model"]),
    ("zone", &["model"]),
    ("catalog", &["model", "acl"]),
    ("publish", &["model", "catalog"]),
    ("cluster", &["model", "acl", "catalog", "publish"]),
    ("audit", &["model", "supervise", "acl", "catalog", "publish", "cluster"]),
    ("key_history", &["model", "acl", "catalog"]),
    ("diagnosis", &["model", "acl", "catalog", "cluster"]),
    ("tls", &["model", "supervise", "network"]),
    ("outbound", &["model"]),
    ("raft_threads", &["platform", "cluster"]),
    (
        "rpc",
        &[
            "model",
            "supervise",
            "accept",
            "network",
            "cluster",
            "tls",
            "outbound",
            "platform",
            "raft_threads",
        ],
    ),
    ("gossip", &["model", "supervise", "durable", "accept", "outbound"]),
    ("signer", &["model", "zone", "catalog"]),
    ("responder", &["model", "acl", "zone", "catalog"]),
    ("forward", &["model", "platform", "supervise", "problems", "zone", "responder"]),
    (
        "raft",
        &[
            "raft_threads",
            "model",
            "supervise",
            "durable",
            "platform",
            "acl",
            "catalog",
            "publish",
            "cluster",
            "audit",
            "key_history",
        ],
    ),
    ("remote", &["model", "supervise", "durable", "acl", "catalog", "publish", "cluster"]),
    ("leader", &["model", "acl", "catalog", "cluster"]),
    (
        "agent",
        &[
            "model",
            "http_client",
            "supervise",
            "problems",
            "network",
            "durable",
            "acl",
            "catalog",
            "publish",
            "cluster",
            "tls",
            "config",
            "platform",
        ],
    ),
    (
        "config",
        &[
            "model",
            "platform",
            "durable",
            "acl",
            "zone",
            "responder",
            "signer",
            "catalog",
            "key_history",
        ],
    ),
    (
        "api",
        &[
            "model",
            "http_client",
            "supervise",
            "problems",
            "acl",
            "catalog",
            "publish",
            "cluster",
            "audit",
            "diagnosis",
            "agent",
            "tls",
            "config",
            "platform",
        ],
    ),
    (
        "server",
        &[
            "raft_threads",
            "model",
            "http_client",
            "supervise",
            "problems",
            "accept",
            "network",
            "durable",
            "platform",
            "acl",
            "zone",
            "signer",
            "catalog",
            "publish",
            "cluster",
            "audit",
            "diagnosis",
            "tls",
            "rpc",
            "gossip",
            "responder",
            "forward",
            "raft",
            "remote",
            "leader",
            "config",
            "agent",
            "api",
        ],
    ),
    (
        "sim",
        &[
            "model",
            "supervise",
            "problems",
            "accept",
            "network",
            "fixture",
            "catalog",
            "publish",
            "cluster",
            "tls",
            "rpc",
            "gossip",
            "raft",
            "remote",
            "config",
            "server",
        ],
    ),
    (
        "cli",
        &[
            "model",
            "http_client",
            "durable",
            "platform",
            "signer",
            "acl",
            "catalog",
            "responder",
            "forward",
            "tls",
            "config",
        ],
    ),
    ("recover", &["model", "catalog", "raft", "server", "cli"]),
];

/// Pairs of a module and the only submodule that it may import from another module.
const RESTRICTED_IMPORTS: &[(&str, &str)] = &[
    ("forward", "responder::upstream"),
    ("cli", "acl::PolicyTemplate"),
    ("cli", "catalog::archive"),
    ("cli", "forward::parse_name_servers"),
];

/// The crates and paths that each module must not use.
const FORBIDDEN_CRATES: &[(&str, &[&str])] = &[
    ("util", &["tokio", "std::fs", "fs_err", "std::time::Instant"]),
    ("model", &["tokio", "hickory_proto", "hickory_server", "openraft", "fjall", "axum"]),
    ("supervise", &["tokio::net", "hickory_proto", "axum", "openraft", "fjall"]),
    ("accept", &["hickory_proto", "axum", "openraft", "fjall"]),
    ("acl", &["tokio", "hickory_proto", "axum", "openraft", "fjall", "std::time"]),
    ("zone", &["tokio", "hickory_server", "std::fs", "std::net::UdpSocket", "openraft", "fjall"]),
    ("catalog", &["tokio", "hickory_proto", "fastrand", "openraft", "fjall", "std::time::Instant"]),
    ("publish", &["tokio::net", "tokio::time", "tokio::spawn", "openraft", "fjall", "axum"]),
    ("cluster", &["tokio::net", "tokio::time", "tokio::spawn", "openraft", "fjall", "axum"]),
    ("audit", &["tokio::net", "tokio::time", "tokio::spawn", "std::fs", "fs_err"]),
    ("key_history", &["tokio", "std::fs", "fs_err", "fjall"]),
    ("tls", &["hickory_proto", "openraft", "fjall", "axum"]),
    ("rpc", &["hickory_proto", "openraft", "fjall", "axum"]),
    ("gossip", &["hickory_proto", "openraft", "fjall", "axum"]),
    (
        "responder",
        &["tokio", "hickory_server", "std::net::UdpSocket", "std::net::TcpStream", "openraft"],
    ),
    ("signer", &["tokio", "std::fs", "fs_err", "openraft", "fjall", "axum"]),
    ("forward", &["hickory_server", "openraft", "fjall", "axum"]),
    ("remote", &["tokio::net", "hickory_proto", "openraft", "fjall", "axum"]),
    ("leader", &["tokio", "openraft", "fjall"]),
    ("config", &["tokio::net", "axum", "openraft"]),
    ("agent", &["openraft", "axum", "fjall"]),
    ("api", &["hickory_proto", "hickory_server", "openraft", "fjall"]),
    ("cli", &["openraft", "fjall", "axum"]),
];

const UNFINISHED_MARKS: &[&str] =
    &["FIXME", "XXX", "dbg!(", "todo!(", "unimplemented!(", "#[ignore]", "#[should_panic"];

/// Strings that indicate code for one operating system.
const PLATFORM_MARKS: &[&str] = &["target_os", "target_vendor", "\"/proc"];

/// A source file, with its path relative to the repository root.
pub(crate) struct Source {
    pub(crate) path: String,
    pub(crate) text: String,
}

#[test]
fn modules_import_only_allowed_modules() {
    assert_none(&sources("src").iter().flat_map(forbidden_imports).collect::<Vec<_>>());
}

#[test]
fn forbidden_import_is_reported() {
    let source = Source {
        path: "src/state/catalog/x.rs".to_owned(),
        text: "use crate::responder::text;\nuse tokio::net;\n    lictor_cluster::raft::start();\n"
            .to_owned(),
    };
    let found = forbidden_imports(&source);
    assert_eq!(
        found,
        [
            "src/state/catalog/x.rs:1: `catalog` may not import `responder`",
            "src/state/catalog/x.rs:2: `catalog` may not use `tokio`",
            "src/state/catalog/x.rs:3: `catalog` may not import `raft`",
        ]
    );
    let source = Source {
        path: "src/state/catalog/x.rs".to_owned(),
        text: "use crate::{\n    catalog::{Command, View},\n    responder::{text, fit}, model::name,\n    raft,\n};\n"
            .to_owned(),
    };
    assert_eq!(
        forbidden_imports(&source),
        [
            "src/state/catalog/x.rs:3: `catalog` may not import `responder`",
            "src/state/catalog/x.rs:4: `catalog` may not import `raft`"
        ]
    );
    let source = Source {
        path: "src/dns/forward/x.rs".to_owned(),
        text: "use crate::responder::upstream::UpstreamQuery;\nuse crate::responder::text;\n"
            .to_owned(),
    };
    assert_eq!(
        forbidden_imports(&source),
        ["src/dns/forward/x.rs:2: `forward` may only import `responder::upstream`"]
    );
}

#[test]
fn every_module_is_on_the_map() {
    let map = fs::read_to_string(root().join("src/lib.rs")).expect("src/lib.rs is readable");
    let mut violations = Vec::new();
    for (module, _) in ALLOWED_IMPORTS {
        if !map.contains(&format!("| `{module}` |")) {
            violations.push(format!("src/lib.rs: `{module}` is missing from the module map"));
        }
    }
    for Source { path, .. } in sources("src") {
        if module_of(&path)
            .is_some_and(|name| !ALLOWED_IMPORTS.iter().any(|(module, _)| *module == name))
        {
            violations.push(format!("{path}: its module has no rule in tests/it/tidy.rs"));
        }
    }
    assert_none(&violations);
}

#[test]
fn every_path_in_the_index_of_topics_exists() {
    let page = include_str!("../../src/manual/architecture.md");
    let (_, index) = page.split_once("\n## Where to read\n").expect("the page has the index");
    assert_none(&missing_paths(index));
}

#[test]
fn missing_path_is_reported() {
    let index = "- **A `word`:** `dns/responder/resolve`,\n  `dns/gone.rs`.\n";
    assert_eq!(missing_paths(index), ["architecture.md: `dns/gone.rs` does not exist"]);
}

#[test]
fn every_glossary_term_is_one_type() {
    let map = fs::read_to_string(root().join("src/lib.rs")).expect("src/lib.rs is readable");
    assert_none(&ambiguous_terms(&map, &sources("src")));
}

#[test]
fn ambiguous_or_missing_glossary_type_is_reported() {
    let source = |path: &str, text: &str| Source { path: path.to_owned(), text: text.to_owned() };
    let sources = [
        source("src/a.rs", "pub struct Twice;\nenum Once {\n    type Gone = Once;\n"),
        source("src/b.rs", "pub(super) trait Twice: Send {\n"),
        source("src/b/tests.rs", "struct Once;\n"),
    ];
    let map = "//! `Other`\n//! | `Once → Twice` | is a `word` | `Gone` |\n";
    assert_eq!(
        ambiguous_terms(map, &sources),
        [
            "src/lib.rs:2: `Twice` is a type in src/a.rs, src/b.rs",
            "src/lib.rs:2: `Gone` is not a type"
        ]
    );
}

#[test]
fn files_begin_with_a_module_comment() {
    let violations = sources("src")
        .into_iter()
        .filter(|source| !is_test(source) && !source.text.starts_with("//! "));
    let violations =
        violations.map(|source| format!("{}: the first line is not a `//! ` comment", source.path));
    assert_none(&violations.collect::<Vec<_>>());
}

#[test]
fn no_mark_of_unfinished_work_is_left() {
    let here = "tests/it/tidy.rs";
    let mut violations = Vec::new();
    for source in sources("src").iter().chain(&sources("tests")).filter(|s| s.path != here) {
        violations.extend(unfinished_marks(source));
    }
    assert_none(&violations);
}

#[test]
fn mark_of_unfinished_work_is_reported() {
    let source = Source { path: "src/x.rs".to_owned(), text: "\n// FIXME later\n".to_owned() };
    assert_eq!(unfinished_marks(&source), ["src/x.rs:2: `FIXME`"]);
}

#[test]
fn only_the_platform_module_depends_on_the_operating_system() {
    assert_none(&sources("src").iter().flat_map(platform_marks).collect::<Vec<_>>());
}

#[test]
fn platform_specific_code_is_reported() {
    let text = "#[cfg(target_os = \"linux\")]\n// \"/proc\"\nread(\"/proc/uptime\");\n";
    let marks = |path: &str| platform_marks(&Source { path: path.into(), text: text.into() });
    assert_eq!(
        marks("src/cli/x.rs"),
        [
            "src/cli/x.rs:1: `target_os` belongs in `platform`",
            "src/cli/x.rs:3: `\"/proc` belongs in `platform`"
        ]
    );
    assert_none(&marks("src/base/platform/x.rs"));
}

#[test]
fn every_dependency_has_a_reason() {
    let manifest = fs::read_to_string(root().join("Cargo.toml")).expect("Cargo.toml is readable");
    assert_none(&unexplained_dependencies(&manifest));
}

#[test]
fn dependency_without_a_reason_is_reported() {
    let manifest = "[workspace.dependencies]\n# Why.\na = \"1\"\na-b = \"1\"\nc = \"1\"\n[profile.dev]\nd = 1\n";
    assert_eq!(unexplained_dependencies(manifest), ["Cargo.toml:5: `c` has no reason above it"]);
}

/// Returns a message for each import in `source` that its module is not allowed to use.
fn forbidden_imports(source: &Source) -> Vec<String> {
    let Some(module) = module_of(&source.path) else { return Vec::new() };
    let allowed = ALLOWED_IMPORTS
        .iter()
        .find(|(name, _)| *name == module)
        .map_or(&[][..], |(_, allowed)| allowed);
    let forbidden = FORBIDDEN_CRATES
        .iter()
        .find(|(name, _)| *name == module)
        .map_or(&[][..], |(_, forbidden)| forbidden);
    let mut violations = Vec::new();
    if is_test(source) {
        return Vec::new();
    }
    for (number, path) in crate_paths(&as_one_crate(module, &source.text)) {
        let word = identifier(path);
        let is_module = ALLOWED_IMPORTS.iter().any(|(name, _)| *name == word);
        if is_module && ![module, "util"].contains(&word) && !allowed.contains(&word) {
            violations.push((number, format!("`{module}` may not import `{word}`")));
        }
        let part = RESTRICTED_IMPORTS.iter().find(|(name, part)| {
            *name == module && part.split_once("::").is_some_and(|(whole, _)| whole == word)
        });
        if let Some((_, part)) = part.filter(|(_, part)| !path.starts_with(part)) {
            violations.push((number, format!("`{module}` may only import `{part}`")));
        }
    }
    for (number, line) in numbered(&source.text) {
        for name in forbidden.iter().filter(|name| !is_comment(line) && mentions(line, name)) {
            violations.push((number, format!("`{module}` may not use `{name}`")));
        }
    }
    violations.sort();
    violations
        .into_iter()
        .map(|(number, text)| format!("{}:{number}: {text}", source.path))
        .collect()
}

/// Returns the module that the file at `path` belongs to, or `None` for a crate root.
fn module_of(path: &str) -> Option<&str> {
    if path.starts_with("src/server/sim/") {
        return Some("sim");
    }
    let mut parts = path.strip_prefix("src/")?.split('/');
    let first = parts.next()?;
    let module = if MULTI_MODULE_CRATES.contains(&first) { parts.next()? } else { first };
    let module = module.trim_end_matches(".rs");
    (!["lib", "main"].contains(&module)).then_some(module)
}

/// Rewrites the paths in `text` as if the workspace were one crate, so that every module is
/// `crate::MODULE`.
fn as_one_crate(module: &str, text: &str) -> String {
    let module = if module == "sim" { "server" } else { module };
    let text = if SINGLE_MODULE_CRATES.contains(&module) {
        text.replace("crate::", &format!("crate::{module}::"))
    } else {
        text.to_owned()
    };
    let text = SINGLE_MODULE_CRATES.iter().fold(text, |text, name| {
        text.replace(&format!("lictor_{name}::"), &format!("crate::{name}::"))
    });
    MULTI_MODULE_CRATES
        .iter()
        .fold(text, |text, crate_name| text.replace(&format!("lictor_{crate_name}::"), "crate::"))
}

/// Returns each path that follows `crate::` outside comments, with its line number. Each item of
/// `crate::{…}` is a separate path.
fn crate_paths(text: &str) -> Vec<(usize, &str)> {
    let mut found = Vec::new();
    for (at, root) in text.match_indices("crate::") {
        let line = text[..at].rfind('\n').map_or(0, |end| end + 1);
        let start = at + root.len();
        if is_comment(&text[line..]) {
            continue;
        }
        let Some(items) = text[start..].strip_prefix('{') else {
            found.push((start, &text[start..]));
            continue;
        };
        let mut depth = 0;
        let mut item = 0;
        for (offset, character) in items.char_indices() {
            match character {
                '{' => depth += 1,
                '}' if 0 < depth => depth -= 1,
                ',' | '}' if depth == 0 => {
                    let path = items[item..offset].trim_start();
                    found.push((start + 1 + offset - path.len(), path));
                    item = offset + 1;
                    if character == '}' {
                        break;
                    }
                }
                _ => {}
            }
        }
    }
    found.into_iter().map(|(at, path)| (text[..at].matches('\n').count() + 1, path)).collect()
}

/// Returns the identifier at the start of `text`.
fn identifier(text: &str) -> &str {
    let end = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    &text[..end.unwrap_or(text.len())]
}

fn is_comment(line: &str) -> bool {
    line.trim_start().starts_with("//")
}

/// Returns a message for each path in the index of topics that does not exist under `src`.
fn missing_paths(index: &str) -> Vec<String> {
    let paths = index.lines().flat_map(quoted).filter(|text| text.contains('/'));
    let missing = paths.filter(|path| !root().join("src").join(path).exists());
    missing.map(|path| format!("architecture.md: `{path}` does not exist")).collect()
}

/// Returns a message for each type in the glossary of `src/lib.rs` that is not defined exactly once
/// in the workspace.
fn ambiguous_terms(map: &str, sources: &[Source]) -> Vec<String> {
    let mut types: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for source in sources.iter().filter(|source| !is_test(source)) {
        for name in source.text.lines().filter_map(defined_type) {
            types.entry(name).or_default().push(&source.path);
        }
    }
    let mut violations = Vec::new();
    for (number, row) in numbered(map).filter(|(_, line)| line.starts_with("//! | `")) {
        let words = quoted(row).flat_map(str::split_whitespace);
        let words = words.filter(|word| word.starts_with(char::is_uppercase));
        for word in words.filter(|word| identifier(word) == *word) {
            match types.get(word).map(Vec::as_slice) {
                Some([_]) => {}
                None => violations.push(format!("src/lib.rs:{number}: `{word}` is not a type")),
                Some(paths) => {
                    let paths = paths.join(", ");
                    violations.push(format!("src/lib.rs:{number}: `{word}` is a type in {paths}"));
                }
            }
        }
    }
    violations
}

/// Returns the substrings of `line` that are enclosed in backticks.
pub(crate) fn quoted(line: &str) -> impl Iterator<Item = &str> {
    line.split('`').skip(1).step_by(2)
}

/// Returns the name of the type that `line` defines, if any. Ignores indented definitions, which
/// belong to a trait or a function.
fn defined_type(line: &str) -> Option<&str> {
    // Allow indentation before `pub`, because a macro may define a public type.
    let line = Some(line.trim_start()).filter(|line| line.starts_with("pub ")).unwrap_or(line);
    let line = if line.starts_with("pub(") {
        line.split_once(") ")?.1
    } else {
        line.strip_prefix("pub ").unwrap_or(line)
    };
    let kinds = ["struct ", "enum ", "trait ", "type ", "union "];
    kinds.iter().find_map(|kind| line.strip_prefix(kind)).map(identifier)
}

/// Returns whether the file contains only tests or fixtures.
pub(crate) fn is_test(source: &Source) -> bool {
    let path = &source.path;
    let parts = ["/tests/", "tests.rs", "/fixture/", "/fixture.rs"];
    path.starts_with("tests/") || parts.iter().any(|part| path.contains(part))
}

/// Returns whether a line of code uses the crate or path `path`.
fn mentions(line: &str, path: &str) -> bool {
    line.match_indices(path).any(|(at, _)| {
        let before = line[..at].chars().next_back();
        let after = line[at + path.len()..].chars().next();
        let is_start = before.is_none_or(|c| !c.is_alphanumeric() && c != '_' && c != ':');
        let is_use = line.trim_start().starts_with("use ") || after == Some(':');
        is_start && is_use && after.is_none_or(|c| !c.is_alphanumeric() && c != '_')
    })
}

fn unfinished_marks(source: &Source) -> Vec<String> {
    let mut violations = Vec::new();
    for (number, line) in numbered(&source.text) {
        for word in UNFINISHED_MARKS.iter().filter(|word| line.contains(**word)) {
            violations.push(format!("{}:{number}: `{word}`", source.path));
        }
    }
    violations
}

/// Returns a message for each line outside `platform` that is specific to an operating system.
fn platform_marks(source: &Source) -> Vec<String> {
    if module_of(&source.path) == Some("platform") {
        return Vec::new();
    }
    let mut violations = Vec::new();
    for (number, line) in numbered(&source.text).filter(|(_, line)| !is_comment(line)) {
        for mark in PLATFORM_MARKS.iter().filter(|mark| line.contains(**mark)) {
            violations.push(format!("{}:{number}: `{mark}` belongs in `platform`", source.path));
        }
    }
    violations
}

/// Returns a message for each dependency without a comment above it. One comment may cover a
/// family, such as `hyper` and `hyper-util`.
fn unexplained_dependencies(manifest: &str) -> Vec<String> {
    let mut violations = Vec::new();
    let mut is_inside = false;
    let mut is_explained = false;
    let mut family = "";
    for (number, line) in numbered(manifest) {
        if line.starts_with('[') {
            is_inside = line == "[workspace.dependencies]";
            is_explained = false;
        } else if line.starts_with('#') {
            is_explained = true;
        } else if line.trim().is_empty() {
            is_explained = false;
        } else if let (true, Some((name, _))) = (is_inside, line.split_once(" = ")) {
            let first_word = name.split('-').next().unwrap_or(name);
            if !is_explained && first_word != family {
                violations.push(format!("Cargo.toml:{number}: `{name}` has no reason above it"));
            }
            family = first_word;
            is_explained = false;
        }
    }
    violations
}

fn numbered(text: &str) -> impl Iterator<Item = (usize, &str)> {
    text.lines().enumerate().map(|(index, line)| (index + 1, line))
}

pub(crate) fn sources(dir: &str) -> Vec<Source> {
    let mut found = BTreeMap::new();
    let mut dirs: Vec<PathBuf> = vec![root().join(dir)];
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(&dir).expect("the source directory is readable") {
            let path = entry.expect("the source directory is readable").path();
            if path.is_dir() {
                dirs.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let text = fs::read_to_string(&path).expect("the source file is UTF-8");
                let relative = path
                    .strip_prefix(root())
                    .expect("the path is inside the repository")
                    .display()
                    .to_string();
                found.insert(relative.clone(), Source { path: relative, text });
            }
        }
    }
    assert!(!found.is_empty(), "no sources in {dir}");
    found.into_values().collect()
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn assert_none(violations: &[String]) {
    assert!(violations.is_empty(), "\n{}\n", violations.join("\n"));
}
