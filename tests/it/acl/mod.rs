//! Tokens as callers of the API show them.

mod datacenters;

mod endpoints;

mod secrets;

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::time::Duration;

use nix::sys::signal::Signal;

use crate::harness::Agent;
use crate::tls::has_address;
use crate::transcript::repository;

/// A request of the table `tests/acl/endpoints.txt`, which names every endpoint.
#[derive(Clone, Debug)]
struct Request {
    method: String,
    path: String,
    body: String,
}

impl Request {
    /// Reads `GET /path < body`.
    fn parse(text: &str) -> Self {
        let (line, body) = text.split_once(" < ").unwrap_or((text, ""));
        let (method, path) = line.trim().split_once(' ').expect("a method and a path");
        Self { method: method.to_owned(), path: path.to_owned(), body: body.to_owned() }
    }

    /// Sends it, with more lines in its head; status and whole body.
    fn send(&self, address: SocketAddr, head: &str) -> (u16, String) {
        let Self { method, path, body } = self;
        let length = body.len();
        let text = format!(
            "{method} {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: {length}\r\n{head}\r\n{body}"
        );
        let mut stream = TcpStream::connect(address).expect("the API accepts connections");
        stream.set_read_timeout(Some(HANG)).expect("a time is set");
        stream.write_all(text.as_bytes()).expect("the API reads");
        let mut answer = Vec::new();
        let _ = stream.read_to_end(&mut answer);
        let answer = String::from_utf8_lossy(&answer);
        let (head, body) = answer.split_once("\r\n\r\n").expect("an answer");
        let status = head.split(' ').nth(1).and_then(|code| code.parse().ok()).expect("a status");
        (status, body.to_owned())
    }
}

/// What a line of the table asks, and what its cells say.
struct Row<'a> {
    cells: Vec<&'a str>,
    request: &'a str,
}

impl<'a> Row<'a> {
    /// Reads a line; nothing where it has no cells.
    fn parse(line: &'a str) -> Option<Self> {
        let at = line.find("/v1/")?;
        let start = line[..at].trim_end().rfind(' ').map_or(0, |space| space + 1);
        let cells: Vec<&str> = line[..start].split_whitespace().collect();
        let is_row = !line.starts_with('#') && !line.starts_with("first ");
        is_row.then_some(Self { cells, request: &line[start..] })
    }
}

/// The table with every endpoint, and the IDs of what its lines with `first` created.
struct Table {
    text: String,
    ids: BTreeMap<String, String>,
}

impl Table {
    fn path() -> PathBuf {
        repository().join("tests/acl/endpoints.txt")
    }

    /// Reads the table, and sends the lines with `first`.
    fn prepare(address: SocketAddr) -> Self {
        let text = fs_err::read_to_string(Self::path()).unwrap();
        let mut table = Self { text: text.clone(), ids: BTreeMap::new() };
        for line in text.lines().filter_map(|line| line.strip_prefix("first ")) {
            let named = line.split_once(' ').filter(|(name, _)| name.starts_with('$'));
            let (name, request) = named.unwrap_or(("", line));
            let shown = format!("X-Consul-Token: {MANAGEMENT}\r\n");
            let (status, answer) = table.request(request).send(address, &shown);
            assert_eq!(status, 200, "{line}: {answer}");
            if !name.is_empty() {
                table.ids.insert(name.to_owned(), id_in(&answer));
            }
        }
        table
    }

    /// Reads a request, with IDs in the place of their names.
    fn request(&self, text: &str) -> Request {
        let fill = |text: String, (name, id): (&String, &String)| text.replace(name, id);
        Request::parse(&self.ids.iter().fold(text.to_owned(), fill))
    }
}

/// The id in the answer to something that was created.
fn id_in(answer: &str) -> String {
    let answer = answer.find('{').map_or(answer, |at| &answer[at..]);
    let end = answer.rfind('}').map_or(answer.len(), |at| at + 1);
    let value: serde_json::Value = serde_json::from_str(&answer[..end]).expect("it is JSON");
    let id = value.get("AccessorID").or(value.get("ID")).and_then(|id| id.as_str());
    id.expect("it has an ID").to_owned()
}

/// An agent that asks for tokens. Further settings are HCL.
fn agent_with_acls(settings: &str) -> Agent {
    let acl = format!(
        "acl {{ enabled = true default_policy = \"deny\" tokens {{ master = \"{MANAGEMENT}\" }} }} {settings}"
    );
    Agent::dev().args(["-hcl", &acl]).start()
}

/// An agent that is no server knows services from before its restart, but not what its token may see.
#[test]
fn dns_hides_nothing_while_it_does_not_know_its_token() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = format!("-data-dir={}", dir.path().display());
    let acl = ["-hcl", "acl { enabled = true default_policy = \"allow\" }"];
    for settings in [&[][..], &acl] {
        let server = Agent::dev().args(settings).start();
        let client = server
            .used_by("c1")
            .args(["-dev=false", "-bind=127.0.0.1", &data_dir])
            .args(settings)
            .start();
        assert!(has_address(client.dns).unwrap(), "{settings:?}");
        client.signal(Signal::SIGTERM);
        client.wait();
    }
}

/// The token that may do everything.
const MANAGEMENT: &str = "11111111-1111-1111-1111-111111111111";

/// The table's tokens that may only read, and write everything but tokens.
const READER: &str = "22222222-2222-2222-2222-222222222222";
const WRITER: &str = "33333333-3333-3333-3333-333333333333";

/// How long an answer may take. No test depends on it but a hanging one.
const HANG: Duration = Duration::from_secs(60);
