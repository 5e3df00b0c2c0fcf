//! Hides what looks like a secret. The agent never shows its own; these are what users put into metadata, headers, URLs
//! and the output of checks.

use std::sync::LazyLock;

use lictor_base::model::secret_name::{SECRET_NAME, is_secret_name};
use regex::Regex;
use serde_json::Value;

pub(super) fn text(text: &str) -> String {
    PATTERNS.iter().fold(text.to_owned(), |text, pattern| {
        pattern.replace_all(&text, "${1}hidden${2}").into_owned()
    })
}

pub(super) fn json(value: &mut Value) {
    match value {
        Value::String(string) => *string = text(string),
        Value::Array(items) => items.iter_mut().for_each(json),
        Value::Object(fields) => {
            for (key, value) in fields {
                if value.is_string() && is_secret_name(key) {
                    *value = "hidden".into();
                } else {
                    json(value);
                }
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

#[expect(clippy::expect_used, reason = "the patterns are constants, and a test uses them all")]
fn compile(pattern: &str) -> Regex {
    Regex::new(&format!("(?i){}", pattern.replace("NAME", SECRET_NAME))).expect("a valid pattern")
}

/// Each has a group for what stands before the secret, and perhaps one for what follows.
static PATTERNS: LazyLock<[Regex; 4]> = LazyLock::new(|| {
    [
        r"(://)[^/\s]+(@)",
        r#"((?:bearer|basic) )[^\s"\\]+"#,
        r#"(NAME\\?"? ?[=:] ?\\?"?(?:token |bearer |basic )?)[^\s&"\\]+"#,
        // A handler may have printed the value that it got.
        r"(Failed to run watch handler.* error=).*",
    ]
    .map(compile)
});

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn secrets_are_hidden_and_the_rest_stays() {
        let with = |secret: &str| {
            json!([
                { "db_Password": secret, "ACLTokenTTL": "30s" },
                format!("GET http://{secret}@db/ping?api_key={secret}&deep=1 failed"),
                format!(r#"output="{{\"token\": \"{secret}\"}}" Bearer {secret}"#),
                format!("password = {secret} Authorization: Token {secret} /?pwd={secret}&sig={secret}"),
                format!("Failed to run watch handler: watch=nodes error={secret}"),
            ])
        };
        let mut value = with("a:b");
        super::json(&mut value);
        assert_eq!(value, with("hidden"));
    }
}
