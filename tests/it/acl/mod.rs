//! Tests ACL tokens through the HTTP API.

mod agent_tokens;

mod datacenters;

mod definitions;

mod deleted_tokens;

mod endpoints;

mod lost_settings;

mod mismatch;

mod ownership;

mod revocation;

mod secrets;

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::time::Duration;

use nix::sys::signal::Signal;

use crate::harness::TestAgent;
use crate::tls::can_resolve_consul_service;
use crate::transcript::repository_root;

/// A request from `tests/fixtures/acl/endpoints.txt`, the table of all endpoints.
#[derive(Clone, Debug)]
struct EndpointRequest {
    method: String,
    path: String,
    body: String,
}

impl EndpointRequest {
    /// Parses a request of the form `GET /path < body`.
    fn parse(text: &str) -> Self {
        let (line, body) = text.split_once(" < ").unwrap_or((text, ""));
        let (method, path) = line.trim().split_once(' ').expect("a method and a path");
        Self { method: method.to_owned(), path: path.to_owned(), body: body.to_owned() }
    }

    /// Sends the request with the extra header lines in `head`. Returns the response's status and
    /// body.
    fn send(&self, address: SocketAddr, head: &str) -> (u16, String) {
        let Self { method, path, body } = self;
        let length = body.len();
        let text = format!(
            "{method} {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: {length}\r\n{head}\r\n{body}"
        );
        let mut stream = TcpStream::connect(address).expect("the API accepts connections");
        stream.set_read_timeout(Some(READ_TIMEOUT)).expect("the timeout is set");
        stream.write_all(text.as_bytes()).expect("the request is sent");
        let mut response = Vec::new();
        let _ = stream.read_to_end(&mut response);
        let response = String::from_utf8_lossy(&response);
        let (head, body) = response.split_once("\r\n\r\n").expect("an answer");
        let status = head.split(' ').nth(1).and_then(|code| code.parse().ok()).expect("a status");
        (status, body.to_owned())
    }
}

/// A row of the endpoint table: the expected status for each token, and the request.
struct EndpointRow<'a> {
    cells: Vec<&'a str>,
    request: &'a str,
}

impl<'a> EndpointRow<'a> {
    /// Parses a line of the table. Returns `None` if it is not a row, such as a comment or a setup
    /// line.
    fn parse(line: &'a str) -> Option<Self> {
        let at = line.find("/v1/")?;
        let start = line[..at].trim_end().rfind(' ').map_or(0, |space| space + 1);
        let cells: Vec<&str> = line[..start].split_whitespace().collect();
        let is_row = !line.starts_with('#') && !line.starts_with("first ");
        is_row.then_some(Self { cells, request: &line[start..] })
    }
}

/// The text of `tests/fixtures/acl/endpoints.txt`, and the IDs of the objects created by its setup lines.
struct EndpointTable {
    text: String,
    ids: BTreeMap<String, String>,
}

impl EndpointTable {
    fn path() -> PathBuf {
        repository_root().join("tests/fixtures/acl/endpoints.txt")
    }

    /// Loads the table and sends its setup requests, which are the lines that start with `first`.
    fn load_and_set_up(address: SocketAddr) -> Self {
        let text = fs_err::read_to_string(Self::path()).unwrap();
        let mut table = Self { text: text.clone(), ids: BTreeMap::new() };
        for line in text.lines().filter_map(|line| line.strip_prefix("first ")) {
            let named = line.split_once(' ').filter(|(name, _)| name.starts_with('$'));
            let (name, request) = named.unwrap_or(("", line));
            let token_header = format!("X-Consul-Token: {MANAGEMENT_TOKEN}\r\n");
            let (status, response) = table.build_request(request).send(address, &token_header);
            assert_eq!(status, 200, "{line}: {response}");
            if !name.is_empty() {
                table.ids.insert(name.to_owned(), parse_created_id(&response));
            }
        }
        table
    }

    /// Parses a request, replacing each `$name` with the ID of the object created under that name.
    fn build_request(&self, text: &str) -> EndpointRequest {
        let fill = |text: String, (name, id): (&String, &String)| text.replace(name, id);
        EndpointRequest::parse(&self.ids.iter().fold(text.to_owned(), fill))
    }
}

/// Extracts the `AccessorID` or `ID` from the response to a create request.
fn parse_created_id(response: &str) -> String {
    let response = response.find('{').map_or(response, |at| &response[at..]);
    let end = response.rfind('}').map_or(response.len(), |at| at + 1);
    let value: serde_json::Value =
        serde_json::from_str(&response[..end]).expect("the response is JSON");
    let id = value.get("AccessorID").or(value.get("ID")).and_then(|id| id.as_str());
    id.expect("the response has an ID").to_owned()
}

/// Starts an agent with ACLs enabled and a default policy of deny. `settings` is additional HCL.
fn agent_with_acls(settings: &str) -> TestAgent {
    let acl = format!(
        "acl {{ enabled = true default_policy = \"deny\" tokens {{ master = \"{MANAGEMENT_TOKEN}\" }} }} {settings}"
    );
    TestAgent::dev().args(["-hcl", &acl]).start()
}

/// After a restart, a client agent has its cached services but has not yet resolved its token's
/// permissions.
#[test]
fn dns_hides_nothing_before_token_is_resolved() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = format!("-data-dir={}", dir.path().display());
    let acl = ["-hcl", "acl { enabled = true default_policy = \"allow\" }"];
    for settings in [&[][..], &acl] {
        let server = TestAgent::dev().args(settings).start();
        let client = server
            .client_agent("c1")
            .args(["-dev=false", "-bind=127.0.0.1", &data_dir])
            .args(settings)
            .start();
        assert!(can_resolve_consul_service(client.dns).unwrap(), "{settings:?}");
        client.signal(Signal::SIGTERM);
        client.wait();
    }
}

const MANAGEMENT_TOKEN: &str = "11111111-1111-1111-1111-111111111111";

/// Tokens created by the endpoint table. The first is read-only; the second may write everything
/// except tokens.
const READ_TOKEN: &str = "22222222-2222-2222-2222-222222222222";
const WRITE_TOKEN: &str = "33333333-3333-3333-3333-333333333333";

/// Only a hanging test reaches this timeout.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn deleting_an_ended_session_without_permission_writes_nothing() {
    let config = r#"acl { enabled = true default_policy = "deny" tokens { master = "root" } }"#;
    let agent = TestAgent::dev().args(["-hcl", config]).start();
    let create = || {
        let reply: serde_json::Value = agent
            .http_ok("PUT", "/v1/session/create?token=root", r#"{"Checks": []}"#)
            .parse()
            .unwrap();
        let id = reply["ID"].as_str().unwrap().to_owned();
        let info: serde_json::Value =
            agent.http_ok("GET", &format!("/v1/session/info/{id}?token=root"), "").parse().unwrap();
        (id, info[0]["CreateIndex"].as_u64().unwrap())
    };
    let delete = |id: &str| {
        let body = serde_json::json!([{"Session": {"Verb": "delete", "Session": {"ID": id}}}]);
        agent.http("PUT", "/v1/txn", body.to_string().as_bytes()).0
    };
    let (live, before) = create();
    assert_eq!(delete(&live), 409);
    for _ in 0..50 {
        assert_eq!(delete("aaaaaaaa-bbbb-cccc-dddd-eeeeeeeeeeee"), 200);
    }
    assert!(create().1 < before + 50);
}
