//! What may stand where: rooms, lengths, words. Each rule collects all that it finds, and has a test that
//! shows it finding something.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use fs_err as fs;

/// The crates below `src` that have several rooms. The compiler keeps each from importing the floors above it.
const FLOORS: &[&str] = &["base", "state", "dns", "cluster"];

/// Each room, and the rooms that it may import from, besides itself: the borders that are finer than the floors.
const ROOMS: &[(&str, &[&str])] = &[
    ("model", &[]),
    ("supervise", &["model"]),
    ("accept", &["model", "supervise"]),
    ("durable", &[]),
    ("acl", &["model"]),
    ("zone", &["model"]),
    ("catalog", &["model", "acl"]),
    ("publish", &["model", "catalog"]),
    ("cluster", &["model", "acl", "catalog", "publish"]),
    ("tls", &["model"]),
    ("outbound", &["model"]),
    ("rpc", &["model", "supervise", "accept", "cluster", "tls", "outbound"]),
    ("gossip", &["model", "supervise", "durable", "accept", "outbound"]),
    ("responder", &["model", "acl", "zone", "catalog"]),
    ("forward", &["model", "supervise", "zone", "responder"]),
    ("raft", &["model", "supervise", "catalog", "publish", "cluster"]),
    ("remote", &["model", "supervise", "durable", "acl", "catalog", "publish", "cluster"]),
    ("leader", &["model", "acl", "catalog", "cluster"]),
    ("config", &["model", "acl", "zone", "catalog"]),
    ("agent", &["model", "supervise", "durable", "catalog", "publish", "cluster", "tls"]),
    ("login", &["model", "tls"]),
    (
        "api",
        &["model", "supervise", "acl", "catalog", "publish", "cluster", "agent", "login", "config"],
    ),
    (
        "server",
        &[
            "model",
            "supervise",
            "accept",
            "durable",
            "acl",
            "zone",
            "catalog",
            "publish",
            "cluster",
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
            "accept",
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
    ("cli", &["model", "catalog", "responder", "forward", "tls", "config", "server"]),
];

/// Rooms of which another room may know one part only.
const PARTS: &[(&str, &str)] =
    &[("forward", "dns::outside"), ("cli", "catalog::archive"), ("cli", "forward::name_servers")];

/// Crates that a room may not use, so that it stays what it is.
const ABSENT: &[(&str, &[&str])] = &[
    ("model", &["tokio", "hickory_proto", "hickory_server", "openraft", "fjall", "axum"]),
    ("supervise", &["tokio::net", "hickory_proto", "axum", "openraft", "fjall"]),
    ("accept", &["hickory_proto", "axum", "openraft", "fjall"]),
    ("acl", &["tokio", "hickory_proto", "axum", "openraft", "fjall", "std::time"]),
    ("zone", &["tokio", "hickory_server", "std::fs", "std::net::UdpSocket", "openraft", "fjall"]),
    ("catalog", &["tokio", "hickory_proto", "fastrand", "openraft", "fjall", "std::time::Instant"]),
    ("publish", &["tokio::net", "tokio::time", "tokio::spawn", "openraft", "fjall", "axum"]),
    ("cluster", &["tokio::net", "tokio::time", "tokio::spawn", "openraft", "fjall", "axum"]),
    ("tls", &["hickory_proto", "openraft", "fjall", "axum"]),
    ("rpc", &["hickory_proto", "openraft", "fjall", "axum"]),
    ("gossip", &["hickory_proto", "openraft", "fjall", "axum"]),
    (
        "responder",
        &["tokio", "hickory_server", "std::net::UdpSocket", "std::net::TcpStream", "openraft"],
    ),
    ("forward", &["hickory_server", "openraft", "fjall", "axum"]),
    ("remote", &["tokio::net", "hickory_proto", "openraft", "fjall", "axum"]),
    ("leader", &["tokio", "openraft", "fjall"]),
    ("config", &["tokio::net", "axum", "openraft"]),
    ("agent", &["openraft", "axum", "fjall"]),
    ("login", &["hickory_proto", "openraft", "fjall", "axum"]),
    ("api", &["hickory_proto", "hickory_server", "openraft", "fjall"]),
    ("cli", &["openraft", "fjall", "axum"]),
];

/// Tables that may be longer than [`FILE_LINES_MAX`]: split, they would be several lists for one thing.
const LONG_FILES: &[&str] = &["src/config/settings/rows.rs"];

/// Lines of a file.
const FILE_LINES_MAX: usize = 400;

/// Lines of a file of tests: those are tables of cases, and read one at a time.
const TEST_LINES_MAX: usize = 600;

/// Lines of a function that is no table of cases.
const FUNCTION_LINES_MAX: usize = 70;

/// Marks of unfinished work.
const WORDS: &[&str] =
    &["FIXME", "XXX", "dbg!(", "todo!(", "unimplemented!(", "#[ignore", "#[should_panic"];

/// A source file: its path from the root, and its text.
pub(crate) struct Source {
    pub(crate) path: String,
    pub(crate) text: String,
}

#[test]
fn rooms_import_only_what_they_may_know() {
    report(&sources("src").iter().flat_map(imports).collect::<Vec<_>>());
}

#[test]
fn an_import_from_a_room_below_is_found() {
    let source = Source {
        path: "src/state/catalog/x.rs".to_owned(),
        text: "use crate::dns::text;\nuse tokio::net;\n    lictor_cluster::raft::start();\n"
            .to_owned(),
    };
    let found = imports(&source);
    assert_eq!(
        found,
        [
            "src/state/catalog/x.rs:1: `catalog` may not know `dns`",
            "src/state/catalog/x.rs:2: `catalog` may not use `tokio`",
            "src/state/catalog/x.rs:3: `catalog` may not know `raft`",
        ]
    );
    let source = Source {
        path: "src/state/catalog/x.rs".to_owned(),
        text: "use crate::{\n    catalog::{Command, View},\n    dns::{text, fit}, model::name,\n    raft,\n};\n"
            .to_owned(),
    };
    assert_eq!(
        imports(&source),
        [
            "src/state/catalog/x.rs:3: `catalog` may not know `dns`",
            "src/state/catalog/x.rs:4: `catalog` may not know `raft`"
        ]
    );
    let source = Source {
        path: "src/dns/forward/x.rs".to_owned(),
        text: "use crate::dns::outside::Ask;\nuse crate::dns::text;\n".to_owned(),
    };
    assert_eq!(imports(&source), ["src/dns/forward/x.rs:2: `forward` knows only `dns::outside`"]);
}

#[test]
fn every_room_is_on_the_map() {
    let map = fs::read_to_string(root().join("src/lib.rs")).expect("src/lib.rs is there");
    let mut wrong = Vec::new();
    for (room, _) in ROOMS {
        if !map.contains(&format!("| `{room}` |")) {
            wrong.push(format!("src/lib.rs: the map lacks `{room}`"));
        }
    }
    for Source { path, .. } in sources("src") {
        if room_of(&path).is_some_and(|name| !ROOMS.iter().any(|(room, _)| *room == name)) {
            wrong.push(format!("{path}: its room has no rule in tests/it/tidy.rs"));
        }
    }
    wrong.extend(missing_paths(&map));
    report(&wrong);
}

#[test]
fn a_path_that_is_not_there_is_found() {
    let map = "//! | a `word` | `dns/responder/resolve`, `dns/gone.rs` |\n//! `no/table`\n";
    assert_eq!(missing_paths(map), ["src/lib.rs: `dns/gone.rs` is not there"]);
}

#[test]
fn every_word_of_the_table_is_one_type() {
    let map = fs::read_to_string(root().join("src/lib.rs")).expect("src/lib.rs is there");
    report(&ambiguous(&map, &sources("src")));
}

#[test]
fn a_word_of_several_types_or_none_is_found() {
    let source = |path: &str, text: &str| Source { path: path.to_owned(), text: text.to_owned() };
    let sources = [
        source("src/a.rs", "pub struct Twice;\nenum Once {\n    type Gone = Once;\n"),
        source("src/b.rs", "pub(super) trait Twice: Send {\n"),
        source("src/b/tests.rs", "struct Once;\n"),
    ];
    let map = "//! `Other`\n//! | `Once → Twice` | is a `word` | `Gone` |\n";
    assert_eq!(
        ambiguous(map, &sources),
        [
            "src/lib.rs:2: `Twice` is a type in src/a.rs, src/b.rs",
            "src/lib.rs:2: `Gone` is no type"
        ]
    );
}

#[test]
fn files_and_functions_are_short() {
    let mut wrong = Vec::new();
    for source in sources("src").iter().chain(&sources("tests")) {
        wrong.extend(lengths(source));
    }
    report(&wrong);
}

#[test]
fn a_long_file_and_a_long_function_are_found() {
    let body = "    x();\n".repeat(71);
    let source = Source { path: "src/x.rs".to_owned(), text: format!("fn long() {{\n{body}}}\n") };
    assert_eq!(lengths(&source), ["src/x.rs:1: a function of 73 lines"]);
    let source = Source { path: "src/x.rs".to_owned(), text: "\n".repeat(401) };
    assert_eq!(lengths(&source), ["src/x.rs: 401 lines"]);
}

#[test]
fn files_say_what_they_are() {
    let wrong = sources("src")
        .into_iter()
        .filter(|source| !is_test(source) && !source.text.starts_with("//! "));
    let wrong = wrong.map(|source| format!("{}: the first line is no `//! `", source.path));
    report(&wrong.collect::<Vec<_>>());
}

#[test]
fn no_mark_of_unfinished_work_is_left() {
    let here = "tests/it/tidy.rs";
    let mut wrong = Vec::new();
    for source in sources("src").iter().chain(&sources("tests")).filter(|s| s.path != here) {
        wrong.extend(marks(source));
    }
    report(&wrong);
}

#[test]
fn a_mark_of_unfinished_work_is_found() {
    let source = Source { path: "src/x.rs".to_owned(), text: "\n// FIXME later\n".to_owned() };
    assert_eq!(marks(&source), ["src/x.rs:2: `FIXME`"]);
}

#[test]
fn every_dependency_says_what_for() {
    let manifest = fs::read_to_string(root().join("Cargo.toml")).expect("Cargo.toml is there");
    report(&unexplained(&manifest));
}

#[test]
fn a_dependency_without_a_reason_is_found() {
    let manifest = "[workspace.dependencies]\n# Why.\na = \"1\"\na-b = \"1\"\nc = \"1\"\n[profile.dev]\nd = 1\n";
    assert_eq!(unexplained(manifest), ["Cargo.toml:5: `c` has no reason above it"]);
}

/// Every import of something that the file's room may not know.
fn imports(source: &Source) -> Vec<String> {
    let Some(room) = room_of(&source.path) else { return Vec::new() };
    let known = ROOMS.iter().find(|(name, _)| *name == room).map_or(&[][..], |(_, known)| known);
    let absent =
        ABSENT.iter().find(|(name, _)| *name == room).map_or(&[][..], |(_, absent)| absent);
    let mut wrong = Vec::new();
    if is_test(source) {
        return Vec::new();
    }
    for (number, path) in own_paths(&as_one_crate(room, &source.text)) {
        let word = identifier(path);
        let is_room = ROOMS.iter().any(|(name, _)| *name == word);
        if is_room && word != room && !known.contains(&word) {
            wrong.push((number, format!("`{room}` may not know `{word}`")));
        }
        let part = PARTS.iter().find(|(name, part)| {
            *name == room && part.split_once("::").is_some_and(|(whole, _)| whole == word)
        });
        if let Some((_, part)) = part.filter(|(_, part)| !path.starts_with(part)) {
            wrong.push((number, format!("`{room}` knows only `{part}`")));
        }
    }
    for (number, line) in numbered(&source.text) {
        for name in absent.iter().filter(|name| !is_comment(line) && mentions(line, name)) {
            wrong.push((number, format!("`{room}` may not use `{name}`")));
        }
    }
    wrong.sort();
    wrong.into_iter().map(|(number, text)| format!("{}:{number}: {text}", source.path)).collect()
}

/// The room that a file is in; nothing for the root of a floor.
fn room_of(path: &str) -> Option<&str> {
    let mut parts = path.strip_prefix("src/")?.split('/').skip_while(|part| FLOORS.contains(part));
    let room = parts.next()?.trim_end_matches(".rs");
    (!["lib", "main"].contains(&room)).then_some(room)
}

/// The text of a room's file, with `crate::ROOM` as the path of every room.
fn as_one_crate(room: &str, text: &str) -> String {
    // `intake` is a crate by itself.
    let intake = if room == "config" { "crate::" } else { "lictor_config::" };
    let text = text.replace(intake, "crate::intake::");
    FLOORS.iter().fold(text, |text, floor| text.replace(&format!("lictor_{floor}::"), "crate::"))
}

/// The paths that code names below `crate::`, with their lines; each item of `crate::{…}` is one.
fn own_paths(text: &str) -> Vec<(usize, &str)> {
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
        let (mut depth, mut item) = (0, 0);
        for (place, character) in items.char_indices() {
            match character {
                '{' => depth += 1,
                '}' if 0 < depth => depth -= 1,
                ',' | '}' if depth == 0 => {
                    let path = items[item..place].trim_start();
                    found.push((start + 1 + place - path.len(), path));
                    item = place + 1;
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

/// The identifier that a text begins with.
fn identifier(text: &str) -> &str {
    let end = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    &text[..end.unwrap_or(text.len())]
}

fn is_comment(line: &str) -> bool {
    line.trim_start().starts_with("//")
}

/// The paths below `src` that a table of the map names and that do not exist.
fn missing_paths(map: &str) -> Vec<String> {
    let rows = map.lines().filter(|line| line.starts_with("//! |"));
    let paths = rows.flat_map(quoted).filter(|text| text.contains('/'));
    let missing = paths.filter(|path| !root().join("src").join(path).exists());
    missing.map(|path| format!("src/lib.rs: `{path}` is not there")).collect()
}

/// The types in a table of words that are not exactly one within the workspace.
fn ambiguous(map: &str, sources: &[Source]) -> Vec<String> {
    let mut types: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for source in sources.iter().filter(|source| !is_test(source)) {
        for name in source.text.lines().filter_map(defined_type) {
            types.entry(name).or_default().push(&source.path);
        }
    }
    let mut wrong = Vec::new();
    for (number, row) in numbered(map).filter(|(_, line)| line.starts_with("//! | `")) {
        let words = quoted(row).flat_map(str::split_whitespace);
        let words = words.filter(|word| word.starts_with(char::is_uppercase));
        for word in words.filter(|word| identifier(word) == *word) {
            match types.get(word).map(Vec::as_slice) {
                Some([_]) => {}
                None => wrong.push(format!("src/lib.rs:{number}: `{word}` is no type")),
                Some(paths) => {
                    let paths = paths.join(", ");
                    wrong.push(format!("src/lib.rs:{number}: `{word}` is a type in {paths}"));
                }
            }
        }
    }
    wrong
}

/// What stands between backticks.
pub(crate) fn quoted(line: &str) -> impl Iterator<Item = &str> {
    line.split('`').skip(1).step_by(2)
}

/// The type that a line defines, if it does. What is indented belongs to a trait or a function.
fn defined_type(line: &str) -> Option<&str> {
    // A macro may define a public one.
    let line = Some(line.trim_start()).filter(|line| line.starts_with("pub ")).unwrap_or(line);
    let line = if line.starts_with("pub(") {
        line.split_once(") ")?.1
    } else {
        line.strip_prefix("pub ").unwrap_or(line)
    };
    let kinds = ["struct ", "enum ", "trait ", "type ", "union "];
    kinds.iter().find_map(|kind| line.strip_prefix(kind)).map(identifier)
}

/// Whether a file holds nothing but tests.
pub(crate) fn is_test(source: &Source) -> bool {
    let path = &source.path;
    let parts = ["/tests/", "tests.rs", "/fixture/", "/fixture.rs"];
    path.starts_with("tests/") || parts.iter().any(|part| path.contains(part))
}

/// Whether a line of code uses a crate or one of its paths.
fn mentions(line: &str, path: &str) -> bool {
    line.match_indices(path).any(|(at, _)| {
        let before = line[..at].chars().next_back();
        let after = line[at + path.len()..].chars().next();
        let is_start = before.is_none_or(|c| !c.is_alphanumeric() && c != '_' && c != ':');
        let is_use = line.trim_start().starts_with("use ") || after == Some(':');
        is_start && is_use && after.is_none_or(|c| !c.is_alphanumeric() && c != '_')
    })
}

/// What is longer than it should be.
fn lengths(source: &Source) -> Vec<String> {
    let mut wrong = Vec::new();
    let lines = source.text.lines().count();
    let is_test = is_test(source);
    let lines_max = if is_test { TEST_LINES_MAX } else { FILE_LINES_MAX };
    if lines_max < lines && !LONG_FILES.contains(&source.path.as_str()) {
        wrong.push(format!("{}: {lines} lines", source.path));
    }
    // A function ends at the first closing brace that is indented as its head is: rustfmt sees to it.
    let mut open: Option<(usize, usize)> = None;
    for (number, line) in numbered(&source.text) {
        let indent = line.len() - line.trim_start().len();
        match open {
            None => {
                let head = line.trim_start();
                let is_head = ["fn ", "pub fn ", "async fn ", "pub async fn ", "pub(", "const fn "]
                    .iter()
                    .any(|start| head.starts_with(start));
                if is_head && head.contains("fn ") && !head.ends_with(';') && !head.ends_with('}') {
                    open = Some((number, indent));
                }
            }
            // One that a trait only names has no body.
            Some((_, head)) if indent == head && line.ends_with(';') => open = None,
            Some((start, head)) => {
                if indent == head && line.trim_start().starts_with('}') {
                    let length = number - start + 1;
                    if FUNCTION_LINES_MAX < length && !is_test {
                        wrong
                            .push(format!("{}:{start}: a function of {length} lines", source.path));
                    }
                    open = None;
                }
            }
        }
    }
    wrong
}

fn marks(source: &Source) -> Vec<String> {
    let mut wrong = Vec::new();
    for (number, line) in numbered(&source.text) {
        for word in WORDS.iter().filter(|word| line.contains(**word)) {
            wrong.push(format!("{}:{number}: `{word}`", source.path));
        }
    }
    wrong
}

/// Dependencies without a comment above them. One comment may speak of a family: `hyper` and `hyper-util`.
fn unexplained(manifest: &str) -> Vec<String> {
    let mut wrong = Vec::new();
    let (mut is_inside, mut is_explained) = (false, false);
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
                wrong.push(format!("Cargo.toml:{number}: `{name}` has no reason above it"));
            }
            (family, is_explained) = (first_word, false);
        }
    }
    wrong
}

fn numbered(text: &str) -> impl Iterator<Item = (usize, &str)> {
    text.lines().enumerate().map(|(index, line)| (index + 1, line))
}

pub(crate) fn sources(dir: &str) -> Vec<Source> {
    let mut found = BTreeMap::new();
    let mut dirs: Vec<PathBuf> = vec![root().join(dir)];
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(&dir).expect("a folder of ours can be read") {
            let path = entry.expect("a folder of ours can be read").path();
            if path.is_dir() {
                dirs.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let text = fs::read_to_string(&path).expect("a source is text");
                let shown = path.strip_prefix(root()).expect("it is below").display().to_string();
                found.insert(shown.clone(), Source { path: shown, text });
            }
        }
    }
    assert!(!found.is_empty(), "no sources below {dir}");
    found.into_values().collect()
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn report(wrong: &[String]) {
    assert!(wrong.is_empty(), "\n{}\n", wrong.join("\n"));
}
