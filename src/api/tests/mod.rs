#![allow(clippy::needless_raw_string_hashes, reason = "expect-test generates these raw strings")]

mod common;

mod coordinates;

mod registrations;

mod keys;

mod agents;

mod authorisation;

mod policies;

mod enrolment;

mod time;

mod wakeups;

mod freshness;

mod revocation;

mod overload;

use std::fmt::Write as _;

use expect_test::Expect;

use crate::fixture::{TestApi, render_response, test_api};

/// Sends the requests in order and checks the last response.
async fn check(lines: &[&str], expect: Expect) {
    check_on(&test_api(false, Some(1)), lines, expect).await;
}

async fn check_on(server: &TestApi, lines: &[&str], expect: Expect) {
    let mut last = String::new();
    for line in lines {
        last = render_response(server.request(line).await).await;
    }
    expect.assert_eq(&last);
}

/// Sends each request and checks the status and the last line of its error message.
async fn check_errors(lines: &[&str], expect: Expect) {
    let server = test_api(false, Some(1));
    let mut text = String::new();
    for line in lines {
        let output = render_response(server.request(line).await).await;
        let status = output.lines().next().unwrap();
        let last = output.lines().last().unwrap();
        let line: String = line.chars().take(60).collect();
        writeln!(text, "{line}\n  {status} {last}").unwrap();
    }
    expect.assert_eq(&text);
}
