//! Folders of zone files.

use fs_err as fs;
use std::fmt::Write;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use expect_test::{Expect, expect};
use lictor_dns::zone::{StaticZone, format_name};

use crate::{LoadedZones, load_zones};

/// A zone with so many hosts.
fn text(hosts: usize) -> String {
    format!(
        "$TTL 1\n@ SOA a b 1 1 1 1 1\n@ NS a\na A 192.0.2.1\n$GENERATE 1-{hosts} h$ A 192.0.2.2\n"
    )
}

fn show(loaded: &LoadedZones, hide: &Path) -> String {
    let mut shown = String::new();
    for (path, zone) in &loaded.zones {
        let (path, apex) = (path.display(), format_name(zone.apex()));
        writeln!(shown, "{path}: {apex}, {} names", zone.name_count()).unwrap();
    }
    for warning in &loaded.warnings {
        writeln!(shown, "warning: {warning}").unwrap();
    }
    for refused in &loaded.refused {
        writeln!(shown, "refused {}", refused.path.display()).unwrap();
    }
    for fault in loaded.faults() {
        writeln!(shown, "{fault}").unwrap();
    }
    shown.replace(&format!("{}/", hide.display()), "")
}

fn check(folder: &Path, expect: &Expect) {
    expect.assert_eq(&show(&load_zones(folder), folder));
}

#[test]
fn each_file_of_a_folder_stands_for_itself() {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| fs::write(folder.path().join(name), text).unwrap();
    write("b.test.zone", &text(1));
    write("a.test.zone", &(text(2) + "x A 192.0.2.300\n"));
    write("c.zone", &format!("$ORIGIN other.test.\n{}", text(3)));
    write("d.zone", &format!("$ORIGIN B.Test.\n{}", text(3)));
    write("e.test.zone", &(text(1) + "$INCLUDE parts/one.inc\nmx MX 1 one\n"));
    write("f.test.zone", &(text(1) + "$INCLUDE parts/none.inc\n"));
    write("not a..name.zone", &text(1));
    write("readme.txt", "no zone");
    write(".hidden.zone", "no zone");
    fs::create_dir(folder.path().join("parts")).unwrap();
    fs::create_dir(folder.path().join("parts.zone")).unwrap();
    write("parts/one.inc", "$INCLUDE two.inc\n");
    write("parts/two.inc", "one CNAME a\n");
    symlink("nowhere", folder.path().join("gone.zone")).unwrap();
    nix::unistd::mkfifo(&folder.path().join("pipe.zone"), nix::sys::stat::Mode::S_IRWXU).unwrap();
    let huge = fs::File::create(folder.path().join("huge.zone")).unwrap();
    huge.set_len(1 << 40).unwrap();
    check(
        folder.path(),
        &expect![[r#"
        b.test.zone: b.test., 3 names
        c.zone: other.test., 5 names
        e.test.zone: e.test., 5 names
        warning: e.test.zone:7:1: MX points at the alias `one.e.test.`
          hint: name the host itself
        refused a.test.zone
        refused d.zone
        refused f.test.zone
        refused gone.zone
        refused huge.zone
        refused not a..name.zone
        refused pipe.zone
        a.test.zone:6:5: `192.0.2.300` is no IPv4 address
        d.zone: the zone `B.Test.` is also in b.test.zone
          hint: keep one of the files
        f.test.zone:6:10: `parts/none.inc` cannot be included: no such file or folder
        gone.zone: no such file or folder
        huge.zone: larger than 256 MiB
          hint: split it into several files
        not a..name.zone:2:1: `@` is relative, and there is no origin
          hint: end it with a dot, or write `$ORIGIN` before it
        not a..name.zone:3:1: `@` is relative, and there is no origin
          hint: end it with a dot, or write `$ORIGIN` before it
        not a..name.zone:4:1: `a` is relative, and there is no origin
          hint: end it with a dot, or write `$ORIGIN` before it
        not a..name.zone:5:1: step 1: `h1` is relative, and there is no origin
          hint: end it with a dot, or write `$ORIGIN` before it
        pipe.zone: not a regular file
    "#]],
    );
}

#[test]
fn zone_files_are_known_by_the_names_that_other_servers_give_them() {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| fs::write(folder.path().join(name), text).unwrap();
    for name in ["db.a.test", "b.test.db", "c.test.zone", "db.a.test~", "db.a.test.jnl", "d.test"] {
        write(name, &text(1));
    }
    write("db.192", &text(1));
    write("db.10", &("$ORIGIN 10.in-addr.arpa.\n".to_owned() + &text(1)));
    write("notes", "The SOAP of our zones");
    check(
        folder.path(),
        &expect![[r#"
        b.test.db: b.test., 3 names
        c.test.zone: c.test., 3 names
        db.10: 10.in-addr.arpa., 3 names
        db.a.test: a.test., 3 names
        warning: d.test: this zone file is left out, since its name does not say that it is one
          hint: call it `example.com.zone` or `db.example.com`
        refused db.192
        db.192:2:1: `@` is relative, and there is no origin
          hint: end it with a dot, or write `$ORIGIN` before it
        db.192:3:1: `@` is relative, and there is no origin
          hint: end it with a dot, or write `$ORIGIN` before it
        db.192:4:1: `a` is relative, and there is no origin
          hint: end it with a dot, or write `$ORIGIN` before it
        db.192:5:1: step 1: `h1` is relative, and there is no origin
          hint: end it with a dot, or write `$ORIGIN` before it
    "#]],
    );
}

#[test]
fn what_is_odd_in_many_zones_is_said_once() {
    let folder = tempfile::tempdir().unwrap();
    let leftovers = "sub NS a\nb.sub TXT x\nc.sub TXT x\nd.sub TXT x\ne.sub TXT x\n";
    for index in 0..50 {
        let path = folder.path().join(format!("z{index:02}.zone"));
        fs::write(path, text(1) + leftovers + "other. TXT x\n").unwrap();
    }
    let loaded = load_zones(folder.path());
    assert_eq!((loaded.zones.len(), loaded.refused.len()), (50, 0));
    let warnings = LoadedZones { zones: Vec::new(), ..loaded };
    expect![[r#"
        warning: z00.zone:7:1: TXT of `b.sub.z00.` and 199 more in 50 zones are never answered: they stand at or below a delegation; the next: TXT of `b.sub.z01.` at z01.zone:7:1, TXT of `b.sub.z02.` at z02.zone:7:1
          hint: take them out, or move them to the delegated zone; addresses of its servers stay
        warning: z00.zone:11:1: TXT of `other.` and 49 more in 50 zones are left out: they are not in the zone; the next: TXT of `other.` at z01.zone:11:1, TXT of `other.` at z02.zone:11:1
          hint: look at $ORIGIN, and at names with a dot at their end; each zone has its own file
    "#]]
    .assert_eq(&show(&warnings, folder.path()));
}

#[test]
fn a_folder_that_cannot_be_read_is_a_fault() {
    let folder = tempfile::tempdir().unwrap();
    let missing = folder.path().join("missing");
    expect![[r#"
        refused missing
        missing: no such file or folder
    "#]]
    .assert_eq(&show(&load_zones(&missing), folder.path()));
    let empty = load_zones(folder.path());
    assert_eq!((empty.zones.len(), empty.refused.len()), (0, 0));
}

#[test]
fn a_file_that_is_refused_keeps_its_last_good_zone() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    let write = |name: &str, text: &str| fs::write(path(name), text).unwrap();
    let mut zones: Vec<(PathBuf, Arc<StaticZone>)> = Vec::new();
    let mut reload = |folder: &Path| {
        zones = load_zones(folder).after(&zones);
        let shown = zones
            .iter()
            .map(|(_, zone)| format!("{}{}", format_name(zone.apex()), zone.name_count()));
        shown.collect::<Vec<_>>().join(" ")
    };
    write("a.zone", &text(1));
    write("b.zone", &text(2));
    assert_eq!(reload(folder.path()), "a.3 b.4");
    write("a.zone", "broken");
    write("b.zone", &text(3));
    assert_eq!(reload(folder.path()), "b.5 a.3");
    // Another file took the zone over.
    write("c.zone", &format!("$ORIGIN a.\n{}", text(9)));
    assert_eq!(reload(folder.path()), "b.5 a.11");
    fs::remove_file(path("a.zone")).unwrap();
    fs::remove_file(path("b.zone")).unwrap();
    assert_eq!(reload(folder.path()), "a.11");
    let moved = folder.path().with_extension("moved");
    fs::rename(folder.path(), &moved).unwrap();
    assert_eq!(reload(folder.path()), "a.11");
    fs::rename(&moved, folder.path()).unwrap();
}
