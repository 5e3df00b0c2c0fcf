use expect_test::{Expect, expect};

use super::QueryParams;

fn check(query: &str, expect: &Expect) {
    let output = match QueryParams::parse(query) {
        Ok(params) => params.to_query_string(),
        Err(error) => format!("fault: {error}"),
    };
    expect.assert_eq(&output);
}

#[test]
fn bare_names_have_empty_values() {
    check("recurse&keys=", &expect!["keys=&recurse="]);
}

#[test]
fn repeated_names_keep_their_order() {
    check("tag=b&tag=a&&dc=x", &expect!["dc=x&tag=b&tag=a"]);
}

#[test]
fn escapes_and_plus_signs_are_decoded() {
    check("a=1%2B1+%C3%A9%26", &expect!["a=1%2B1+%C3%A9%26"]);
}

#[test]
fn invalid_escape_is_rejected() {
    let text = expect![
        "fault: Invalid query string: a `%` is not followed by two hexadecimal digits; write `%25` for a percent sign"
    ];
    check("a=%zz", &text);
    let text = expect![
        "fault: Invalid query string: a `%` is not followed by two hexadecimal digits; write `%25` for a percent sign"
    ];
    check("a=%e", &text);
}

#[test]
fn invalid_utf8_is_rejected() {
    check("a=%ff", &expect!["fault: Invalid query string: the decoded bytes are not valid UTF-8"]);
}
