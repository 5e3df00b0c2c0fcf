//! Tests that every manual page is reachable and matches the code.

use std::collections::BTreeSet;
use std::path::Path;

use crate::client::CONNECTION_HEADING;
use crate::command_tree;
use crate::help::manual::{ALIASES, GROUPS, all_pages, find_page, topics};

#[test]
fn every_page_is_listed_linked_and_well_formed() {
    let pages: Vec<_> = all_pages().collect();
    let errors = lint_pages(&page_file_names(), &pages, &read_repo_file("README.md"));
    assert!(errors.is_empty(), "\n{}\n", errors.join("\n"));
}

#[test]
fn readme_lists_the_pages_by_group() {
    let readme = read_repo_file("README.md");
    for (group, pages) in GROUPS {
        let row = readme.lines().find(|line| line.starts_with(&format!("| {group} |")));
        let row = row.unwrap_or_else(|| panic!("README.md has no row for {group}"));
        for (topic, _) in *pages {
            assert!(row.contains(&format!("](src/manual/{topic}.md)")), "{group}: {topic}");
        }
    }
}

#[test]
fn aliases_find_their_pages_and_hide_nothing() {
    let tree = command_tree();
    for &(alias, topic) in ALIASES {
        let (_, page) = all_pages().find(|(name, _)| *name == topic).expect("the page exists");
        assert_eq!(find_page(alias), Some(page), "{alias}");
        assert!(topics().all(|name| name != alias), "{alias} is a page");
        assert!(tree.find_subcommand(alias).is_none(), "{alias} is a command");
    }
}

#[test]
fn lint_reports_unlisted_and_malformed_pages() {
    let long = format!("no title\n{}\n", "x".repeat(121));
    let files = ["a", "b", "c"].map(str::to_owned).into();
    let pages = [("a", "# A\n[b](b.md)\n"), ("b", long.as_str()), ("kv", "# Kv\n")];
    assert_eq!(
        lint_pages(&files, &pages, "[a](src/manual/a.md)"),
        [
            "manual/b.md: the first line is not a `# ` title",
            "manual/b.md:2: 121 characters, 120 at most",
            "manual/kv.md: neither the README nor another page links to it",
            "manual/c.md: it is not in GROUPS",
            "manual/kv.md: there is no such file",
        ]
    );
}

#[test]
fn connection_page_lists_every_flag() {
    let tree = command_tree();
    let reload = tree.find_subcommand("reload").expect("the command exists");
    let is_connection_flag = |flag: &&clap::Arg| {
        flag.get_help_heading() == Some(CONNECTION_HEADING) && !flag.is_hide_set()
    };
    let page = find_page("connection").expect("the page exists");
    let flags: Vec<_> = reload.get_arguments().filter(is_connection_flag).collect();
    assert_eq!(flags.len(), 10);
    for flag in flags {
        let name = flag.get_long().unwrap_or_default();
        let help = flag.get_help().expect("a help");
        let rows = page.lines().filter(|line| line.starts_with(&format!("| `-{name}")));
        let row = rows.map(str::to_owned).collect::<String>();
        let help = help.to_string();
        let variable = help.split_once("[env: ").map(|(_, rest)| rest.trim_end_matches(']'));
        assert!(!row.is_empty(), "-{name} has no row");
        assert!(variable.is_none_or(|variable| row.contains(&format!("`{variable}`"))), "{row}");
    }
}

/// Returns the problems found in `pages`, given the names of the page files on disk and the
/// README's text.
fn lint_pages(files: &BTreeSet<String>, pages: &[(&str, &str)], readme: &str) -> Vec<String> {
    let mut errors = Vec::new();
    for (topic, page) in pages {
        if !page.starts_with("# ") {
            errors.push(format!("manual/{topic}.md: the first line is not a `# ` title"));
        }
        for (index, line) in page.lines().enumerate() {
            let number = index + 1;
            let length = line.chars().count();
            let is_text = !line.starts_with(['|', ' ']);
            let length_max = if is_text { LINE_CHARACTERS_MAX } else { ROW_CHARACTERS_MAX };
            if length_max < length {
                errors.push(format!(
                    "manual/{topic}.md:{number}: {length} characters, {length_max} at most"
                ));
            }
        }
        let mut others = pages.iter().filter(|(other, _)| other != topic);
        let is_linked = readme.contains(&format!("](src/manual/{topic}.md"))
            || others.any(|(_, page)| page.contains(&format!("]({topic}.md")));
        if !is_linked {
            errors.push(format!(
                "manual/{topic}.md: neither the README nor another page links to it"
            ));
        }
    }
    let listed: BTreeSet<String> = pages.iter().map(|(topic, _)| (*topic).to_owned()).collect();
    errors.extend(
        files.difference(&listed).map(|name| format!("manual/{name}.md: it is not in GROUPS")),
    );
    errors.extend(
        listed.difference(files).map(|name| format!("manual/{name}.md: there is no such file")),
    );
    errors
}

/// Returns the names of the Markdown files in `src/manual`, without the extension.
fn page_file_names() -> BTreeSet<String> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../manual");
    let entries = fs_err::read_dir(dir).expect("the manual directory exists");
    let names = entries.map(|entry| entry.expect("the entry is readable").file_name());
    let names: BTreeSet<String> = names
        .filter_map(|name| name.to_string_lossy().strip_suffix(".md").map(str::to_owned))
        .collect();
    assert!(topics().count() <= names.len(), "{names:?}");
    names
}

fn read_repo_file(path: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path);
    fs_err::read_to_string(path).expect("the file exists")
}

/// Line length limit for prose, so that a page fits a wide terminal.
const LINE_CHARACTERS_MAX: usize = 120;

/// Line length limit for table rows, which are wrapped when rendered, and for command output, which
/// cannot be shortened.
const ROW_CHARACTERS_MAX: usize = 240;
