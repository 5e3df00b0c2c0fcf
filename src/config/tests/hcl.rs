//! Tests HCL parsing with `-hcl` fragments.

use std::fmt::Write as _;
use std::path::Path;

use expect_test::{Expect, expect};

use crate::tests::render_load_result;
use crate::{ConfigSources, load};

fn check_hcl(fragment: &str, expected: &Expect) {
    let fragments = vec![fragment.to_owned()];
    let sources = ConfigSources { dev: true, fragments, ..ConfigSources::default() };
    expected.assert_eq(render_load_result(&sources, Path::new("/nowhere")).trim_end());
}

/// Loads each fragment separately and compares the combined output with `expected`.
fn check_fragments(fragments: &[&str], expected: &Expect) {
    let mut out = String::new();
    for fragment in fragments {
        let fragments = vec![(*fragment).to_owned()];
        let sources = ConfigSources { dev: true, fragments, ..ConfigSources::default() };
        let output = render_load_result(&sources, Path::new("/nowhere"));
        writeln!(out, "{fragment:?}\n    {}", output.trim_end().replace('\n', "\n    ")).unwrap();
    }
    expected.assert_eq(&out);
}

#[test]
fn hcl1_syntax_is_accepted() {
    check_fragments(
        &[
            r#"server = true data_dir = "/x" log_json = true"#,
            r#"log_json = true, pid_file = "/x","#,
            r#""pid_file" = "/x""#,
            "pid_file = <<EOF\n/x/y\n  z\nEOF\n",
            "pid_file = <<-EOF\n   /x\n     y\n   EOF\n",
            "pid_file = <<-EOF\n /x\n   EOF\n",
            "pid_file = \"/x\" # c\n// d\n/* e */ log_json = true /* f */",
            r#"pid_file = "/\u0041\x41\101\t\U0001f600""#,
            r#"pid_file = "/x${foo("a{}")}y""#,
            "ports { dns = 0x10 http = -1 server = 010 serf_lan = 5.e3 serf_wan = 1e2 }",
            r#"node_meta = { a = "b", c = "d", }"#,
            r#"node_meta { a = "b" } node_meta { c = "d" }"#,
            r#"pid_file = "/x" pid_file = "/y""#,
            r#"recursors = ["1.1.1.1",,"2.2.2.2",]"#,
            r#"{ "pid_file": "/x" }"#,
            r#"dns_config { service_ttl { "*" = "5s" web = "3s" "db*" = "1m" "db-x*" = "2m" } }"#,
            "",
            "# only a comment",
        ],
        &expect![[r##"
            "server = true data_dir = \"/x\" log_json = true"
                Logging = {"EnableSyslog":false,"SyslogFacility":"LOCAL0","LogFilePath":"","LogJSON":true,"LogLevel":"DEBUG","LogRotateBytes":0,"LogRotateDuration":"0s","LogRotateMaxFiles":0}
            "log_json = true, pid_file = \"/x\","
                Logging = {"EnableSyslog":false,"SyslogFacility":"LOCAL0","LogFilePath":"","LogJSON":true,"LogLevel":"DEBUG","LogRotateBytes":0,"LogRotateDuration":"0s","LogRotateMaxFiles":0}
                PidFile = "/x"
            "\"pid_file\" = \"/x\""
                PidFile = "/x"
            "pid_file = <<EOF\n/x/y\n  z\nEOF\n"
                PidFile = "/x/y\n  z\n"
            "pid_file = <<-EOF\n   /x\n     y\n   EOF\n"
                PidFile = "/x\n  y\n"
            "pid_file = <<-EOF\n /x\n   EOF\n"
                PidFile = " /x\n"
            "pid_file = \"/x\" # c\n// d\n/* e */ log_json = true /* f */"
                Logging = {"EnableSyslog":false,"SyslogFacility":"LOCAL0","LogFilePath":"","LogJSON":true,"LogLevel":"DEBUG","LogRotateBytes":0,"LogRotateDuration":"0s","LogRotateMaxFiles":0}
                PidFile = "/x"
            "pid_file = \"/\\u0041\\x41\\101\\t\\U0001f600\""
                PidFile = "/AAA\t😀"
            "pid_file = \"/x${foo(\"a{}\")}y\""
                PidFile = "/x${foo(\"a{}\")}y"
            "ports { dns = 0x10 http = -1 server = 010 serf_lan = 5.e3 serf_wan = 1e2 }"
                DNSAddrs = ["tcp://127.0.0.1:16","udp://127.0.0.1:16"]
                DNSPort = 16
                HTTPAddrs = []
                HTTPPort = -1
                SerfPortLAN = 5000
                SerfPortWAN = 100
                ServerPort = 8
            "node_meta = { a = \"b\", c = \"d\", }"
                NodeMeta = {"a":"b","c":"d"}
            "node_meta { a = \"b\" } node_meta { c = \"d\" }"
                NodeMeta = {"a":"b","c":"d"}
            "pid_file = \"/x\" pid_file = \"/y\""
                warning: -hcl:1:17: `pid_file` is set twice, first at -hcl:1:1; the later value wins
                PidFile = "/y"
            "recursors = [\"1.1.1.1\",,\"2.2.2.2\",]"
                DNSRecursors = ["1.1.1.1","2.2.2.2"]
            "{ \"pid_file\": \"/x\" }"
                PidFile = "/x"
            "dns_config { service_ttl { \"*\" = \"5s\" web = \"3s\" \"db*\" = \"1m\" \"db-x*\" = \"2m\" } }"
                DNSServiceTTL = {"*":"5s","db*":"60s","db-x*":"120s","web":"3s"}
            ""
                all as by default
            "# only a comment"
                all as by default
        "##]],
    );
}

#[test]
fn invalid_hcl_is_rejected_with_location() {
    check_fragments(
        &[
            "x = ",
            "server = true; log_json = true",
            r#"service "web" { port = 80 }"#,
            "pid_file = <<EOF\n/x",
            "pid_file = <<\n",
            r#"pid_file = "\q""#,
            "pid_file = \"/x\n\"",
            r#"pid_file = "/x${foo""#,
            r#"pid_file "x" = "/x""#,
            r#"recursors = ["a" "b"]"#,
            "services = [{name=\"a\"}\n{name=\"b\"}]",
            "pid_file = “/x”",
            "server\u{a0}= true",
            "server = true\n\u{feff}ui = true\n",
            "server = true\n\u{1a}",
            "server = true }",
            "ports {",
            "recursors = [",
            "ports.dns = 1",
            "pid_file = /x",
            "server = yes",
            "server = TRUE",
            "{ data_dir = \"/x\" }",
            "server: true",
            "ports { dns = - 5 }",
            "ports { dns = +5 }",
            "ports { dns = 0x }",
            "ports { dns = 09 }",
            "ports { dns = 1.5 }",
            "\u{feff}server = true",
            "/* unterminated",
            "pid_file = '/x'",
            "= 5",
            "server",
            "server = ]",
            "node_meta { a = 5 }",
        ],
        &expect![[r#"
            "x = "
                -hcl:1:5: expected a value, found the end of the file
            "server = true; log_json = true"
                -hcl:1:14: illegal character `;`
            "service \"web\" { port = 80 }"
                -hcl:1:9: invalid config key `service.web`
                  hint: a block label does not set the name; write `service { name = "web" … }`
            "pid_file = <<EOF\n/x"
                -hcl:1:12: heredoc not terminated
                  hint: close it with a line that contains only `EOF`
            "pid_file = <<\n"
                -hcl:1:12: malformed heredoc
                  hint: write `<<EOF`, the text and `EOF` on separate lines
            "pid_file = \"\\q\""
                -hcl:1:13: illegal escape in a string
                  hint: write a backslash as `\\`
            "pid_file = \"/x\n\""
                -hcl:1:12: string not terminated at the end of its line
                  hint: close it with `"`, or write a heredoc: `<<EOF`
            "pid_file = \"/x${foo\""
                -hcl:1:12: string not terminated
                  hint: close it with `"`
            "pid_file \"x\" = \"/x\""
                -hcl:1:14: expected `{` after a label, found `=`
            "recursors = [\"a\" \"b\"]"
                -hcl:1:18: expected `,` or `]` in a list, found a string
            "services = [{name=\"a\"}\n{name=\"b\"}]"
                -hcl:2:1: expected `,` or `]` in a list, found `{`
            "pid_file = “/x”"
                -hcl:1:12: illegal character `“`
                  hint: a word processor changed the quotes: write `"`
            "server\u{a0}= true"
                -hcl:1:7: illegal character `\u{a0}`
                  hint: this is a non-ASCII space: replace it with a regular space
            "server = true\n\u{feff}ui = true\n"
                -hcl:2:1: illegal character `\u{feff}`
                  hint: this is a byte order mark, perhaps from concatenating files: remove it
            "server = true\n\u{1a}"
                -hcl:2:1: illegal character `\u{1a}`
                  hint: this is a DOS end-of-file marker: remove it
            "server = true }"
                -hcl:1:15: expected a key, found `}`
            "ports {"
                -hcl:1:8: the file ends inside a block
                  hint: a `}` is missing
            "recursors = ["
                -hcl:1:14: the file ends inside a list
                  hint: a `]` is missing
            "ports.dns = 1"
                -hcl:1:1: invalid config key `ports.dns`
            "pid_file = /x"
                -hcl:1:12: illegal character `/`
            "server = yes"
                -hcl:1:10: `yes` is not a valid value
                  hint: enclose strings in `"`, and write booleans as `true` or `false`
            "server = TRUE"
                -hcl:1:10: `TRUE` is not a valid value
                  hint: enclose strings in `"`, and write booleans as `true` or `false`
            "{ data_dir = \"/x\" }"
                -hcl:1:3: invalid JSON: key must be a string
                  hint: enclose keys in `"`; JSON does not allow comments
            "server: true"
                -hcl:1:7: illegal character `:`
                  hint: HCL sets keys with `=`
            "ports { dns = - 5 }"
                -hcl:1:15: `-` is not a number
            "ports { dns = +5 }"
                -hcl:1:15: illegal character `+`
            "ports { dns = 0x }"
                -hcl:1:15: `0x` is not a number
            "ports { dns = 09 }"
                -hcl:1:15: `09` is not a number
            "ports { dns = 1.5 }"
                -hcl:1:15: `ports.dns` must be a whole number, but is `1.5`
            "\u{feff}server = true"
                all as by default
            "/* unterminated"
                -hcl:1:1: comment not terminated
                  hint: close it with `*/`
            "pid_file = '/x'"
                -hcl:1:12: illegal character `'`
                  hint: enclose strings in `"`
            "= 5"
                -hcl:1:1: expected a key, found `=`
            "server"
                -hcl:1:7: expected `=` or `{`, found the end of the file
            "server = ]"
                -hcl:1:10: expected a value, found `]`
            "node_meta { a = 5 }"
                -hcl:1:17: `node_meta.a` must be a string, but is `5`
        "#]],
    );
}

#[test]
fn deeply_nested_documents_are_rejected() {
    let expected = expect!["-hcl:1:133: nested deeper than 128 levels"];
    check_hcl(&format!("x = {}", "[".repeat(10_000)), &expected);
    check_hcl(&"a {".repeat(10_000), &expect!["-hcl:1:387: nested deeper than 128 levels"]);
    check_hcl(&"a ".repeat(10_000), &expect!["-hcl:1:259: nested deeper than 128 levels"]);
    check_hcl(
        &format!("{{\"a\": {}", "[".repeat(10_000)),
        &expect!["-hcl:1:133: invalid JSON: recursion limit exceeded"],
    );
}

#[test]
fn long_line_parses_in_linear_time() {
    // This would take minutes if each column were counted from the start of the line.
    let items = vec!["{\"name\":\"web\",\"tags\":[\"a\",\"b\"]}"; 60_000].join(",");
    let sources = ConfigSources {
        dev: true,
        fragments: vec![format!("{{\"bogus\":[{items}]}}")],
        ..ConfigSources::default()
    };
    let error = load(&sources).unwrap_err();
    assert_eq!(error.to_string(), "-hcl:1:2: invalid config key `bogus`");
}

#[test]
#[ignore = "slow"]
fn huge_invalid_documents_fail_quickly() {
    // These inputs would be slow without limits: each unknown key is compared with all known keys,
    // and each block with all earlier blocks.
    let unknown = (0..200_000).map(|n| format!("bogus{n} = 1\n")).collect::<Vec<_>>().concat();
    let blocks =
        (0..50_000).map(|n| format!("node_meta {{ k{n} = \"\" }}\n")).collect::<Vec<_>>().concat();
    let entries = (0..50_000).map(|n| format!("k{n} = \"\"\n")).collect::<Vec<_>>().concat();
    let last_line = |fragment: String| {
        let sources =
            ConfigSources { dev: true, fragments: vec![fragment], ..ConfigSources::default() };
        load(&sources).unwrap_err().to_string().lines().last().unwrap().to_owned()
    };
    expect!["and 900 more"].assert_eq(&last_line(unknown));
    expect!["-hcl:1:11: `node_meta` must be an object, but is several blocks"]
        .assert_eq(&last_line(blocks));
    expect!["-hcl:1:11: `node_meta` has 50000 entries, 4096 are allowed"]
        .assert_eq(&last_line(format!("node_meta {{ {entries} }}")));
}

#[test]
fn errors_and_warnings_do_not_leak_secrets() {
    let fragments = [
        "acl_token = s424242-x",
        "acl_token = 424242ab-b92e",
        "acl_token = 424242",
        "acl_token 424242",
        r#"encrypt = "424242""#,
        r#"acl { tokens { agent = 424242 } }"#,
        r#"retry_join = ["a" s424242]"#,
        r#"retry_join = ["provider=aws secret_access_key=424242"]"#,
        r#"recursors = ["https://u:424242@dns.test/?token=424242"]"#,
        r#"node_meta { "db password" = "424242" }"#,
        r#"node_meta { "a b" = "postgres://u:424242@db" }"#,
        r#"check { name = "a" interval = "1s" http = "u:424242@web/?api_key=424242" }"#,
        r#"check { name = "a" interval = "1s" tcp = "redis://u:424242@db" }"#,
        r#"check { name = "a" interval = "1s" http = "http://web" header { X = [424242] } }"#,
        r#"dns_keys = [{ name = "a" secret = "424242!" }]"#,
    ];
    for fragment in fragments {
        let sources = ConfigSources {
            dev: true,
            fragments: vec![fragment.to_owned()],
            ..ConfigSources::default()
        };
        let output =
            load(&sources).map_or_else(|error| error.to_string(), |it| it.warnings.concat());
        assert!(output.contains("-hcl:1:") && !output.contains("424242"), "{fragment}: {output}");
    }
}
