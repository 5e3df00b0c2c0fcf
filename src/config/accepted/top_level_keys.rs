//! Finds out what a file that may not parse was meant to define.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use regex::Regex;

use crate::accepted::is_definition_key;
use crate::definition::probe::CHECK_SCHEMA;
use crate::definition::service::SERVICE_SCHEMA;
use crate::schema::keys::CONFIG_SCHEMA;

/// Returns whether the JSON or HCL in `text` names no top-level key other than services and checks.
pub(super) fn has_only_definition_keys(text: &str) -> bool {
    let mut tokens = TOKEN.find_iter(text).map(|it| it.as_str()).filter(|it| !is_comment(it));
    let first = tokens.next();
    let top_depth = i64::from(first == Some("{"));
    let mut depth = 0;
    let mut has_open_string = false;
    for token in first.into_iter().chain(tokens) {
        match token {
            "{" | "[" => depth += 1,
            "}" | "]" => depth -= 1,
            _ if depth <= top_depth && !is_definition_key(token.trim_matches('"')) => return false,
            _ => has_open_string |= token.strip_prefix('"').is_some_and(|it| !it.ends_with('"')),
        }
    }
    // After a missing bracket or quote, a setting looks like a part of the preceding definition.
    (depth == 0 && !has_open_string) || !names_any_setting(text)
}

/// Returns the values of all keys `name`.
pub(super) fn list_defined_names(text: &str) -> BTreeSet<&str> {
    NAME.captures_iter(text).filter_map(|it| it.get(1)).map(|it| it.as_str()).collect()
}

fn is_comment(token: &str) -> bool {
    token.starts_with(['#', '/', '<', '>'])
}

fn names_any_setting(text: &str) -> bool {
    let text = USER_MAP.replace_all(text, "");
    let mut keys = KEY.captures_iter(&text).filter_map(|it| it.get(1)).map(|it| it.as_str());
    keys.any(|key| {
        CONFIG_SCHEMA.find_key(key).is_some()
            && !is_definition_key(key)
            && SERVICE_SCHEMA.find_key(key).is_none()
            && CHECK_SCHEMA.find_key(key).is_none()
    })
}

#[expect(clippy::expect_used, reason = "the patterns are constants")]
fn compile(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the pattern is valid")
}

/// A comment, a conflict marker of Git, a string that ends at its quote or its line, a word, or a bracket.
static TOKEN: LazyLock<Regex> = LazyLock::new(|| {
    compile(r#"#.*|//.*|/\*(?s:.*?)\*/|[<>]{7}.*|"(?:[^"\\\n]|\\.)*"?|[\w.-]+|[{}\[\]]"#)
});

/// A word that is followed by a value, a block or a block's label.
static KEY: LazyLock<Regex> =
    LazyLock::new(|| compile(r#"(\w+)(?:"?\s*[={]|"\s*:|\s+"[^"\n]*"\s*\{)"#));

/// A complete block whose keys the user chooses.
static USER_MAP: LazyLock<Regex> =
    LazyLock::new(|| compile(r#"(?i)\b(?:meta|header)"?\s*[=:]?\s*\{[^{}]*\}"#));

static NAME: LazyLock<Regex> = LazyLock::new(|| compile(r#"(?i)\bname"?\s*[=:]\s*"?([\w.-]+)"#));

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_sign_of_a_setting_prevents_skipping() {
        for (text, expected) in [
            (r#"{"service": {"name": "web" "address": "#, true),
            (r#"{"Services": [{"name": "web", "meta": {"domain": "a"},}]}"#, true),
            ("# acl = 1\nservice { name = web }\ncheck { name = \"a\" }", true),
            ("service { name = \"web }\n  check { http = \"http://server:80/\" }", true),
            ("{'service': {'name': 'web'}}", true),
            ("{", true),
            (r#"{"service": {"name": "x", "meta": {"version": "1", "domain": "a"}}"#, true),
            (
                "<<<<<<< HEAD\nservice { port = 1 }\n=======\nservice { port = 2 }\n>>>>>>> main",
                true,
            ),
            ("service { meta { a = \"b\" }\nencrypt = \"c\"", false),
            (r#"{"service": {"name": "web"}, "acl": {"enabled": true},}"#, false),
            (r#"{"service": {"name": "web"}}, "encrypt": "a"}"#, false),
            (r#"{"service": {"name": "web}, "verify_incoming": true}"#, false),
            ("service { name = \"web\"\nacl { enabled = true }", false),
            ("service { name = \"web\"\ndns_keys \"a\" { secret = \"b\" }", false),
            ("acll { enabled = true }", false),
            (r#"{"ac"#, false),
        ] {
            assert_eq!(has_only_definition_keys(text), expected, "{text}");
        }
    }
}
