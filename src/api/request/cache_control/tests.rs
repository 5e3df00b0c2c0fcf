use std::time::Duration;

use axum::http::HeaderValue;
use expect_test::{Expect, expect};

use super::CacheControl;

/// Parses a header and checks its decision for responses that are 0, 5 and 50 seconds old.
fn check(header: &str, expect: &Expect) {
    let output = match CacheControl::parse(Some(&HeaderValue::from_str(header).unwrap())) {
        None => "refused".to_owned(),
        Some(control) => {
            let decision = |age| match Duration::from_secs(age) {
                age if control.allows_age(age) => "hit",
                age if control.allows_age_if_leader_unreachable(age) => "ask, else hit",
                _ => "ask",
            };
            format!("0 s: {}; 5 s: {}; 50 s: {}", decision(0), decision(5), decision(50))
        }
    };
    expect.assert_eq(&output);
}

#[test]
fn any_age_is_allowed_by_default() {
    check("", &expect!["0 s: hit; 5 s: hit; 50 s: hit"]);
    check("no-transform, bogus=1", &expect!["0 s: hit; 5 s: hit; 50 s: hit"]);
    check("max-age", &expect!["0 s: hit; 5 s: hit; 50 s: hit"]);
}

#[test]
fn exceeding_max_age_queries_the_leader() {
    check("max-age=30", &expect!["0 s: hit; 5 s: hit; 50 s: ask"]);
    check("Max-Age = 4", &expect!["0 s: hit; 5 s: ask; 50 s: ask"]);
    check("max-age=0", &expect!["0 s: ask; 5 s: ask; 50 s: ask"]);
    check("max-age=-1", &expect!["0 s: ask; 5 s: ask; 50 s: ask"]);
    check("must-revalidate", &expect!["0 s: ask; 5 s: ask; 50 s: ask"]);
    check("max-age=30, must-revalidate", &expect!["0 s: ask; 5 s: ask; 50 s: ask"]);
}

#[test]
fn stale_if_error_extends_the_allowed_age() {
    let expect = expect!["0 s: hit; 5 s: ask, else hit; 50 s: ask"];
    check("max-age=4,stale-if-error=10", &expect);
    check(
        "stale-if-error=60, max-age=0",
        &expect!["0 s: ask, else hit; 5 s: ask, else hit; 50 s: ask, else hit"],
    );
}

#[test]
fn invalid_numbers_are_rejected() {
    for header in ["max-age=x", "stale-if-error=zz", "max-age=\"30\"", "max-age=1.5"] {
        check(header, &expect!["refused"]);
    }
    check("max-age=99999999999999999999", &expect!["refused"]);
}
