//! Checks that the patches in `tests/past-bugs` still apply, without needing Git.

use crate::transcript::repository_root;

#[test]
fn every_patch_applies() {
    let read =
        |path: &str| fs_err::read_to_string(repository_root().join(path)).unwrap_or_default();
    let entries = fs_err::read_dir(repository_root().join("tests/past-bugs")).unwrap();
    let mut paths: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.retain(|path| path.extension().is_some_and(|it| it == "patch"));
    assert!(!paths.is_empty());
    paths.retain(|path| !applies(&fs_err::read_to_string(path).unwrap(), read));
    assert!(paths.is_empty(), "update the context of {paths:#?}");
}

#[test]
fn outdated_patch_is_reported() {
    let patch = "A bug.\n\n--- a/x\n+++ b/x\n@@ -2,3 +2,3 @@\n b\n-c\n+C\n d\n";
    let files = ["a\nb\nc\nd\n", "a\nb\n c\nd\n", "ab\nc\nd\n", ""];
    assert_eq!(files.map(|text| applies(patch, |_| text.to_owned())), [true, false, false, false]);
}

/// Returns whether the old lines of every hunk occur in its file.
fn applies(patch: &str, read: impl Fn(&str) -> String) -> bool {
    let is_found = |section: &str| {
        let text = format!("\n{}", read(section.lines().next().unwrap()));
        section.split("\n@@").skip(1).all(|hunk| {
            let lines = hunk.lines().skip(1);
            let old =
                lines.filter_map(|it| it.strip_prefix([' ', '-']).or(it.is_empty().then_some("")));
            text.contains(&format!("\n{}\n", old.collect::<Vec<_>>().join("\n")))
        })
    };
    patch.contains("\n--- a/") && patch.split("\n--- a/").skip(1).all(is_found)
}
