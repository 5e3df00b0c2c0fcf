//! Runs the files `tests/http/*.http`, which contain raw HTTP/1.1 requests and their complete
//! expected responses.
//!
//! A file is a list of steps, separated by `====` lines. Lines that start with `#` before a step's
//! request are comments. A step looks like this:
//! ```text
//! PUT /v1/kv/a?cas=$i    request line; captures are substituted
//! X-Header: value        request headers, if any
//!                        an empty line, if there is a body
//! body                   sent as is, without a trailing newline; `<repeat x 524289>` repeats `x`
//! ----
//! 200                    expected status
//! X-Consul-Index: $i     only the listed headers are checked; `!Name` must be absent
//!                        an empty line, if there is a body
//! true                   the complete body; a trailing newline is ignored, unless the
//!                        pseudo-header `Newline: yes` or `Newline: no` is given
//! ```
//!
//! In expected headers and body lines, `*` matches any text, and a body line that is only `*`
//! matches any number of lines. `$name` captures a value where it first appears and must match it
//! afterwards. The header value `>$name` matches a number greater than the capture.
//!
//! There are three other forms of request:
//! - `& GET …` sends a request in the background, on a connection that stays open. The step has no
//!   response part.
//! - `wait` checks the response to the oldest background request.
//! - `raw` sends the bytes on the following lines and reads until the server closes the connection.
//!   Line breaks are ignored; use the escapes `\r \n \\ \xNN`.
//!
//! The tests in `variants` run each file through a client agent, and over HTTP/2 except for its
//! `raw` steps.
//!
//! If lictor differs from Consul 1.8.7, the file notes it in a comment and only expects the
//! behavior that they share.
//!
//! `UPDATE_EXPECT=1` rewrites mismatched expectations. `LICTOR_HTTP_ADDR=127.0.0.1:8500` runs all
//! files against an external server, which may be lictor or Consul; both must pass.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

mod new_fields;

use self::new_fields::{NewFields, matches_with_new_fields};
use crate::harness::TestAgent;

/// Runs the `.http` file at `path` against the server at `address`, or over HTTP/2 if `https` is set.
///
/// # Errors
/// Returns the file name, line number, and expected and actual response of each mismatch.
pub(crate) fn run_http_file(
    path: &Path,
    address: SocketAddr,
    https: Option<SocketAddr>,
) -> Result<(), String> {
    let text = fs_err::read_to_string(path).map_err(|error| error.to_string())?;
    let (rewritten, errors) = run_steps(&text, address, https, NewFields::Rejected);
    if errors.is_empty() {
        return Ok(());
    }
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        return fs_err::write(path, rewritten).map_err(|error| error.to_string());
    }
    Err(errors.iter().map(|error| format!("{}:{error}\n", path.display())).collect())
}

/// Runs all steps in `text`. Returns the text with mismatched responses rewritten, and the list of
/// errors.
fn run_steps(
    text: &str,
    address: SocketAddr,
    https: Option<SocketAddr>,
    new_fields: NewFields,
) -> (String, Vec<String>) {
    let mut session = StepRunner {
        address,
        https,
        new_fields,
        captures: BTreeMap::new(),
        background: Vec::new(),
    };
    let mut steps = Vec::new();
    let mut errors = Vec::new();
    let mut line = 1;
    for step in text.split("\n====\n") {
        match session.run_step(step) {
            Ok(None) => steps.push(step.to_owned()),
            Ok(Some((rewritten, error))) => {
                errors.push(format!("{line}: {error}"));
                steps.push(rewritten);
            }
            Err(error) => {
                errors.push(format!("{line}: {error}"));
                steps.push(step.to_owned());
            }
        }
        line += step.lines().count() + 1;
    }
    (steps.join("\n====\n"), errors)
}

/// Runs the steps of one file, and holds the state that carries over between them.
struct StepRunner {
    address: SocketAddr,
    https: Option<SocketAddr>,
    captures: BTreeMap<String, String>,
    new_fields: NewFields,
    /// Background requests that no `wait` step has consumed yet, oldest first.
    background: Vec<JoinHandle<Result<ParsedResponse, String>>>,
}

#[derive(Clone, Debug, Default)]
struct ParsedResponse {
    status: String,
    headers: Vec<(String, String)>,
    body: String,
}

impl StepRunner {
    /// Runs one step. On a mismatch, returns the rewritten step and an error message.
    fn run_step(&mut self, step: &str) -> Result<Option<(String, String)>, String> {
        let start = step.lines().take_while(|l| l.starts_with('#') || l.is_empty()).count();
        let comments: String = step.lines().take(start).fold(String::new(), |t, l| t + l + "\n");
        let rest = step.lines().skip(start).collect::<Vec<_>>().join("\n");
        if rest.is_empty() {
            return Ok(None);
        }
        if let Some(request) = rest.strip_prefix("& ") {
            let bytes = self.encode_request(request, "");
            let address = self.address;
            let https = self.https;
            let send = move || match https {
                Some(https) => http2::send_and_read(https, &bytes),
                None => send_and_read(address, &bytes, is_complete_response),
            };
            self.background.push(std::thread::spawn(send));
            return Ok(None);
        }
        let (request, expected) = match rest.split_once("\n----") {
            Some((request, expected)) => (request, expected.trim_start_matches('\n')),
            None => return Err(format!("no `----` in the step\n{rest}")),
        };
        let response = if request == "wait" {
            if self.background.is_empty() {
                return Err("`wait` without a request in the background".to_owned());
            }
            self.background
                .remove(0)
                .join()
                .map_err(|_| "the background request panicked".to_owned())??
        } else if let Some(bytes) = request.strip_prefix("raw\n") {
            send_and_read(self.address, &unescape(bytes)?, is_never_complete)?
        } else if let Some(https) = self.https {
            http2::send_and_read(https, &self.encode_request(request, ""))?
        } else {
            send_and_read(
                self.address,
                &self.encode_request(request, CLOSE_HEADER),
                is_never_complete,
            )?
        };
        let (rendered, is_same) = self.compare_response(expected.trim_end_matches('\n'), &response);
        if is_same {
            return Ok(None);
        }
        let error =
            format!("{request}\n--- expected\n{}\n--- actual\n{rendered}\n", expected.trim_end());
        Ok(Some((format!("{comments}{request}\n----\n{rendered}"), error)))
    }

    /// Encodes a step's request as HTTP/1.1, adding the header line `header`.
    fn encode_request(&self, text: &str, header: &str) -> Vec<u8> {
        let text = self.substitute_captures(text);
        let (head, body) = text.split_once("\n\n").unwrap_or((&text, ""));
        let body = expand_repeat(body);
        let mut lines = head.lines();
        let line = lines.next().unwrap_or_default();
        let mut bytes = format!("{line} HTTP/1.1\r\nHost: test\r\n{header}");
        for header in lines {
            let _ = write!(bytes, "{header}\r\n");
        }
        if !line.starts_with("GET ") {
            let _ = write!(bytes, "Content-Length: {}\r\n", body.len());
        }
        format!("{bytes}\r\n{body}").into_bytes()
    }

    /// Replaces each `$name` in `text` with its captured value.
    fn substitute_captures(&self, text: &str) -> String {
        // Substitute longer names first, so that `$ab` is not read as `$a` followed by `b`.
        let mut names: Vec<_> = self.captures.iter().collect();
        names.sort_by_key(|(name, _)| std::cmp::Reverse(name.len()));
        names.iter().fold(text.to_owned(), |t, (name, value)| t.replace(&format!("${name}"), value))
    }

    /// Compares `response` with `expected`. Returns the response in file format, with matching
    /// placeholders preserved, and whether it matched.
    fn compare_response(&mut self, expected: &str, response: &ParsedResponse) -> (String, bool) {
        let (head, body) = expected.split_once("\n\n").unwrap_or((expected, ""));
        let mut lines = head.lines();
        let mut is_same = lines.next() == Some(response.status.as_str());
        let mut rendered = format!("{}\n", response.status);
        for line in lines {
            let (line, is_match) = self.compare_header(line, response);
            is_same &= is_match;
            if !line.is_empty() {
                let _ = writeln!(rendered, "{line}");
            }
        }
        let actual = response.body.strip_suffix('\n').unwrap_or(&response.body);
        let actual_lines: Vec<&str> = actual.lines().collect();
        if self.compare_body(&self.substitute_captures(body), &actual_lines) {
            if !body.is_empty() {
                let _ = write!(rendered, "\n{body}");
            }
        } else {
            is_same = false;
            if !actual.is_empty() {
                let _ = write!(rendered, "\n{actual}");
            }
        }
        (rendered.trim_end_matches('\n').to_owned(), is_same)
    }

    /// Returns whether the body matches, and if so records its captures.
    fn compare_body(&mut self, expected: &str, actual: &[&str]) -> bool {
        let mut lines = Vec::new();
        let mut captures = Vec::new();
        for line in expected.lines() {
            let Some((before, name, after)) = split_capture(line) else {
                lines.push(line.to_owned());
                continue;
            };
            let value = actual.iter().find_map(|l| l.strip_prefix(before)?.strip_suffix(after));
            captures.push((name.to_owned(), value.unwrap_or_default().to_owned()));
            lines.push(format!("{before}{}{after}", value.unwrap_or_default()));
        }
        let lines: Vec<&str> = lines.iter().map(String::as_str).collect();
        let is_same = matches_line_patterns(&lines, actual)
            || (self.new_fields == NewFields::Allowed && matches_with_new_fields(&lines, actual));
        if is_same {
            self.captures.extend(captures);
        }
        is_same
    }

    fn compare_header(&mut self, line: &str, response: &ParsedResponse) -> (String, bool) {
        if let Some(name) = line.strip_prefix('!') {
            let found = response.header(name);
            return found.map_or((line.to_owned(), true), |v| (format!("{name}: {v}"), false));
        }
        let (name, expected) = line.split_once(": ").unwrap_or((line, ""));
        let actual = match name {
            "Newline" => Some(if response.body.ends_with('\n') { "yes" } else { "no" }),
            _ => response.header(name),
        };
        let Some(actual) = actual else { return (format!("!{name}"), false) };
        let is_same = if let Some(capture) = expected.strip_prefix(">$") {
            let before = self.captures.get(capture).and_then(|text| text.parse::<u64>().ok());
            actual
                .parse()
                .ok()
                .zip(before)
                .is_some_and(|(after, before): (u64, u64)| before < after)
        } else if let Some(capture) = expected.strip_prefix('$') {
            self.captures.entry(capture.to_owned()).or_insert_with(|| actual.to_owned()) == actual
        } else {
            matches_pattern(expected, actual)
        };
        let rendered = if is_same { line.to_owned() } else { format!("{name}: {actual}") };
        (rendered, is_same)
    }
}

impl ParsedResponse {
    fn header(&self, name: &str) -> Option<&str> {
        let found = self.headers.iter().find(|(found, _)| found.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value.as_str())
    }
}

/// Returns whether `actual` matches the patterns in `expected`, where a lone `*` matches any number
/// of lines.
fn matches_line_patterns(expected: &[&str], actual: &[&str]) -> bool {
    match expected.split_first() {
        None => actual.is_empty(),
        Some((first, rest)) if first.trim() == "*" => {
            (0..=actual.len()).any(|skipped| matches_line_patterns(rest, &actual[skipped..]))
        }
        Some((first, rest)) => actual.split_first().is_some_and(|(line, others)| {
            matches_pattern(first, line) && matches_line_patterns(rest, others)
        }),
    }
}

/// Splits `line` at its first `$name` into the prefix, the name and the suffix.
fn split_capture(line: &str) -> Option<(&str, &str, &str)> {
    let (before, rest) = line.split_once('$')?;
    let end = rest.find(|c: char| !c.is_ascii_lowercase()).unwrap_or(rest.len());
    let (name, after) = rest.split_at(end);
    (!name.is_empty()).then_some((before, name, after))
}

/// Returns whether `actual` matches the pattern `expected`, where `*` matches any text.
fn matches_pattern(expected: &str, actual: &str) -> bool {
    match expected.split_once('*') {
        None => expected == actual,
        Some((before, after)) => actual.strip_prefix(before).is_some_and(|rest| {
            rest.char_indices()
                .map(|(offset, _)| offset)
                .chain([rest.len()])
                .any(|offset| matches_pattern(after, &rest[offset..]))
        }),
    }
}

/// Expands each `<repeat TEXT COUNT>` in a body. A `#` in `TEXT` becomes the repetition's number.
fn expand_repeat(body: &str) -> String {
    let mut parts = body.split("<repeat ");
    let mut expanded = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (words, rest) = part.split_once('>').expect("`<repeat` is closed");
        let (text, count) = words.rsplit_once(' ').expect("`<repeat` has a count");
        match (text.split_once('#'), count.parse().expect("the count is a number")) {
            (None, count) => expanded.push_str(&text.repeat(count)),
            (Some((before, after)), count) => {
                (0..count).for_each(|number| write!(expanded, "{before}{number}{after}").unwrap());
            }
        }
        expanded.push_str(rest);
    }
    expanded
}

/// Decodes the escape sequences in a `raw` step.
fn unescape(text: &str) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let mut chars = text.chars().filter(|c| *c != '\n');
    while let Some(c) = chars.next() {
        if c != '\\' {
            bytes.extend_from_slice(c.to_string().as_bytes());
            continue;
        }
        match chars.next() {
            Some('r') => bytes.push(b'\r'),
            Some('n') => bytes.push(b'\n'),
            Some('\\') => bytes.push(b'\\'),
            Some('x') => {
                let digits: String = chars.by_ref().take(2).collect();
                let byte = u8::from_str_radix(&digits, 16);
                bytes.push(byte.map_err(|_| format!("invalid hex escape `\\x{digits}`"))?);
            }
            other => return Err(format!("unknown escape `\\{other:?}`")),
        }
    }
    Ok(bytes)
}

/// Sends `request` on a new connection, and reads until `is_complete` returns true or the server
/// closes the connection.
fn send_and_read(
    address: SocketAddr,
    request: &[u8],
    is_complete: fn(&[u8]) -> bool,
) -> Result<ParsedResponse, String> {
    let error = |e: std::io::Error| format!("{address}: {e}");
    let mut stream = TcpStream::connect(address).map_err(error)?;
    stream.set_read_timeout(Some(BLOCKING_TIMEOUT)).map_err(error)?;
    // Ignore errors: the server may reject the body and close early, and its response must still be
    // read.
    let _ = stream.write_all(request);
    let mut bytes = Vec::new();
    let mut buffer = [0; 4096];
    while !is_complete(&bytes) {
        match stream.read(&mut buffer) {
            Ok(count @ 1..) => bytes.extend_from_slice(&buffer[..count]),
            Err(e) if e.kind() == std::io::ErrorKind::Interrupted => {}
            Err(e) if e.kind() == std::io::ErrorKind::WouldBlock => {
                return Err(format!("timed out after reading `{}`", bytes.escape_ascii()));
            }
            Ok(0) | Err(_) => break,
        }
    }
    parse_response(&bytes)
}

/// Makes `send_and_read` read until the server closes the connection.
fn is_never_complete(_: &[u8]) -> bool {
    false
}

/// Returns whether `bytes` contains a complete response. Assumes that only one request was sent.
fn is_complete_response(bytes: &[u8]) -> bool {
    let Some(end) = bytes.windows(4).position(|window| window == b"\r\n\r\n") else { return false };
    let head = String::from_utf8_lossy(&bytes[..end]).to_ascii_lowercase();
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    match length.and_then(|text| text.parse::<usize>().ok()) {
        Some(length) => end + 4 + length <= bytes.len(),
        None => bytes.ends_with(b"0\r\n\r\n"),
    }
}

fn parse_response(bytes: &[u8]) -> Result<ParsedResponse, String> {
    if bytes.is_empty() {
        // Report a connection that was closed without a response as the pseudo-status `closed`.
        return Ok(ParsedResponse { status: "closed".to_owned(), ..ParsedResponse::default() });
    }
    let end = bytes.windows(4).position(|window| window == b"\r\n\r\n");
    let end =
        end.ok_or_else(|| format!("not an HTTP response: {:?}", String::from_utf8_lossy(bytes)))?;
    let head = String::from_utf8_lossy(&bytes[..end]).into_owned();
    let mut lines = head.split("\r\n");
    let status = lines.next().and_then(|line| line.split(' ').nth(1)).unwrap_or_default();
    let pairs = lines.filter_map(|line| line.split_once(':'));
    let headers = pairs.map(|(name, value)| (name.to_owned(), value.trim().to_owned())).collect();
    let mut response = ParsedResponse { status: status.to_owned(), headers, body: String::new() };
    let body = &bytes[end + 4..];
    let is_chunked = response.header("Transfer-Encoding") == Some("chunked");
    let body = if is_chunked { decode_chunked(body)? } else { body.to_vec() };
    response.body = String::from_utf8_lossy(&body).into_owned();
    Ok(response)
}

fn decode_chunked(mut rest: &[u8]) -> Result<Vec<u8>, String> {
    let mut body = Vec::new();
    loop {
        let end = rest.windows(2).position(|window| window == b"\r\n").ok_or("truncated chunk")?;
        let size = std::str::from_utf8(&rest[..end]).map_err(|e| e.to_string())?;
        let size = usize::from_str_radix(size, 16).map_err(|e| e.to_string())?;
        rest = &rest[end + 2..];
        if size == 0 {
            return Ok(body);
        }
        body.extend_from_slice(rest.get(..size).ok_or("truncated chunk")?);
        rest = rest.get(size + 2..).ok_or("truncated chunk")?;
    }
}

const HTTPS_SETTINGS: &str = r#"ports { https = 0 }
    tls { https { cert_file = "tests/fixtures/tls/probe.example.pem" key_file = "tests/fixtures/tls/probe.example.key" } }"#;

const CLOSE_HEADER: &str = "Connection: close\r\n";

/// The start of a file that does not apply to client agents. The rest of the line gives the reason.
const SERVER_ONLY_PREFIX: &str = "# Only at a server: ";

/// The prefix of a comment line that contains HCL configuration for the file's agents.
const SETTINGS_PREFIX: &str = "# Settings: ";

/// The response timeout, which is long enough for blocking queries.
const BLOCKING_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs a file against a fresh server, because a file may modify the cluster.
fn check_file(path: &Path) {
    static EXTERNAL_SERVER_LOCK: Mutex<()> = Mutex::new(());
    let run =
        |address| run_http_file(path, address, None).unwrap_or_else(|errors| panic!("\n{errors}"));
    if let Ok(external_address) = std::env::var("LICTOR_HTTP_ADDR") {
        let _guard = EXTERNAL_SERVER_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
        return run(external_address.parse().unwrap());
    }
    run(TestAgent::dev().args(settings_args(path)).start().http);
}

/// Runs a file over HTTP/2 and through a client agent, which must give the same responses.
fn check_variants(path: &Path) {
    if ["UPDATE_EXPECT", "LICTOR_HTTP_ADDR"].iter().any(|name| std::env::var_os(name).is_some()) {
        // `check_file` may be rewriting the file, or testing another program.
        return;
    }
    let (agent, https) = start_with_https(path);
    run_http_file(path, agent.http, Some(https))
        .unwrap_or_else(|errors| panic!("over HTTP/2:\n{errors}"));
    if !fs_err::read_to_string(path).unwrap().starts_with(SERVER_ONLY_PREFIX) {
        let server = TestAgent::dev().args(["-node", "s1"]).args(settings_args(path)).start();
        let client = server.client_agent("n1").args(settings_args(path)).start();
        run_http_file(path, client.http, None)
            .unwrap_or_else(|errors| panic!("at a client agent:\n{errors}"));
    }
}

fn start_with_https(path: &Path) -> (TestAgent, SocketAddr) {
    let agent = TestAgent::dev().args(["-hcl", HTTPS_SETTINGS]).args(settings_args(path)).start();
    let line = agent.wait_for_line("==> ready:");
    let https =
        line.split_whitespace().find_map(|word| word.split_once("https://")).expect(&line).1;
    (agent, https.parse().unwrap())
}

#[test]
#[ignore = "needs the files that tests/previous-release/run extracts"]
fn files_of_previous_release_pass() {
    crate::release_files::check_release_files("http", |path, text| {
        let agent = TestAgent::dev().args(settings_args(path)).start();
        let mut errors = run_steps(text, agent.http, None, NewFields::Allowed).1;
        let (agent, https) = start_with_https(path);
        errors.extend(run_steps(text, agent.http, Some(https), NewFields::Allowed).1);
        if !text.starts_with(SERVER_ONLY_PREFIX) {
            let server = TestAgent::dev().args(["-node", "s1"]).args(settings_args(path)).start();
            let client = server.client_agent("n1").args(settings_args(path)).start();
            errors.extend(run_steps(text, client.http, None, NewFields::Allowed).1);
        }
        errors
    });
}

/// Defines two tests for each file. `cargo test` runs every file at a server, but ignores the
/// variants of the files after `slow_variants`.
macro_rules! http_files {
    ($($name:ident)+; slow_variants: $($slow:ident)+) => {
        mod files {
            each_file! { "tests/http", "http", super::check_file, $($name)+ $($slow)+ }
        }

        mod variants {
            each_file! { "tests/http", "http", super::check_variants, $($name)+; slow: $($slow)+ }
        }
    };
}

http_files! {
    acl agent_register blocking_kv health_reads kv_basic kv_limits session_life slips txn;
    slow_variants:
    absent_indexes acl_disabled acl_habits acl_legacy acl_login acl_newer acl_replace acl_rotation
    address_spelling agent_check_kinds agent_check_numbers agent_checks agent_health agent_host
    agent_maintenance agent_members agent_metrics agent_monitor agent_self agent_service_hash
    agent_services agent_tag_override agent_tokens agent_version bad_http bad_json bad_txn
    blocking_equal blocking_nodes blocking_queries blocking_reports blocking_service blocking_token
    cached catalog_odd_values catalog_reads catalog_register check_secrets consistency consumers
    consumers_acl consumers_disabled coordinates cross_site cross_site_all dns_drain dns_explain
    events extended_fields external failover field_sizes filter_bad filter_endpoints
    filter_instances filter_nodes hand_written hand_written_ours held_back_body hidden_nodes indexes
    internal_ui keyring kv_bytes kv_cas kv_history kv_history_disabled kv_lock kv_lock_delay kv_raw
    kv_recurse_keys long_texts maintenance maintenance_acl
    maintenance_replace_checks mesh mesh_kept mesh_newer methods not_unicode null_values operator
    operator_ours overview prepared_peers prepared_queries pretty read_parameters
    regular_expressions request_limits
    select selection_fields session_blocking session_checks session_numbers session_refused
    session_type_checks skip_node_update snapshot status tagged_addresses txn_errors txn_newer
    typed_addresses unread_body
}

/// Returns an `-hcl` flag for each `# Settings:` line in the file.
fn settings_args(path: &Path) -> Vec<String> {
    let text = fs_err::read_to_string(path).unwrap();
    let fragments = text.lines().filter_map(|line| line.strip_prefix(SETTINGS_PREFIX));
    fragments.flat_map(|hcl| ["-hcl".to_owned(), hcl.to_owned()]).collect()
}

mod http2;

mod tests;
