//! Tests the error output and the exit codes.

use std::io::{self, Write};
use std::sync::Arc;

use expect_test::{Expect, expect};
use lictor_base::util::config_error::SourceLocation;
use lictor_config::ConfigLoadError;
use parking_lot::Mutex;

use crate::error::{CliError, print_error};
use crate::output::Output;

#[test]
fn broken_pipe_is_silent() {
    check(&CliError::Output(io::ErrorKind::BrokenPipe.into()), 141, &expect![""]);
}

#[test]
fn full_disk_is_reported() {
    let error = CliError::Output(io::ErrorKind::StorageFull.into());
    check(
        &error,
        1,
        &expect![[r"
        cannot write to standard output: no storage space
    "]],
    );
}

#[test]
fn silent_error_only_sets_exit_code() {
    check(&CliError::Silent(2), 2, &expect![""]);
}

#[test]
fn file_names_are_escaped_on_a_terminal() {
    let source = "a\nFORGED \u{1b}[31m.json".into();
    let location = Some(SourceLocation { source, line: 1, column: 2 });
    let config_error = lictor_base::util::config_error::ConfigError {
        other_source: None,
        location,
        message: "wrong".to_owned(),
        hint: None,
    };
    let stderr = SharedBuffer::default();
    let mut output = Output::from_writers(io::sink(), stderr.clone(), true);
    print_error(&CliError::Config(ConfigLoadError { errors: vec![config_error] }), &mut output);
    print_error(&status_error(500, "x\nFORGED"), &mut output);
    let bytes = stderr.0.lock().clone();
    let stderr_text = String::from_utf8(bytes).expect("the output is UTF-8");
    expect![[r"
        a\nFORGED \u001b[31m.json:1:2: wrong
        Error listing nodes: Unexpected response code: 500 (x
          FORGED)
    "]]
    .assert_eq(&stderr_text);
}

#[test]
fn empty_body_prints_no_parentheses() {
    check(
        &status_error(500, ""),
        1,
        &expect![[r"
        Error listing nodes: Unexpected response code: 500
    "]],
    );
}

#[test]
fn permission_denied_has_a_hint() {
    check(
        &status_error(403, "Permission denied"),
        1,
        &expect![[r"
        Error listing nodes: Unexpected response code: 403 (Permission denied)
        hint: set a token with `-token`, `-token-file` or CONSUL_HTTP_TOKEN
    "]],
    );
}

#[test]
fn an_agent_without_servers_has_a_hint() {
    check(
        &status_error(500, "No known Consul servers"),
        1,
        &expect![[r"
        Error listing nodes: Unexpected response code: 500 (No known Consul servers)
        hint: the agent cannot reach a server; `lictor members` lists the known members
    "]],
    );
}

#[test]
fn a_cause_from_the_agent_replaces_the_generic_hint() {
    let error = CliError::HttpStatus {
        context: "Error listing nodes".to_owned(),
        code: 500,
        body: "No cluster leader".to_owned(),
        cause: Some("1 of 3 expected servers are known".to_owned()),
        has_token: false,
    };
    check(
        &error,
        1,
        &expect![[r"
        Error listing nodes: Unexpected response code: 500 (No cluster leader)
        hint: 1 of 3 expected servers are known
    "]],
    );
}

#[test]
fn invalid_response_has_a_hint() {
    let error = CliError::InvalidResponse {
        context: "Error querying agent".to_owned(),
        reason: "eh".to_owned(),
    };
    check(
        &error,
        1,
        &expect![[r"
        Error querying agent: invalid response: eh
        hint: is that the HTTP port of an agent? `-http-addr` sets the address
    "]],
    );
}

#[test]
fn a_failed_write_reaches_the_caller() {
    let mut output = Output::from_writers(ClosedPipe, io::sink(), false);
    let error = output.print_text("data").expect_err("the pipe is closed");
    assert!(matches!(error, CliError::Output(_)), "{error}");
}

fn status_error(code: u16, body: &str) -> CliError {
    let context = "Error listing nodes".to_owned();
    CliError::HttpStatus { context, code, body: body.to_owned(), cause: None, has_token: false }
}

/// Prints an error, and checks the exit code and the output on stderr.
fn check(error: &CliError, code: u8, stderr_text: &Expect) {
    let stderr = SharedBuffer::default();
    let mut output = Output::from_writers(ClosedPipe, stderr.clone(), false);
    print_error(error, &mut output);
    assert_eq!(error.exit_code(), code);
    let bytes = stderr.0.lock().clone();
    stderr_text.assert_eq(&String::from_utf8(bytes).expect("the output is UTF-8"));
}

/// A writer that collects its output in memory.
#[derive(Clone, Default)]
struct SharedBuffer(Arc<Mutex<Vec<u8>>>);

impl Write for SharedBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A writer that fails like a pipe whose reader has exited.
struct ClosedPipe;

impl Write for ClosedPipe {
    fn write(&mut self, _: &[u8]) -> io::Result<usize> {
        Err(io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
