//! Compares indented JSON with the expectation of an earlier release, which lacks newer fields.

use super::matches_line_patterns;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NewFields {
    Rejected,
    Allowed,
}

/// Ignores each field of `actual` whose name, and whose members' names, are not in `expected`.
/// Elements of lists, metadata and lowercase keys are the user's data, and not fields. Only the
/// explanation of a DNS answer has lowercase fields, and it contains no map.
pub(super) fn matches_with_new_fields(expected: &[&str], actual: &[&str]) -> bool {
    let expected: Vec<_> = expected.iter().map(|line| line.trim_end_matches(',')).collect();
    let is_known =
        |line: &&str| key(line).is_some() && expected.iter().any(|it| key(it) == key(line));
    let is_explanation = expected.iter().any(|line| line.trim() == r#""question": {"#);
    let mut retained = Vec::new();
    let mut rest = actual;
    while let Some(line) = rest.first() {
        let members = rest[1..].iter().take_while(|it| indent(line) < indent(it)).count();
        let value = &rest[..if members == 0 { 1 } else { rest.len().min(members + 2) }];
        let name = key(line).unwrap_or_default().trim_start_matches([' ', '"']);
        let is_field = name.starts_with(|it: char| is_explanation || it.is_uppercase());
        let is_new = is_field && !value.iter().any(is_known);
        let count = if is_new || name.ends_with("Meta") { value.len() } else { 1 };
        retained
            .extend(rest[..count].iter().filter(|_| !is_new).map(|it| it.trim_end_matches(',')));
        rest = &rest[count..];
    }
    matches_line_patterns(&expected, &retained)
}

/// Returns a member's name with its indentation.
fn key(line: &str) -> Option<&str> {
    line.split_once("\": ").map(|(key, _)| key)
}

fn indent(line: &str) -> usize {
    line.len() - line.trim_start().len()
}

#[test]
fn only_new_fields_are_ignored() {
    let pretty = |json: &str| format!("{:#}", json.parse::<serde_json::Value>().unwrap());
    let old = pretty(r#"{"List": [1], "Meta": {"a": 1}}"#);
    for (new, is_match) in [
        (r#"{"A": 1, "List": [1], "Meta": {"a": 1}, "Z": {"B": [2]}}"#, true),
        (r#"{"List": [1, 2], "Meta": {"a": 1}}"#, false),
        (r#"{"List": [1], "Meta": {"B": 2, "a": 1}}"#, false),
        (r#"{"List": [1], "Meta": {"a": 1}, "web": []}"#, false),
        (r#"{"Items": [1], "Meta": {"a": 1}}"#, false),
    ] {
        let new = pretty(new);
        let [expected, actual] = [&old, &new].map(|it| it.lines().collect::<Vec<_>>());
        assert_eq!(matches_with_new_fields(&expected, &actual), is_match, "{new}");
    }
}
