//! Checks that the resolver configurations in the manual are quoted from files that the tests use.

use std::path::{Path, PathBuf};

use crate::transcript::repository_root;

#[test]
fn documented_resolver_configs_are_tested() {
    let page = fs_err::read_to_string(repository_root().join("src/manual/resolvers.md")).unwrap();
    let configs: Vec<String> =
        config_paths().iter().map(|path| fs_err::read_to_string(path).unwrap()).collect();
    let snippets = config_snippets(&page);
    assert!(!snippets.is_empty(), "the page quotes no configuration");
    let untested = untested_snippets(&snippets, &configs);
    assert!(untested.is_empty(), "not found in any file in tests/compat:\n{}", untested.join("\n"));
}

#[test]
fn untested_config_snippet_is_reported() {
    let page = "```conf\na\nb\n```\n```sh\nc\n```\n```conf\nd\n```\n";
    let snippets = config_snippets(page);
    assert_eq!(snippets, ["a\nb\n", "d\n"]);
    assert_eq!(untested_snippets(&snippets, &["x\na\nb\n".to_owned(), "e\n".to_owned()]), ["d\n"]);
}

/// Returns the contents of the page's `conf` code blocks.
fn config_snippets(page: &str) -> Vec<String> {
    let fences = page.split("```conf\n").skip(1);
    fences
        .filter_map(|rest| rest.split_once("```"))
        .map(|(snippet, _)| snippet.to_owned())
        .collect()
}

/// Returns the snippets that occur in none of `configs`.
fn untested_snippets(snippets: &[String], configs: &[String]) -> Vec<String> {
    let is_tested =
        |snippet: &String| configs.iter().any(|config| config.contains(snippet.as_str()));
    snippets.iter().filter(|snippet| !is_tested(snippet)).cloned().collect()
}

/// Returns the paths of the third-party programs' `.conf` files in `tests/compat`.
fn config_paths() -> Vec<PathBuf> {
    let dirs = ["unbound", "dnsmasq", "named", "libc", "resolved", "haproxy"];
    let files = dirs.iter().flat_map(|dir| {
        let dir: &Path = &repository_root().join("tests/compat").join(dir);
        let entries = fs_err::read_dir(dir).unwrap();
        entries.map(|entry| entry.unwrap().path()).collect::<Vec<_>>()
    });
    files.filter(|path| path.extension().is_some_and(|extension| extension == "conf")).collect()
}
