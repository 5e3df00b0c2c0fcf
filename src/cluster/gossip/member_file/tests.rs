use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use expect_test::{Expect, expect};
use fs_err as fs;

use super::*;

fn member(name: &str, address: &str) -> Acquaintance {
    let name = lictor_base::model::name::NodeName::new(name).unwrap();
    Acquaintance { name, address: address.parse().unwrap() }
}

fn open(path: &Path, datacenter: &str) -> (MemberFileWriter, Vec<Acquaintance>) {
    let file = MemberFile { path: path.to_owned(), rejoins_after_leave: false };
    MemberFileWriter::open(file, Datacenter::new(datacenter).unwrap())
}

/// Which members an agent of `dc1` looks for that finds this content, and why no others.
fn check(content: &str, expected: &Expect) {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("members.json");
    fs::write(&path, content).unwrap();
    let fault = read(&path).err().map(|fault| fault.to_string()).unwrap_or_default();
    let fault = fault.replace(folder.path().to_str().unwrap(), "");
    let names: Vec<_> = open(&path, "dc1").1.into_iter().map(|member| member.name).collect();
    expected.assert_eq(&format!("{names:?} {fault}"));
}

#[test]
fn a_damaged_or_foreign_file_names_nobody() {
    let whole = r#"{"datacenter":"dc1","members":[{"name":"b","address":"10.0.0.2:8301"}]}"#;
    check(whole, &expect![[r#"["b"] "#]]);
    check(&whole.replace("dc1", "dc2"), &expect!["[] "]);
    check(
        "",
        &expect!["[] `/members.json` is damaged: EOF while parsing a value at line 1 column 0"],
    );
    check(
        &whole[..40],
        &expect!["[] `/members.json` is damaged: EOF while parsing a string at line 1 column 40"],
    );
    check(
        "alive: b 10.0.0.2:8301\n",
        &expect!["[] `/members.json` is damaged: expected value at line 1 column 1"],
    );
}

#[test]
fn a_file_of_any_length_takes_bounded_memory() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("members.json");
    let text = serde_json::to_string(&member("b", "10.0.0.2:8301")).unwrap();
    let content = |count| {
        format!(r#"{{"datacenter":"dc1","members":[{}]}}"#, vec![text.as_str(); count].join(","))
    };
    fs::write(&path, content(MEMBERS_PERSISTED_MAX + 1)).unwrap();
    assert_eq!(open(&path, "dc1").1.len(), MEMBERS_PERSISTED_MAX);
    fs::write(&path, content(100_000)).unwrap();
    assert!(read(&path).is_err());
}

#[tokio::test]
async fn what_is_written_is_read_again_until_the_agent_leaves() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("members.json");
    let members = vec![member("b", "10.0.0.2:8301"), member("c", "[::1]:8301")];
    let (mut writer, none) = open(&path, "dc1");
    assert_eq!(none, []);
    writer.finish(members.clone(), false).await;
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    let (mut writer, read) = open(&path, "dc1");
    assert_eq!(read, members);
    writer.finish(members.clone(), true).await;
    let (mut writer, read) = open(&path, "dc1");
    assert_eq!(read, []);
    writer.file.rejoins_after_leave = true;
    writer.finish(members.clone(), true).await;
    assert_eq!(open(&path, "dc1").1, members);
}

#[tokio::test]
async fn a_folder_that_is_gone_ends_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let (mut writer, _) = open(&folder.path().join("gone/members.json"), "dc1");
    writer.finish(vec![member("b", "10.0.0.2:8301")], false).await;
}
