//! Tests loading configuration from files, directories and flags.

use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use expect_test::{expect, expect_file};
use fs_err as fs;
use lictor_base::model::limits::CONFIG_FILE_BYTES_MAX;
use lictor_base::model::name::NodeName;
use lictor_base::platform::fixture::run_unprivileged;

use crate::tests::render_load_result;
use crate::{ConfigFormat, ConfigSources, FlagSetting, load};

fn repository_root() -> PathBuf {
    PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
}

#[test]
fn config_files_match_golden_output() {
    let dir = repository_root().join("tests/config");
    let mut files: Vec<PathBuf> =
        fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.retain(|file| file.extension().is_some_and(|end| end == "json" || end == "hcl"));
    files.sort();
    assert!(60 <= files.len(), "only {} files in {}", files.len(), dir.display());
    for file in files {
        let sources =
            ConfigSources { dev: true, paths: vec![file.clone()], ..ConfigSources::default() };
        let expected =
            file.with_file_name(format!("{}.txt", file.file_name().unwrap().to_str().unwrap()));
        expect_file![expected].assert_eq(&render_load_result(&sources, &dir));
    }
}

/// Every valid file still loads, with the same values. Warnings may change, and values may be new.
#[test]
#[ignore = "needs the files that tests/previous-release/run extracts"]
fn files_of_previous_release_load() {
    let dir = PathBuf::from(std::env::var_os("LICTOR_RELEASE_TESTS").unwrap()).join("config");
    let corrected = fs::read_to_string(dir.with_file_name("corrected.txt")).unwrap();
    let mut count = 0;
    for entry in fs::read_dir(&dir).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        let Ok(expected) = fs::read_to_string(dir.join(format!("{name}.txt"))) else { continue };
        let place = format!("config/{name} ");
        if name.starts_with("bad_") || corrected.lines().any(|line| line.starts_with(&place)) {
            continue;
        }
        let sources =
            ConfigSources { dev: true, paths: vec![dir.join(&name)], ..ConfigSources::default() };
        let actual = render_load_result(&sources, &dir);
        if actual != expected {
            load(&sources).unwrap_or_else(|error| panic!("config/{name}: {error}"));
        }
        for old in
            expected.lines().filter(|it| !it.starts_with("warning: ") && !it.starts_with(' '))
        {
            let has_all_fields = |new: &str| {
                let mut fields = new.split([',', '{', '}']);
                old.split([',', '{', '}']).all(|field| fields.any(|it| it == field))
            };
            assert!(actual.lines().any(has_all_fields), "config/{name} lacks {old}:\n{actual}");
        }
        count += 1;
    }
    assert!(20 <= count, "only {count} files in {}", dir.display());
}

#[test]
fn example_dir_loads_without_warnings() {
    let dir = repository_root().join("zones/example");
    let sources = ConfigSources { dev: true, paths: vec![dir], ..ConfigSources::default() };
    let loaded = load(&sources).unwrap();
    assert_eq!(loaded.warnings, Vec::<String>::new());
    let web = loaded.config.services.iter().filter(|s| s.name.as_str() == "web").count();
    assert!(3 <= web, "{web} instances of web");
}

/// Loads a directory that contains every kind of invalid file.
#[test]
fn errors_of_all_files_are_reported_together() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    fs::write(path("a_good.json"), r#"{"service": {"name": "web", "port": 80}}"#).unwrap();
    fs::write(path("b_half.json"), r#"{"service": {"name": "web", "#).unwrap();
    fs::write(path("c_latin1.hcl"), b"# first\nnode_name = \"m\xfcnchen\"\n").unwrap();
    fs::write(path("d_binary.json"), b"{}\n\x7fELF\0\0").unwrap();
    fs::write(path("e_readme.md"), "skipped").unwrap();
    fs::create_dir(path("f_folder.json")).unwrap();
    symlink(path("g_loop.json"), path("g_loop.json")).unwrap();
    symlink(path("h_nowhere"), path("h_dangling.json")).unwrap();
    let huge = fs::File::create(path("i_huge.json")).unwrap();
    huge.set_len(100 * 1024 * 1024).unwrap();
    let pipe = path("j_pipe.json");
    nix::unistd::mkfifo(&pipe, nix::sys::stat::Mode::S_IRWXU).unwrap();
    fs::write(path("k_empty.json"), "").unwrap();
    fs::write(path("l_again.hcl"), "service { name = \"web\" }\nports { dns = 70000 dsn = 1 }")
        .unwrap();
    let missing = path("missing.json");
    let sources = ConfigSources {
        dev: true,
        paths: vec![dir.path().to_owned(), missing, path("e_readme.md")],
        ..ConfigSources::default()
    };
    expect![[r#"
        b_half.json:1:28: invalid JSON: EOF while parsing a value
          hint: expected a value, found the end of the file
        c_latin1.hcl:2:15: not UTF-8
          hint: save it as UTF-8
        d_binary.json:2:5: a binary file: it contains a zero byte
          hint: if this is a text file, it contains UTF-32, or UTF-16 without a byte order mark: save the whole file as UTF-8
        g_loop.json: cannot be read: too many levels of symbolic links
        h_dangling.json: no such file or directory
        i_huge.json: larger than 16 MiB
          hint: split it into several files
        j_pipe.json: not a regular file
        l_again.hcl:2:21: invalid config key `ports.dsn`
          hint: did you mean `dns`?
        missing.json: no such file or directory
        e_readme.md: the file name does not end in `.json` or `.hcl`
          hint: rename it
        l_again.hcl:2:15: ports.dns: invalid port: 70000
          hint: valid ports are 0 (any free port) to 65535; -1 disables the listener
        l_again.hcl:1:9: service `web` is defined twice, first at a_good.json:1:13
          hint: give each definition a unique `id`
    "#]]
    .assert_eq(&render_load_result(&sources, dir.path()));
}

#[test]
fn file_that_is_named_twice_is_read_once_at_its_last_position() {
    let dir = tempfile::tempdir().unwrap();
    let all = dir.path().to_owned();
    let file = dir.path().join("a.hcl");
    fs::write(&file, "service { name = \"web\" }\ndatacenter = \"a\"").unwrap();
    fs::write(dir.path().join("b.hcl"), "datacenter = \"b\"").unwrap();
    let same = all.join(".");
    for (paths, datacenter) in [([&all, &same], "b"), ([&file, &all], "b"), ([&all, &file], "a")] {
        let paths = paths.map(PathBuf::clone).to_vec();
        let loaded = load(&ConfigSources { dev: true, paths, ..ConfigSources::default() }).unwrap();
        assert_eq!(loaded.config.datacenter.as_str(), datacenter);
    }
}

#[test]
fn encoding_error_column_counts_characters() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("a.hcl"), b"{}\n\xe7\x8b\x88\xe7\x8b\x88\xff").unwrap();
    fs::write(dir.path().join("b.hcl"), b"# \xc3\xbc\xc3\xbc\0").unwrap();
    let sources =
        ConfigSources { dev: true, paths: vec![dir.path().to_owned()], ..ConfigSources::default() };
    expect![[r#"
        a.hcl:2:3: not UTF-8
          hint: save it as UTF-8
        b.hcl:1:5: a binary file: it contains a zero byte
          hint: if this is a text file, it contains UTF-32, or UTF-16 without a byte order mark: save the whole file as UTF-8
    "#]]
    .assert_eq(&render_load_result(&sources, dir.path()));
}

#[test]
fn unreadable_file_is_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("secret.json");
    fs::write(&file, "{}").unwrap();
    fs::set_permissions(&file, std::fs::Permissions::from_mode(0o000)).unwrap();
    let sources = ConfigSources { dev: true, paths: vec![file], ..ConfigSources::default() };
    let output = run_unprivileged(|| render_load_result(&sources, dir.path())).unwrap();
    let denied =
        "secret.json: cannot be read: permission denied\n  hint: give this user read permission\n";
    assert_eq!(output, denied);
}

#[test]
fn file_at_size_limit_is_read() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("large.json");
    let size = usize::try_from(CONFIG_FILE_BYTES_MAX).unwrap();
    fs::write(&file, format!("{{}}{}", " ".repeat(size - 2))).unwrap();
    assert_eq!(
        render_load_result(
            &ConfigSources { dev: true, paths: vec![file], ..ConfigSources::default() },
            dir.path()
        ),
        "all as by default\n"
    );
}

#[test]
fn later_sources_win_and_lists_append() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    fs::write(
        path("a.json"),
        r#"{"recursors": ["1.1.1.1"], "datacenter": "a", "node_meta": {"x": "1", "y": "1"}, "ports": {"dns": 1, "http": 2}}"#,
    )
    .unwrap();
    fs::write(
        path("b.hcl"),
        "recursors = [\"2.2.2.2\"] datacenter = \"b\" node_meta { y = \"2\" }",
    )
    .unwrap();
    let flag = |flag: &str, key: &str, value: &str| FlagSetting {
        flag: flag.to_owned(),
        key: key.to_owned(),
        value: value.to_owned(),
    };
    let sources = ConfigSources {
        dev: true,
        paths: vec![dir.path().to_owned()],
        fragments: vec!["datacenter = \"c\"".to_owned(), "ports { http = 3 }".to_owned()],
        flags: vec![
            flag("-dns-port", "ports.dns", "0"),
            flag("-recursor", "recursors", "3.3.3.3"),
            flag("-node-meta", "node_meta", "z:3"),
            flag("-log-json", "log_json", ""),
            flag("-client", "client_addr", "127.0.0.1 ::1"),
        ],
        ..ConfigSources::default()
    };
    expect![[r#"
        ClientAddrs = ["127.0.0.1","::1"]
        DNSAddrs = ["tcp://127.0.0.1:0","udp://127.0.0.1:0","tcp://[::1]:0","udp://[::1]:0"]
        DNSPort = 0
        DNSRecursors = ["1.1.1.1","2.2.2.2","3.3.3.3"]
        Datacenter = "c"
        HTTPAddrs = ["tcp://127.0.0.1:3","tcp://[::1]:3"]
        HTTPPort = 3
        Logging = {"EnableSyslog":false,"SyslogFacility":"LOCAL0","LogFilePath":"","LogJSON":true,"LogLevel":"DEBUG","LogRotateBytes":0,"LogRotateDuration":"0s","LogRotateMaxFiles":0}
        NodeMeta = {"x":"1","y":"2","z":"3"}
    "#]]
    .assert_eq(&render_load_result(&sources, dir.path()));
    let bad = ConfigSources {
        dev: true,
        flags: vec![
            flag("-dns-port", "ports.dns", "x"),
            flag("-bogus", "prots.dns", "1"),
            flag("-server", "server", "maybe"),
        ],
        ..ConfigSources::default()
    };
    expect![[r#"
        -dns-port: `ports.dns` must be a whole number, but is a string
        -bogus: invalid config key `prots`
          hint: did you mean `ports`?
        -server: `server` must be `true` or `false`, but is a string
    "#]]
    .assert_eq(&render_load_result(&bad, dir.path()));
}

#[test]
fn data_dir_is_required_outside_dev_mode() {
    expect![[r#"
        data_dir cannot be empty
          hint: set `data_dir` or `-data-dir`, or use `-dev`, which keeps nothing on disk
    "#]]
    .assert_eq(&render_load_result(&ConfigSources::default(), Path::new("/nowhere")));
}

#[test]
fn server_defaults_match_consul() {
    let fragments = vec!["server = true bootstrap_expect = 1 data_dir = \"/x\"".to_owned()];
    let sources = ConfigSources { fragments, ..ConfigSources::default() };
    expect![[r#"
        Bootstrap = true
        BootstrapExpect = 1
        DataDir = "/x"
        LeaveOnTerm = false
        ServerMode = true
        SkipLeaveOnInt = true
    "#]]
    .assert_eq(&render_load_result(&sources, Path::new("/nowhere")));
}

#[test]
fn dns_settings_propagate_to_dns_config() {
    let fragments = vec![
        "domain = \"Example.\" dns_config { service_ttl { \"w*\" = \"5s\" } only_passing = true }"
            .to_owned(),
    ];
    let config =
        load(&ConfigSources { dev: true, fragments, ..ConfigSources::default() }).unwrap().config;
    let dns = config.to_dns_config(&NodeName::new("n1").unwrap());
    assert_eq!((dns.domain.as_str(), dns.settings.only_passing), ("example", true));
    assert_eq!(dns.settings.service_ttl.lookup("web").0, 5);
    assert_eq!(dns.settings.service_ttl.lookup("db").0, 0);
}

#[test]
fn explicit_format_overrides_file_extension() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("web"), "ports { dns = 53 }").unwrap();
    let paths = vec![dir.path().to_owned()];
    let sources = ConfigSources {
        dev: true,
        paths,
        format: Some(ConfigFormat::Hcl),
        ..ConfigSources::default()
    };
    expect![[r#"
        DNSAddrs = ["tcp://127.0.0.1:53","udp://127.0.0.1:53"]
        DNSPort = 53
    "#]]
    .assert_eq(&render_load_result(&sources, dir.path()));
}
