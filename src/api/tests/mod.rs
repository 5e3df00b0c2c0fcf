#![allow(clippy::needless_raw_string_hashes, reason = "expect-test writes its strings so")]

mod common;

mod coordinates;

mod registrations;

mod keys;

mod agents;

mod authorisation;

mod policies;

mod time;

mod narrow;

mod freshness;

use std::fmt::Write as _;

use expect_test::Expect;

use crate::fixture::{Server, server, show};

/// Asks line by line and shows the last answer.
async fn check(lines: &[&str], expect: Expect) {
    check_on(&server(false, Some(1)), lines, expect).await;
}

async fn check_on(server: &Server, lines: &[&str], expect: Expect) {
    let mut last = String::new();
    for line in lines {
        last = show(server.ask(line).await).await;
    }
    expect.assert_eq(&last);
}

/// The status and the first line of the text that a refused request is answered with.
async fn refusals(lines: &[&str], expect: Expect) {
    let server = server(false, Some(1));
    let mut text = String::new();
    for line in lines {
        let shown = show(server.ask(line).await).await;
        let status = shown.lines().next().unwrap();
        let last = shown.lines().last().unwrap();
        let line: String = line.chars().take(60).collect();
        writeln!(text, "{line}\n  {status} {last}").unwrap();
    }
    expect.assert_eq(&text);
}
