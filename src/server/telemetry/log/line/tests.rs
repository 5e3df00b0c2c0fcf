use expect_test::{Expect, expect};
use lictor_base::model::limits::LOG_FIELD_CHARS_MAX;
use serde_json::json;
use tracing::Level;

use super::{Fields, LineForm, QuotedWord, module, shorten};

/// A line in both forms, without the time.
fn check(message: &str, value: &str, expected: &Expect) {
    let lines = [LineForm::Text, LineForm::Json].map(|form| {
        let others = vec![("check", json!(value)), ("count", json!(3))];
        let fields = Fields { message: message.to_owned(), others };
        let line = form.compose(Level::WARN, "agent", fields);
        match form {
            LineForm::Text => line.split_once(' ').unwrap().1.to_owned(),
            LineForm::Json => {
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
fn a_word_stands_alone_and_a_text_in_quotes() {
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
fn nothing_that_was_written_looks_like_a_line_or_a_field_of_its_own() {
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
fn marks_that_turn_the_direction_of_writing_are_shown() {
    assert_eq!(QuotedWord(&json!("a\u{202e}b")).to_string(), r#""a\u{202e}b""#);
}

#[test]
fn a_long_text_is_cut() {
    let (fits, long) = ("é".repeat(LOG_FIELD_CHARS_MAX), "é".repeat(LOG_FIELD_CHARS_MAX + 1));
    assert_eq!(shorten(&fits), fits);
    assert_eq!(shorten(&long), format!("{fits}…"));
}

#[test]
fn parts_of_the_program_have_consuls_names() {
    let names = [
        ("lictor_agent::task::word", "agent"),
        ("lictor_api::catalog", "agent.http"),
        ("lictor::server::http::connection", "agent.http"),
        ("lictor::server::httpd", "agent"),
        ("lictor_cluster::raft::node", "agent.server.raft"),
        ("lictorious", "lictorious"),
        ("openraft::core", "openraft.core"),
    ];
    for (target, name) in names {
        assert_eq!(module(target), name, "{target}");
    }
}
