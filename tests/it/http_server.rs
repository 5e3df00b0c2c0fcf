//! Tests the HTTP server's `http_config` settings, compression, Unix sockets and reloadable limits.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Command;

use nix::sys::signal::Signal;
use tempfile::TempDir;

use crate::harness::{TestAgent, http_exchange, http_request, wait_until};

/// Starts an agent with `settings` in a JSON configuration file. `FOLDER` is replaced with the
/// file's directory, which is also returned.
fn start_with_config(settings: &str) -> (TempDir, TestAgent) {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("settings.json");
    fs_err::write(&file, settings.replace("FOLDER", &dir.path().display().to_string())).unwrap();
    let agent = TestAgent::dev().args(["-config-file"]).args([file]).start();
    (dir, agent)
}

/// Sends a request with the method and path in `line`, and reads the response until EOF.
fn raw_exchange(mut stream: impl Read + Write, line: &str) -> String {
    let head = format!("{line} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
    // Ignore errors: the server may reject the connection before the request is sent.
    let _ = stream.write_all(head.as_bytes());
    let mut response = String::new();
    let _ = stream.read_to_string(&mut response);
    response
}

#[test]
fn blocked_endpoints_and_disallowed_writes_are_refused() {
    let (_dir, agent) = start_with_config(
        r#"{"http_config": {
            "block_endpoints": ["/v1/agent/self", "/v1/kv/secret", "/v1/catalog/service/hid"],
            "allow_write_http_from": ["10.0.0.0/8"],
            "response_headers": {"X-Operator": "me"}
        }}"#,
    );
    let blocked = "Endpoint is blocked by agent configuration";
    for (method, path, status, body) in [
        ("GET", "/v1/agent/self", 403, blocked),
        ("OPTIONS", "/v1/agent/self", 403, blocked),
        ("PUT", "/v1/kv/secret/x", 403, blocked),
        ("GET", "/v1/kv/%73ecret/x", 403, blocked),
        ("GET", "/v1/kv//secret/x", 404, ""),
        ("GET", "/v1/catalog/service//h%69dden", 403, blocked),
        ("PUT", "/v1/kv/open", 403, "Access is restricted"),
        ("POST", "/v1/status/leader", 403, "Access is restricted"),
        ("GET", "/v1/kv/open", 404, ""),
        ("OPTIONS", "/v1/kv/open", 200, ""),
    ] {
        let (found, head, text) = http_exchange(agent.http, method, path, b"");
        assert_eq!((found, &*String::from_utf8_lossy(&text)), (status, body), "{method} {path}");
        assert!(head.contains("X-Operator: me"), "{method} {path}: {head}");
    }
    // Unknown paths are not subject to blocking and do not get the configured headers.
    let (status, head, _) = http_exchange(agent.http, "PUT", "/nowhere", b"");
    assert_eq!(status, 404);
    assert!(!head.contains("X-Operator"), "{head}");
}

#[test]
fn reload_updates_blocked_endpoints_and_connection_limit() {
    let (dir, agent) = start_with_config(r#"{"limits": {"http_max_conns_per_client": 2}}"#);
    let open = || TcpStream::connect(agent.http).unwrap();
    let first = open();
    let second = open();
    assert!(raw_exchange(open(), "GET /v1/status/leader").starts_with("HTTP/1.1 429 "));
    let settings = r#"{"limits": {"http_max_conns_per_client": 3}, "http_config": {"block_endpoints": ["/v1/kv"]}}"#;
    fs_err::write(dir.path().join("settings.json"), settings).unwrap();
    agent.signal(Signal::SIGHUP);
    agent.wait_for_line("configuration reloaded");
    assert!(raw_exchange(open(), "GET /v1/status/leader").starts_with("HTTP/1.1 200 "));
    assert!(raw_exchange(first, "GET /v1/kv/a").starts_with("HTTP/1.1 403 "));
    drop(second);
}

#[test]
fn prometheus_format_is_served_unless_disabled() {
    let path = "/v1/agent/metrics?format=prometheus";
    for (settings, status) in [
        ("{}", 200),
        (r#"{"telemetry": {"prometheus_retention_time": "1m"}}"#, 200),
        (r#"{"telemetry": {"prometheus_retention_time": "0s"}}"#, 415),
        (r#"{"telemetry": {"prometheus_retention_time": "-1s"}}"#, 415),
    ] {
        let (_dir, agent) = start_with_config(settings);
        let (found, _) = http_request(agent.http, "GET", path, b"");
        assert_eq!(found, status, "{settings}");
    }
}

#[test]
fn response_cache_can_be_disabled() {
    let has_cache_header = |settings| {
        let (_dir, agent) = start_with_config(settings);
        let (_, head, _) = http_exchange(agent.http, "GET", "/v1/health/state/any?cached", b"");
        head.contains("X-Cache: ")
    };
    assert!(has_cache_header("{}"));
    assert!(!has_cache_header(r#"{"http_config": {"use_cache": false}}"#));
}

#[test]
fn responses_are_gzipped_on_request() {
    let (_dir, agent) = start_with_config("{}");
    let value = "a value that is said again and again, ".repeat(100);
    agent.http_ok("PUT", "/v1/kv/long", &value);
    let mut stream = TcpStream::connect(agent.http).unwrap();
    let head = "GET /v1/kv/long?raw HTTP/1.1\r\nHost: x\r\nAccept-Encoding: gzip\r\nConnection: close\r\n\r\n";
    stream.write_all(head.as_bytes()).unwrap();
    let mut response = Vec::new();
    stream.read_to_end(&mut response).unwrap();
    let end = response.windows(4).position(|four| four == b"\r\n\r\n").unwrap() + 4;
    let head = String::from_utf8_lossy(&response[..end]).to_ascii_lowercase();
    assert!(
        head.contains("content-encoding: gzip") && head.contains("vary: accept-encoding"),
        "{head}"
    );
    assert!(response.len() - end < value.len() / 10, "{} bytes", response.len() - end);
    let mut text = String::new();
    flate2::read::GzDecoder::new(&response[end..]).read_to_string(&mut text).unwrap();
    assert_eq!(text, value);
}

#[test]
fn unix_socket_is_served_and_removed_on_exit() {
    let settings = r#"{"addresses": {"http": "127.0.0.1 unix://FOLDER/http.sock"},
        "unix_sockets": {"mode": "0600"}, "limits": {"http_max_conns_per_client": 1}}"#;
    let (dir, agent) = start_with_config(settings);
    let path = dir.path().join("http.sock");
    let mode = fs_err::metadata(&path).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    let open = || UnixStream::connect(&path).unwrap();
    // All Unix socket connections count as one client, separate from the TCP clients.
    let held = hold_connection(open);
    assert!(raw_exchange(open(), "GET /v1/status/leader").starts_with("HTTP/1.1 429 "));
    assert_eq!(http_request(agent.http, "GET", "/v1/status/leader", b"").0, 200);
    drop(held);
    drop(hold_connection(open));
    for arguments in [&["kv", "put", "greeting", "salve"][..], &["kv", "get", "greeting"]] {
        // Retry, because the previous connection may still count towards the limit.
        let mut output = String::new();
        wait_until("the command is not refused with 429", || {
            output = run_cli(&path, arguments);
            !output.contains("429")
        });
        assert!(output.contains("greeting") || output.contains("salve"), "{output}");
    }
    agent.signal(Signal::SIGTERM);
    agent.wait();
    assert!(!path.exists());
}

/// Opens a connection that has been answered and stays open. Retries, because a recently closed
/// connection may still count towards the limit.
fn hold_connection(open: impl Fn() -> UnixStream) -> UnixStream {
    let mut accepted = None;
    wait_until("a connection is accepted", || {
        let mut stream = open();
        let _ = stream.write_all(b"GET /v1/status/leader HTTP/1.1\r\nHost: x\r\n\r\n");
        let mut status_line = [0; 12];
        if stream.read_exact(&mut status_line).is_ok() && status_line == *b"HTTP/1.1 200" {
            accepted = Some(stream);
        }
        accepted.is_some()
    });
    accepted.unwrap()
}

/// Runs the CLI with `CONSUL_HTTP_ADDR` set to the Unix socket, and returns its stdout and stderr.
fn run_cli(socket: &Path, arguments: &[&str]) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_lictor"))
        .args(arguments)
        .env("CONSUL_HTTP_ADDR", format!("unix://{}", socket.display()))
        .output()
        .unwrap();
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

#[test]
fn unix_socket_in_use_is_not_replaced() {
    let settings = r#"{"addresses": {"http": "127.0.0.1 unix://FOLDER/http.sock"}}"#;
    let (dir, _agent) = start_with_config(settings);
    let file = dir.path().join("settings.json");
    let (status, output) =
        TestAgent::dev().args(["-config-file"]).args([file]).expect_start_failure();
    assert_eq!(status.code(), Some(1), "{output}");
    assert!(output.contains("cannot listen on unix://") && output.contains("hint:"), "{output}");
}
