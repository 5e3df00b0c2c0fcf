//! Tests loading directories of zone files.

use fs_err as fs;
use std::fmt::Write;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use expect_test::{Expect, expect};
use lictor_dns::zone::{StaticZone, format_name};

use crate::{LoadedZones, load_zones};

/// Returns a zone file with `hosts` generated host records.
fn zone_text(hosts: usize) -> String {
    format!(
        "$TTL 1\n@ SOA a b 1 1 1 1 1\n@ NS a\na A 192.0.2.1\n$GENERATE 1-{hosts} h$ A 192.0.2.2\n"
    )
}

fn render_zones(loaded: &LoadedZones, base_dir: &Path) -> String {
    let mut output = String::new();
    for (path, zone) in &loaded.zones {
        let path = path.display();
        let apex = format_name(zone.apex());
        writeln!(output, "{path}: {apex}, {} names", zone.name_count()).unwrap();
    }
    for warning in &loaded.warnings {
        writeln!(output, "warning: {warning}").unwrap();
    }
    for rejected in &loaded.rejected {
        writeln!(output, "refused {}", rejected.path.display()).unwrap();
    }
    for error in loaded.errors() {
        writeln!(output, "{error}").unwrap();
    }
    output.replace(&format!("{}/", base_dir.display()), "")
}

fn check(dir: &Path, expect: &Expect) {
    expect.assert_eq(&render_zones(&load_zones(dir), dir));
}

#[test]
fn zone_files_load_independently() {
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| fs::write(dir.path().join(name), text).unwrap();
    write("b.test.zone", &zone_text(1));
    write("a.test.zone", &(zone_text(2) + "x A 192.0.2.300\n"));
    write("c.zone", &format!("$ORIGIN other.test.\n{}", zone_text(3)));
    write("d.zone", &format!("$ORIGIN B.Test.\n{}", zone_text(3)));
    write("e.test.zone", &(zone_text(1) + "$INCLUDE parts/one.inc\nmx MX 1 one\n"));
    write("f.test.zone", &(zone_text(1) + "$INCLUDE parts/none.inc\n"));
    write("not a..name.zone", &zone_text(1));
    write("readme.txt", "no zone");
    write(".hidden.zone", "no zone");
    fs::create_dir(dir.path().join("parts")).unwrap();
    fs::create_dir(dir.path().join("parts.zone")).unwrap();
    write("parts/one.inc", "$INCLUDE two.inc\n");
    write("parts/two.inc", "one CNAME a\n");
    symlink("nowhere", dir.path().join("gone.zone")).unwrap();
    nix::unistd::mkfifo(&dir.path().join("pipe.zone"), nix::sys::stat::Mode::S_IRWXU).unwrap();
    let huge = fs::File::create(dir.path().join("huge.zone")).unwrap();
    huge.set_len(1 << 40).unwrap();
    check(
        dir.path(),
        &expect![[r#"
            b.test.zone: b.test., 3 names
            c.zone: other.test., 5 names
            e.test.zone: e.test., 5 names
            warning: e.test.zone:7:1: MX points to the CNAME `one.e.test.`
              hint: use the canonical name
            refused a.test.zone
            refused d.zone
            refused f.test.zone
            refused gone.zone
            refused huge.zone
            refused not a..name.zone
            refused pipe.zone
            a.test.zone:6:5: `192.0.2.300` is not a valid IPv4 address
            d.zone: the zone `B.Test.` is also in b.test.zone
              hint: keep one of the files
            f.test.zone:6:10: `parts/none.inc` cannot be included: no such file or directory
            gone.zone: no such file or directory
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
fn conventional_zone_file_names_are_recognized() {
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| fs::write(dir.path().join(name), text).unwrap();
    for name in ["db.a.test", "b.test.db", "c.test.zone", "db.a.test~", "db.a.test.jnl", "d.test"] {
        write(name, &zone_text(1));
    }
    write("db.192", &zone_text(1));
    write("db.10", &("$ORIGIN 10.in-addr.arpa.\n".to_owned() + &zone_text(1)));
    write("notes", "The SOAP of our zones");
    check(
        dir.path(),
        &expect![[r#"
        b.test.db: b.test., 3 names
        c.test.zone: c.test., 3 names
        db.10: 10.in-addr.arpa., 3 names
        db.a.test: a.test., 3 names
        warning: d.test: this file seems to contain a zone, but is skipped because of its name
          hint: name it like `example.com.zone` or `db.example.com`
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
fn warnings_are_aggregated_across_zones() {
    let dir = tempfile::tempdir().unwrap();
    let leftovers = "sub NS a\nb.sub TXT x\nc.sub TXT x\nd.sub TXT x\ne.sub TXT x\n";
    for index in 0..50 {
        let path = dir.path().join(format!("z{index:02}.zone"));
        fs::write(path, zone_text(1) + leftovers + "other. TXT x\n").unwrap();
    }
    let loaded = load_zones(dir.path());
    assert_eq!((loaded.zones.len(), loaded.rejected.len()), (50, 0));
    let warnings = LoadedZones { zones: Vec::new(), ..loaded };
    expect![[r#"
        warning: z00.zone:7:1: TXT of `b.sub.z00.` and 199 more in 50 zones are never served: they are at or below a delegation; the next: TXT of `b.sub.z01.` at z01.zone:7:1, TXT of `b.sub.z02.` at z02.zone:7:1
          hint: remove them, or move them to the delegated zone; keep the addresses of its name servers
        warning: z00.zone:11:1: TXT of `other.` and 49 more in 50 zones are ignored: they are outside the zone; the next: TXT of `other.` at z01.zone:11:1, TXT of `other.` at z02.zone:11:1
          hint: check $ORIGIN and names with a trailing dot; each zone needs its own file
    "#]]
    .assert_eq(&render_zones(&warnings, dir.path()));
}

#[test]
fn unreadable_dir_is_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let missing = dir.path().join("missing");
    expect![[r#"
        refused missing
        missing: no such file or directory
    "#]]
    .assert_eq(&render_zones(&load_zones(&missing), dir.path()));
    let empty = load_zones(dir.path());
    assert_eq!((empty.zones.len(), empty.rejected.len()), (0, 0));
}

#[test]
fn rejected_file_retains_last_good_zone() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    let write = |name: &str, text: &str| fs::write(path(name), text).unwrap();
    let mut zones: Vec<(PathBuf, Arc<StaticZone>)> = Vec::new();
    let mut reload = |dir: &Path| {
        zones = load_zones(dir).merge_keeping_last_valid_zones(&zones);
        let output = zones
            .iter()
            .map(|(_, zone)| format!("{}{}", format_name(zone.apex()), zone.name_count()));
        output.collect::<Vec<_>>().join(" ")
    };
    write("a.zone", &zone_text(1));
    write("b.zone", &zone_text(2));
    assert_eq!(reload(dir.path()), "a.3 b.4");
    write("a.zone", "broken");
    write("b.zone", &zone_text(3));
    assert_eq!(reload(dir.path()), "b.5 a.3");
    // `a.zone` is still broken, so its last valid version is being served. A valid file that
    // defines the same zone replaces that version.
    write("c.zone", &format!("$ORIGIN a.\n{}", zone_text(9)));
    assert_eq!(reload(dir.path()), "b.5 a.11");
    fs::remove_file(path("a.zone")).unwrap();
    fs::remove_file(path("b.zone")).unwrap();
    assert_eq!(reload(dir.path()), "a.11");
    let moved = dir.path().with_extension("moved");
    fs::rename(dir.path(), &moved).unwrap();
    assert_eq!(reload(dir.path()), "a.11");
    fs::rename(&moved, dir.path()).unwrap();
}
