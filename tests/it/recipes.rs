//! Checks that each recipe on the manual page `development` lists exactly the source files that its
//! example occurs in.

use std::collections::BTreeSet;

use crate::tidy::{is_test, quoted, sources};

#[test]
fn recipes_name_the_files_of_their_examples() {
    let page = include_str!("../../src/manual/development.md");
    let recipes: Vec<&str> = page.split("\nExample: ").skip(1).collect();
    assert_eq!(recipes.len(), 5);
    let sources = sources("src");
    for recipe in recipes {
        let markers: Vec<&str> = quoted(recipe.lines().next().unwrap()).collect();
        let steps = recipe.split("\n\n").nth(1).unwrap().lines();
        let named: BTreeSet<&str> = steps.filter_map(|step| quoted(step).next()).collect();
        let program = sources.iter().filter(|source| !is_test(source));
        let matching =
            program.filter(|source| markers.iter().any(|marker| source.text.contains(marker)));
        let paths = matching.map(|source| source.path.as_str());
        let found: BTreeSet<&str> = paths
            .filter(|path| !CONSUL_FORMAT_DIRS.iter().any(|part| path.contains(part)))
            .collect();
        assert_eq!(named, found, "{markers:?}");
    }
}

/// Directories that convert tables to Consul's formats. A table that Consul does not have needs no
/// changes there.
const CONSUL_FORMAT_DIRS: [&str; 2] = ["/api/json/", "/archive/records/"];
