//! Redacts the files of a debug bundle, and escapes their control characters.
//!
//! A bundle is shared outside the organization, so more is redacted than in the agent's log. The
//! patterns that the agent applies to its log are applied again here, because an older agent may
//! lack them.

use std::sync::LazyLock;

use lictor_base::util::redact::{HIDDEN, redact};
use lictor_base::util::secret_name::{SECRET_NAME_SUFFIXES, is_secret_name};
use lictor_base::util::terminal::escape_for_terminal;
use regex::Regex;
use serde_json::Value;

/// Redacts each line separately, so that an unterminated quote does not hide the lines after it.
pub(super) fn redact_lines(lines: &str) -> String {
    lines
        .lines()
        .map(|line| escape_for_terminal(redact_text(line).as_bytes(), &[]) + "\n")
        .collect()
}

/// Redacts a JSON value and serializes it for a bundle file.
pub(super) fn redact_json(mut value: Value) -> String {
    redact_value(&mut value, false);
    escape_for_terminal(format!("{value:#}\n").as_bytes(), &['\n'])
}

fn redact_value(value: &mut Value, is_secret: bool) {
    match value {
        Value::String(string) if is_secret => HIDDEN.clone_into(string),
        Value::String(string) => *string = redact_text(string),
        Value::Array(items) => items.iter_mut().for_each(|item| redact_value(item, is_secret)),
        Value::Object(fields) => {
            for (key, value) in fields {
                let is_header = key.ends_with("Header") || key.ends_with("Headers");
                redact_value(value, is_secret || is_header || is_secret_name(key));
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

fn redact_text(text: &str) -> String {
    let replacement = format!("${{1}}{HIDDEN}${{2}}");
    PATTERNS.iter().fold(redact(text).into_owned(), |text, pattern| {
        pattern.replace_all(&text, &replacement).into_owned()
    })
}

#[expect(clippy::expect_used, reason = "the patterns are constants, and a test uses them all")]
fn compile_pattern(pattern: &str) -> Regex {
    let pattern = pattern.replace("NAME", &SECRET_NAME_SUFFIXES.join("|"));
    Regex::new(&format!("(?i){pattern}")).expect("a valid pattern")
}

/// Patterns that match secrets. Group 1 captures the text before the secret, and the optional group
/// 2 the text after it.
static PATTERNS: LazyLock<[Regex; 4]> = LazyLock::new(|| {
    [
        // `user:password@host` without a scheme.
        r"(\w:)[^/\s]+(@)",
        r#"((?:bearer|basic) )[^\s"\\]+"#,
        r#"((?:NAME)\\?"? ?: ?\\?"?(?:token |bearer |basic )?)[^\s&"\\]+"#,
        // Redact the error text in the log line of a failed watch handler, because the handler may
        // have printed the watched data, such as a KV value.
        r"(Failed to run watch handler.* error=).*",
    ]
    .map(compile_pattern)
});

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    #[test]
    fn only_secrets_are_redacted() {
        let with = |secret: &str| {
            json!([
                { "db_Password": secret, "ACLTokenTTL": "30s", "Header": { "X-Any": [secret] } },
                format!("GET http://{secret}@db/ping?api_key={secret}&deep=1 failed"),
                format!(r#"output="{{\"token\": \"{secret}\"}}" Bearer {secret}"#),
                format!("password = {secret} /?pwd={secret}&sig={secret} Authorization: {secret}"),
                format!("token: {secret} app:{secret}@tcp(db) ?note=pass%3D{secret}"),
                format!("Failed to run watch handler: watch=nodes error={secret}"),
            ])
        };
        let file = super::redact_json(with("a.b"));
        assert_eq!(serde_json::from_str::<Value>(&file).unwrap(), with("<hidden>"));
    }

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(super::redact_json(json!("\u{9b}\u{202e}")), "\"\\u009b\\u202e\"\n");
        assert_eq!(super::redact_lines("pass=\"a\n\u{1b}b"), "pass=\"<hidden>\n\\u001bb\n");
    }
}
