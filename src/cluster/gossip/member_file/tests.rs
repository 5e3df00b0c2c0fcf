use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use expect_test::{Expect, expect};
use fs_err as fs;

use super::*;

fn saved_member(name: &str, address: &str) -> SavedMember {
    let name = lictor_base::model::name::NodeName::new(name).unwrap();
    SavedMember { name, address: address.parse().unwrap() }
}

fn open_writer(path: &Path, datacenter: &str) -> (MemberFileWriter, Vec<SavedMember>) {
    let file = MemberFile { path: path.to_owned(), rejoins_after_leave: false };
    MemberFileWriter::open(file, Datacenter::new(datacenter).unwrap())
}

/// Checks which members an agent of `dc1` loads from a file with this content, and the read error,
/// if any.
fn check_loaded_members(content: &str, expected: &Expect) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("members.json");
    fs::write(&path, content).unwrap();
    let error = read_member_file(&path).err().map_or_default(|error| error.to_string());
    let error = error.replace(dir.path().to_str().unwrap(), "");
    let names: Vec<_> = open_writer(&path, "dc1").1.into_iter().map(|member| member.name).collect();
    expected.assert_eq(&format!("{names:?} {error}"));
}

#[test]
fn corrupt_or_foreign_file_yields_no_members() {
    let valid = r#"{"datacenter":"dc1","members":[{"name":"b","address":"10.0.0.2:8301"}]}"#;
    check_loaded_members(valid, &expect![[r#"["b"] "#]]);
    check_loaded_members(&valid.replace("dc1", "dc2"), &expect!["[] "]);
    check_loaded_members(
        "",
        &expect!["[] `/members.json` is damaged: EOF while parsing a value at line 1 column 0"],
    );
    check_loaded_members(
        &valid[..40],
        &expect!["[] `/members.json` is damaged: EOF while parsing a string at line 1 column 40"],
    );
    check_loaded_members(
        "alive: b 10.0.0.2:8301\n",
        &expect!["[] `/members.json` is damaged: expected value at line 1 column 1"],
    );
}

#[test]
fn oversized_file_uses_bounded_memory() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("members.json");
    let text = serde_json::to_string(&saved_member("b", "10.0.0.2:8301")).unwrap();
    let content = |count| {
        format!(r#"{{"datacenter":"dc1","members":[{}]}}"#, vec![text.as_str(); count].join(","))
    };
    fs::write(&path, content(MEMBERS_PERSISTED_MAX + 1)).unwrap();
    assert_eq!(open_writer(&path, "dc1").1.len(), MEMBERS_PERSISTED_MAX);
    fs::write(&path, content(100_000)).unwrap();
    assert!(read_member_file(&path).is_err());
}

#[tokio::test]
async fn members_persist_until_agent_leaves() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("members.json");
    let members = vec![saved_member("b", "10.0.0.2:8301"), saved_member("c", "[::1]:8301")];
    let (mut writer, none) = open_writer(&path, "dc1");
    assert_eq!(none, []);
    writer.write_on_shutdown(members.clone(), false).await;
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    let (mut writer, read) = open_writer(&path, "dc1");
    assert_eq!(read, members);
    writer.write_on_shutdown(members.clone(), true).await;
    let (mut writer, read) = open_writer(&path, "dc1");
    assert_eq!(read, []);
    writer.file.rejoins_after_leave = true;
    writer.write_on_shutdown(members.clone(), true).await;
    assert_eq!(open_writer(&path, "dc1").1, members);
}

#[tokio::test]
async fn missing_dir_is_not_fatal() {
    let dir = tempfile::tempdir().unwrap();
    let (mut writer, _) = open_writer(&dir.path().join("gone/members.json"), "dc1");
    writer.write_on_shutdown(vec![saved_member("b", "10.0.0.2:8301")], false).await;
}
