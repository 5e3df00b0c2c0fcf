use expect_test::{Expect, expect};
use lictor_base::model::limits::LOG_FIELD_CHARS_MAX;
use serde_json::json;
use tracing::Level;

use super::{EventFields, LogFormat, QuotedValue, consul_module_name, truncate_field};

/// Renders a line as text and as JSON, and compares both with `expected`, ignoring the timestamp.
fn check(message: &str, value: &str, expected: &Expect) {
    let lines = [LogFormat::Text, LogFormat::Json].map(|log_format| {
        let extra = vec![("check", json!(value)), ("count", json!(3))];
        let fields = EventFields { message: message.to_owned(), extra };
        let line = log_format.render_line(Level::WARN, "agent", fields);
        match log_format {
            LogFormat::Text => line.split_once(' ').unwrap().1.to_owned(),
            LogFormat::Json => {
                let mut object: serde_json::Value = serde_json::from_str(&line).unwrap();
                let time = object["@timestamp"].take();
                assert_eq!(time.as_str().unwrap().len(), "2026-11-23T16:12:50.123456Z".len());
                assert!(line.ends_with("}\n") && line.lines().count() == 1, "{line}");
                format!("{object}\n")
            }
        }
    });
    expected.assert_eq(&lines.concat());
}

#[test]
fn values_are_quoted_only_when_needed() {
    check(
        "Check is now critical",
        "web-1",
        &expect![[r#"
            [WARN]  agent: Check is now critical: check=web-1 count=3
            {"@level":"warn","@message":"Check is now critical","@module":"agent","@timestamp":null,"check":"web-1","count":3}
        "#]],
    );
    check(
        "it",
        "é & \"two\" words",
        &expect![[r#"
            [WARN]  agent: it: check="é & \"two\" words" count=3
            {"@level":"warn","@message":"it","@module":"agent","@timestamp":null,"check":"é & \"two\" words","count":3}
        "#]],
    );
}

#[test]
fn input_cannot_forge_a_line_or_field() {
    check(
        "a\n2026-11-23T16:12:50.123Z [INFO]  agent: b\u{1b}[2J\n",
        "a\n2026 [INFO] b\u{1b}[2J",
        &expect![[r#"
            [WARN]  agent: a
              | 2026-11-23T16:12:50.123Z [INFO]  agent: b\u{1b}[2J: check="a\n2026 [INFO] b\u{1b}[2J" count=3
            {"@level":"warn","@message":"a\n2026-11-23T16:12:50.123Z [INFO]  agent: b\u001b[2J\n","@module":"agent","@timestamp":null,"check":"a\n2026 [INFO] b\u001b[2J","count":3}
        "#]],
    );
}

#[test]
fn bidi_controls_are_escaped() {
    assert_eq!(QuotedValue(&json!("a\u{202e}b")).to_string(), r#""a\u{202e}b""#);
}

#[test]
fn long_field_is_truncated() {
    let fits = "é".repeat(LOG_FIELD_CHARS_MAX);
    let long = "é".repeat(LOG_FIELD_CHARS_MAX + 1);
    assert_eq!(truncate_field(&fits), fits);
    assert_eq!(truncate_field(&long), format!("{fits}…"));
}

#[test]
fn targets_map_to_consul_module_names() {
    let names = [
        ("lictor_agent::task::word", "agent"),
        ("lictor_api::catalog", "agent.http"),
        ("lictor_server::http::connection", "agent.http"),
        ("lictor_server::httpd", "agent"),
        ("lictor_cluster::raft::node", "agent.server.raft"),
        ("lictorious", "lictorious"),
        ("openraft::core", "openraft.core"),
    ];
    for (target, name) in names {
        assert_eq!(consul_module_name(target), name, "{target}");
    }
}
