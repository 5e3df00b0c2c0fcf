//! Tests with which files an agent starts after they have changed since its last run.

use std::fmt::Write as _;
use std::os::unix::fs::PermissionsExt as _;

use expect_test::{Expect, expect};

use super::*;
use crate::{ConfigSources, Fallback, load_at_startup};

/// Starts an agent once for each list of changed files, and describes the last start.
fn check(runs: &[&[(&str, &str)]], expected: &Expect) {
    let dir = tempfile::tempdir().unwrap();
    let conf = dir.path().join("conf");
    fs::create_dir(&conf).unwrap();
    let fragments = vec![format!("data_dir = {:?}", dir.path().display().to_string())];
    let sources = ConfigSources { paths: vec![conf.clone()], fragments, ..Default::default() };
    let mut text = String::new();
    for files in runs {
        for (name, content) in *files {
            let path = conf.join(name);
            if *content == DELETED { fs::remove_file(path) } else { fs::write(path, content) }
                .unwrap();
        }
        text = match load_at_startup(&sources, |dir| dir.join(RECORD_FILE).exists()) {
            Err(error) => format!("stops: {error}\n"),
            Ok(loaded) => {
                loaded.files.record_as_accepted(dir.path()).unwrap();
                let mode = fs::metadata(dir.path().join(RECORD_FILE)).unwrap().permissions().mode();
                assert_eq!(mode & 0o777, 0o600);
                let services = loaded.config.services.iter();
                let services: Vec<_> =
                    services.map(|it| format!("{}:{}", it.id, it.port)).collect();
                let mut text = format!("starts with {}\n", services.join(" "));
                for it in loaded.tolerated {
                    let action = match it.fallback {
                        Fallback::UsesAcceptedVersion(name) => format!("old {name}"),
                        Fallback::SkipsFile(name) => format!("skips {name}"),
                        Fallback::SkipsDefinition => "skips it".to_owned(),
                    };
                    writeln!(text, "{action}: {}", it.error.message).unwrap();
                }
                text
            }
        };
    }
    expected.assert_eq(&text.replace(&format!("{}/", conf.display()), ""));
}

const DELETED: &str = "(deleted)";

const WEB: (&str, &str) = ("web.hcl", r#"service { name = "web" port = 80 }"#);

const DB: (&str, &str) = ("db.json", r#"{"service": {"name": "db", "port": 1}}"#);

#[test]
fn invalid_file_keeps_its_accepted_version_across_restarts_while_others_change() {
    let new_db = ("db.json", r#"{"service": {"name": "db", "port": 2}}"#);
    check(
        &[&[WEB, DB], &[("web.hcl", "service { name = ")], &[new_db]],
        &expect![[r#"
        starts with db:2 web:80
        old web.hcl: expected a value, found the end of the file
    "#]],
    );
}

#[test]
fn emptied_file_and_disabled_script_check_count_as_invalid() {
    let script = r#"service { name = "web" check { args = ["true"] interval = "1s" } }"#;
    check(
        &[&[WEB, DB], &[("db.json", "\u{feff}\n"), ("web.hcl", script)]],
        &expect![[r#"
        starts with db:1 web:80
        old db.json: the file is empty, but has defined services or checks until now
        old web.hcl: check `service:web` of service `web` runs a program, and scripts are disabled on this agent
    "#]],
    );
}

#[test]
fn empty_object_and_comment_remove_the_services() {
    check(
        &[&[WEB, DB], &[("db.json", "{}"), ("web.hcl", "# gone")]],
        &expect![[r#"
        starts with 
    "#]],
    );
}

#[test]
fn changed_one_of_two_conflicting_files_is_replaced() {
    check(
        &[&[WEB], &[("a.hcl", r#"service { name = "web" port = 81 }"#)]],
        &expect![[r#"
        starts with web:80
        skips a.hcl: service `web` is defined twice, first at a.hcl:1:9
    "#]],
    );
}

#[test]
fn service_that_moved_out_of_a_broken_file_stays_there() {
    check(
        &[&[WEB], &[("web.hcl", "service {"), ("z.hcl", WEB.1)]],
        &expect![[r#"
        starts with web:80
        old web.hcl: the file ends inside a block
        skips z.hcl: service `web` is defined twice, first at web.hcl:1:9
    "#]],
    );
}

#[test]
fn file_that_breaks_while_it_is_renamed_keeps_its_services() {
    let renamed = [
        ("web.hcl", DELETED),
        ("db.json", DELETED),
        ("w.json", r#"{"service": {"name": "web",}}"#),
    ];
    check(
        &[&[WEB, DB], &renamed, &[]],
        &expect![[r#"
        starts with web:80
        old w.json: invalid JSON: trailing comma
    "#]],
    );
}

#[test]
fn misdirected_check_yields_to_the_accepted_version() {
    check(
        &[&[WEB], &[MISDIRECTED]],
        &expect![[r#"
        starts with web:80
        old web.hcl: check `alive` refers to `web`, which is the name of a service, but not its ID
    "#]],
    );
}

#[test]
fn file_that_has_or_had_settings_stops_the_agent() {
    check(
        &[&[WEB], &[("new.hcl", "acl { enabled = true")]],
        &expect![[r#"
        stops: new.hcl:1:21: the file ends inside a block
          hint: a `}` is missing
    "#]],
    );
    let mixed = ("web.hcl", r#"service { name = "web" } log_level = "warn""#);
    check(
        &[&[mixed], &[("web.hcl", "service {")]],
        &expect![[r#"
        stops: web.hcl:1:10: the file ends inside a block
          hint: a `}` is missing
    "#]],
    );
    check(
        &[&[mixed], &[("web.hcl", "")]],
        &expect![[r#"
        stops: web.hcl: the file is empty, but has defined services or checks until now
          hint: to remove them, delete the file, or write `{}` or a comment
    "#]],
    );
    check(
        &[&[("acl.hcl", "# later")], &[("acl.hcl", "acl {")]],
        &expect![[r#"
        stops: acl.hcl:1:6: the file ends inside a block
          hint: a `}` is missing
    "#]],
    );
}

#[test]
fn first_start_tolerates_nothing() {
    check(
        &[&[("web.hcl", "service {")]],
        &expect![[r#"
        stops: web.hcl:1:10: the file ends inside a block
          hint: a `}` is missing
    "#]],
    );
    check(
        &[&[MISDIRECTED]],
        &expect![[r#"
        stops: web.hcl:2:37: check `alive` refers to `web`, which is the name of a service, but not its ID
          hint: set `service_id` to the ID of an instance, such as `web-1`
        web.hcl:3:12: this watch is invalid: Must specify a single key to watch
    "#]],
    );
}

#[test]
fn later_start_skips_a_misdirected_check_and_an_invalid_watch() {
    check(
        &[&[], &[MISDIRECTED]],
        &expect![[r#"
        starts with web-1:0
        skips it: check `alive` refers to `web`, which is the name of a service, but not its ID
        skips it: this watch is invalid: Must specify a single key to watch
    "#]],
    );
}

const MISDIRECTED: (&str, &str) = (
    "web.hcl",
    r#"service { name = "web" id = "web-1" }
check { name = "alive" service_id = "web" ttl = "9s" }
watches = [{ type = "key" args = ["true"] }, { type = "connect_roots" args = ["true"] }]"#,
);
