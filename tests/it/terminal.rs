//! Tests how CLI commands print untrusted text from users and servers.
//!
//! On a terminal, control characters must be escaped and the text must not forge a line. In a pipe,
//! the text must be printed verbatim.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::process::{Command, Stdio};

use fs_err as fs;
use nix::pty::openpty;
use serde_json::Value;

use crate::harness::{TestAgent, http_exchange};

/// Contains a forged output line, a color code, and the other kinds of characters that terminals
/// interpret.
const HOSTILE_TEXT: &str = "x\nFORGED\r\u{1b}[31m\u{7f}\u{9b}2J\u{202e}\u{2028}";

/// The substring of `HOSTILE_TEXT` that the tests search for in the output.
const RAW_MARKER: &str = "\u{1b}[31m";

/// `RAW_MARKER` in its escaped forms: on a terminal or in JSON, in a quoted string, and in DNS
/// presentation format.
const ESCAPED_MARKERS: [&str; 3] = ["\\u001b[31m", "\\u{1b}[31m", "\\027[31m"];

/// Commands that preserve line breaks in the text that they print.
const MULTILINE_COMMANDS: [&str; 2] = ["kv get a/key", "monitor"];

/// The behavior of the fake server that a command connects to.
#[derive(Clone, Copy)]
enum HostileServerMode {
    /// Proxies a real agent and appends [`HOSTILE_TEXT`] to every string in its responses.
    TaintedProxy,
    /// Responds to every request with status 500 and [`HOSTILE_TEXT`].
    AlwaysError,
    /// Responds to every request with status 200 and [`HOSTILE_TEXT`].
    AlwaysOk,
}

/// Runs a CLI command on a pseudoterminal or with pipes, and returns its stdout and stderr.
fn run_cli(arguments: &[&str], http: SocketAddr, dns: SocketAddr, on_terminal: bool) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_lictor"));
    command.env("NO_COLOR", "1");
    command.args(arguments).stdin(Stdio::null());
    command.env("CONSUL_HTTP_ADDR", http.to_string()).env("LICTOR_DNS_ADDR", dns.to_string());
    capture_output(command, on_terminal)
}

#[test]
fn color_requires_a_terminal_that_wants_it() {
    let run = |term: &str, no_color: &str, on_terminal: bool| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_lictor"));
        command.args(["status", "a", "b"]).env("TERM", term).env("NO_COLOR", no_color);
        capture_output(command, on_terminal)
    };
    assert!(run("xterm", "", true).contains("\u{1b}[36mhint\u{1b}[0m: "));
    for output in [run("xterm", "1", true), run("dumb", "", true), run("xterm", "", false)] {
        assert!(!output.contains('\u{1b}'), "{output:?}");
    }
}

fn capture_output(mut command: Command, on_terminal: bool) -> String {
    let mut printed = Vec::new();
    if on_terminal {
        let pty = openpty(None, None).unwrap();
        let copy: OwnedFd = pty.slave.try_clone().unwrap();
        let mut child = command.stdout(pty.slave).stderr(copy).spawn().unwrap();
        // Close the `Command`'s copies of the pty slave, or reading the master would never end.
        drop(command);
        // Ignore the error: on Linux, a pty master reports end of output as EIO (pty(7)).
        let _ = File::from(pty.master).read_to_end(&mut printed);
        child.wait().unwrap();
    } else {
        let output = command.output().unwrap();
        printed = [output.stdout, output.stderr].concat();
    }
    String::from_utf8(printed).unwrap()
}

/// Returns an error if terminal output has a control character or a forged line, or lacks the
/// escaped marker.
fn terminal_output_error(command: &str, output: &str) -> Option<String> {
    // The pty translates `\n` to `\r\n`.
    for line in output.split('\n').map(|line| line.strip_suffix('\r').unwrap_or(line)) {
        let is_control_char =
            |c: char| c.is_control() && c != '\t' || "\u{202e}\u{2028}".contains(c);
        let is_forged = line.starts_with("FORGED") && !MULTILINE_COMMANDS.contains(&command);
        if line.contains(is_control_char) || is_forged {
            return Some(format!("{line:?}"));
        }
    }
    let has_marker = ESCAPED_MARKERS.iter().any(|marker| output.contains(marker));
    (!has_marker).then(|| format!("no escaped marker in {output:?}"))
}

/// Returns an error if piped output does not contain the marker verbatim, or JSON-escaped if the
/// output is JSON.
fn piped_output_error(piped: &str) -> Option<String> {
    let is_json = piped.starts_with(['{', '[']);
    // Quoted strings and DNS data are escaped even in a pipe.
    let [json_marker, others @ ..] = ESCAPED_MARKERS;
    let is_verbatim =
        piped.contains(RAW_MARKER) || others.iter().any(|marker| piped.contains(marker));
    (is_json != piped.contains(json_marker) || !(is_json || is_verbatim))
        .then(|| format!("{piped:?}"))
}

/// Starts a fake server that handles requests one at a time until the test ends, and returns its
/// address.
fn start_hostile_server(server: HostileServerMode, agent: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            // Ignore errors from clients that disconnect early.
            let _ = handle_request(stream, server, agent);
        }
    });
    address
}

fn handle_request(
    stream: TcpStream,
    server: HostileServerMode,
    agent: SocketAddr,
) -> std::io::Result<()> {
    let mut reader = BufReader::new(stream);
    let mut first = String::new();
    let mut length = 0;
    reader.read_line(&mut first)?;
    loop {
        let mut line = String::new();
        reader.read_line(&mut line)?;
        let line = line.trim_end().to_ascii_lowercase();
        if let Some(text) = line.strip_prefix("content-length:") {
            length = text.trim().parse().map_err(std::io::Error::other)?;
        }
        if line.is_empty() {
            break;
        }
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body)?;
    let mut words = first.split(' ');
    let method = words.next().unwrap_or_default();
    let path = words.next().unwrap_or_default();
    let (status, body) = match server {
        HostileServerMode::AlwaysError => (500, HOSTILE_TEXT.as_bytes().to_vec()),
        HostileServerMode::AlwaysOk => (200, HOSTILE_TEXT.as_bytes().to_vec()),
        HostileServerMode::TaintedProxy => {
            let (status, _, body) = http_exchange(agent, method, path, &body);
            // This endpoint's field names are lowercase, but none of them is user-defined.
            let has_user_keys = !path.starts_with("/v1/dns/explain");
            match serde_json::from_slice(&body) {
                Ok(value) => {
                    (status, taint_json("", value, has_user_keys).to_string().into_bytes())
                }
                Err(_) => (status, body),
            }
        }
    };
    let length = body.len();
    let head =
        format!("HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n");
    reader.get_mut().write_all(&[head.into_bytes(), body].concat())
}

/// Appends [`HOSTILE_TEXT`] to everything that a user could have written: strings, and object keys
/// that are not API field names.
fn taint_json(field: &str, value: Value, has_user_keys: bool) -> Value {
    match value {
        // Skip KV values, which are base64-encoded and tested separately.
        Value::String(text) if field != "Value" => Value::String(text + HOSTILE_TEXT),
        Value::Array(items) => {
            items.into_iter().map(|item| taint_json(field, item, has_user_keys)).collect()
        }
        Value::Object(fields) => {
            let tainted = fields.into_iter().map(|(name, value)| {
                let value = taint_json(&name, value, has_user_keys);
                // API field names start with an uppercase letter.
                let is_user_key =
                    has_user_keys && name.starts_with(|first: char| first.is_ascii_lowercase());
                (if is_user_key { name + HOSTILE_TEXT } else { name }, value)
            });
            Value::Object(tainted.collect())
        }
        other => other,
    }
}

#[test]
fn commands_escape_control_chars_on_a_terminal() {
    let agent = TestAgent::dev().args(["-node-meta", &format!("note:{HOSTILE_TEXT}")]).start();
    let check = r#"{"Name":"c","TTL":"1h","Notes":"why"}"#;
    let service = format!(r#"{{"Name":"web","Tags":["a"],"Meta":{{"k":"v"}},"Check":{check}}}"#);
    agent.http_ok("PUT", "/v1/agent/service/register", &service);
    agent.http_ok("PUT", "/v1/agent/maintenance?enable=true&reason=why", "");
    agent.http_ok("PUT", "/v1/agent/service/maintenance/web?enable=true&reason=why", "");
    agent.http_ok("PUT", "/v1/kv/a/key", HOSTILE_TEXT);
    let [proxy, always_error, always_ok] = [
        HostileServerMode::TaintedProxy,
        HostileServerMode::AlwaysError,
        HostileServerMode::AlwaysOk,
    ]
    .map(|server| start_hostile_server(server, agent.http));
    let mut errors = Vec::new();
    for (server, commands) in [
        (proxy, LISTING_COMMANDS),
        (always_error, FAILING_COMMANDS),
        (always_ok, PASSTHROUGH_COMMANDS),
    ] {
        for command in commands {
            let command = command.replace("EVIL", HOSTILE_TEXT);
            let arguments: Vec<&str> = command.split(' ').collect();
            let on_terminal =
                terminal_output_error(&command, &run_cli(&arguments, server, agent.dns, true));
            let in_pipe = piped_output_error(&run_cli(&arguments, server, agent.dns, false));
            for (destination, error) in [("on a terminal", on_terminal), ("in a pipe", in_pipe)] {
                errors.extend(error.map(|error| format!("{command:?} {destination}: {error}")));
            }
        }
    }
    assert!(errors.is_empty(), "{}", errors.join("\n"));
}

#[test]
fn file_names_and_contents_are_escaped_on_a_terminal() {
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        fs::write(
            dir.path().join(format!("{HOSTILE_TEXT}{name}")),
            text.replace("EVIL", HOSTILE_TEXT),
        )
        .unwrap();
    };
    let quoted = serde_json::json!({ HOSTILE_TEXT: 1, "node_name": HOSTILE_TEXT, "log_level": HOSTILE_TEXT });
    file("a.json", &quoted.to_string());
    file("b.json", "{\"service\": {\"name\": \"EVIL");
    file("c.hcl", "service { name = \"EVIL\" port = EVIL }");
    file("d.zone", "$ORIGIN example.\n@ SOA EVIL\n");
    let path = dir.path().to_str().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let unused_address = listener.local_addr().unwrap();
    for command in [
        "validate",
        "validate -zones-dir",
        "agent -dev -http-port 0 -dns-port 0 -config-dir",
        "services register",
    ] {
        let arguments: Vec<&str> = command.split(' ').chain([path]).collect();
        let output = run_cli(&arguments, unused_address, unused_address, true);
        assert_eq!(terminal_output_error(command, &output), None, "{command}");
        assert!(
            run_cli(&arguments, unused_address, unused_address, false).contains(RAW_MARKER),
            "{command}"
        );
    }
}

#[test]
fn unescaped_output_is_detected() {
    for output in ["\u{1b}[31m\\u001b[31m", "a\r\nFORGED \\u001b[31m", "nothing"] {
        assert!(terminal_output_error("x", output).is_some(), "{output:?}");
    }
    for piped in ["\\u001b[31m", "nothing", "{}"] {
        assert!(piped_output_error(piped).is_some(), "{piped:?}");
    }
}

/// Commands that print data from the agent.
const LISTING_COMMANDS: &[&str] = &[
    "catalog datacenters",
    "catalog nodes",
    "catalog nodes -detailed",
    "catalog nodes -format json",
    "catalog services",
    "catalog services -tags",
    "catalog services -node n1",
    "dig -explain web.service.consul",
    "dig n1.node.consul TXT",
    "event -name deploy",
    "info",
    "kv export a/",
    "kv get a/key",
    "kv get -detailed a/key",
    "kv get -keys a/",
    "kv get -recurse a/",
    "maint",
    "members",
    "members -detailed",
    "operator raft list-peers",
    "operator autopilot state",
    "operator usage instances",
    "rtt n1EVIL",
    "status",
    "status -all",
    "watch -type nodes",
    "watch -type services",
];

/// Commands whose error message includes the server's response or their own arguments. None may
/// resolve a hostile host name, so that the test never queries the system's resolver.
const FAILING_COMMANDS: &[&str] = &[
    "catalog nodes",
    "event -name EVIL",
    "force-leave EVIL",
    "info",
    "join EVIL",
    "kv delete EVIL",
    "kv get EVIL",
    "kv put EVIL value",
    "leave",
    "lock EVIL true",
    "maint -enable -service EVIL",
    "maint -enable -reason EVIL",
    "members",
    "monitor",
    "operator raft list-peers",
    "operator raft remove-peer -address EVIL",
    "reload",
    "rtt EVIL n1",
    "services deregister -id EVIL",
    "services register -name EVIL",
    "snapshot inspect EVIL",
    "snapshot restore EVIL",
    "status",
    "validate EVIL",
    "agent -config-file EVIL",
    "EVIL",
    "kv EVIL",
    "info -EVIL",
    "help EVIL",
];

/// Commands that ignore the response body or print it unparsed.
const PASSTHROUGH_COMMANDS: &[&str] = &["monitor", "kv delete EVIL", "maint -enable -service EVIL"];
