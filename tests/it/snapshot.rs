//! Tests saving and restoring snapshots in a real agent: the restored state, the effect on blocking
//! queries, and crashes during a restore.

use std::collections::BTreeMap;
use std::thread;

use data_encoding::HEXLOWER;
use flate2::Compression;
use flate2::write::GzEncoder;
use lictor_base::fixture::scaled;
use nix::sys::signal::Signal;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use crate::harness::{HttpConnection, TestAgent, http_exchange, wait_until};

/// Endpoints whose responses, including their catalog indexes, must be the same after a restore.
const READ_PATHS: [&str; 8] = [
    "/v1/kv/?recurse",
    "/v1/catalog/service/web",
    "/v1/catalog/node/away",
    "/v1/health/service/web",
    "/v1/health/node/away",
    "/v1/operator/autopilot/configuration",
    "/v1/query",
    "/v1/query/near-web/explain",
];

/// Endpoints whose blocking queries must be woken by a restore.
const WATCH_PATHS: [&str; 8] = [
    "/v1/kv/k0007",
    "/v1/kv/never",
    "/v1/kv/k00?recurse",
    "/v1/catalog/nodes",
    "/v1/catalog/services",
    "/v1/health/service/web",
    "/v1/health/state/any",
    "/v1/query",
];

fn read_all(agent: &TestAgent) -> Vec<Value> {
    READ_PATHS
        .iter()
        .map(|path| serde_json::from_str(&agent.http_ok("GET", path, "")).unwrap())
        .collect()
}

/// Returns the current `X-Consul-Index` of each of `WATCH_PATHS`.
fn watch_indexes(agent: &TestAgent) -> BTreeMap<&'static str, u64> {
    let mut connection = HttpConnection::open(agent.http).unwrap();
    WATCH_PATHS
        .iter()
        .map(|path| (*path, connection.exchange("GET", path, "").unwrap().index.unwrap()))
        .collect()
}

fn put_keys(agent: &TestAgent, value: &str) {
    let mut connection = HttpConnection::open(agent.http).unwrap();
    // Both variants write `k0007` and keys with the prefixes `k00` and `k09`.
    for number in (0..1_000).step_by(scaled(7, 1)) {
        let path = format!("/v1/kv/k{number:04}");
        let response = connection.exchange("PUT", &path, &format!("{value}{number}")).unwrap();
        assert_eq!(response.status, 200);
    }
}

fn save_snapshot(agent: &TestAgent) -> Vec<u8> {
    let (status, head, body) = http_exchange(agent.http, "GET", "/v1/snapshot", b"");
    assert_eq!(status, 200, "{head}");
    body
}

fn restore_snapshot(agent: &TestAgent, snapshot: &[u8]) {
    let (status, body) = agent.http("PUT", "/v1/snapshot", snapshot);
    let body = String::from_utf8_lossy(&body);
    assert!(status == 200 && !body.contains("Left out"), "{status}: {body}");
}

#[test]
fn restore_recovers_state_with_higher_indexes() {
    let dir = tempfile::tempdir().unwrap();
    let agent = TestAgent::server(dir.path()).start();
    put_keys(&agent, "old");
    for id in ["web-1", "web-2"] {
        let body = format!(
            r#"{{"Node":"away","Address":"10.0.0.9","Service":{{"ID":"{id}","Service":"web","Port":80}},
                "Check":{{"CheckID":"{id}-alive","Status":"warning","ServiceID":"{id}"}}}}"#
        );
        agent.http_ok("PUT", "/v1/catalog/register", &body);
    }
    let template = r#"{"Name":"near-","Template":{"Type":"name_prefix_match"},
        "Service":{"Service":"${name.suffix}","Near":"_agent"}}"#;
    agent.http_ok("POST", "/v1/query", template);
    let saved = read_all(&agent);
    let snapshot = save_snapshot(&agent);

    put_keys(&agent, "new");
    agent.http_ok("DELETE", "/v1/kv/k09?recurse", "");
    agent.http_ok("PUT", "/v1/kv/other", "new");
    agent.http_ok("PUT", "/v1/catalog/deregister", r#"{"Node":"away"}"#);
    agent.http_ok("PUT", "/v1/operator/autopilot/configuration", r#"{"MinQuorum":7}"#);
    agent.http_ok("PUT", "/v1/agent/service/register", r#"{"Name":"late","Port":1}"#);
    agent.http_ok("POST", "/v1/query", r#"{"Name":"near-web","Service":{"Service":"late"}}"#);
    let before = watch_indexes(&agent);

    let watchers: Vec<_> = before
        .iter()
        .map(|(path, index)| {
            let mut connection = HttpConnection::open(agent.http).unwrap();
            let separator = if path.contains('?') { '&' } else { '?' };
            connection
                .send("GET", &format!("{path}{separator}index={index}&wait=10m"), "")
                .unwrap();
            (path, index, connection)
        })
        .collect();
    restore_snapshot(&agent, &snapshot);
    for (path, index, mut connection) in watchers {
        let reported = connection.read_response().unwrap().index.unwrap();
        assert!(*index < reported, "{path}: {index}, then {reported}");
    }
    assert_eq!(read_all(&agent), saved);
    let after = watch_indexes(&agent);
    for (path, index) in &before {
        assert!(index < &after[path], "{path}: {index}, then {}", after[path]);
    }
    // The agent re-registers its local service, which the snapshot does not contain.
    let index = wait_for_service(&agent, "late");
    assert!(before.values().all(|before| *before < index));

    let last = watch_indexes(&agent);
    agent.kill();
    let agent = TestAgent::server(dir.path()).start();
    assert_eq!(read_all(&agent), saved);
    for (path, index) in watch_indexes(&agent) {
        assert!(last[path] <= index, "{path}: {}, then {index}", last[path]);
    }
    agent.http_ok("PUT", "/v1/kv/other", "newer");
    let written: Value = serde_json::from_str(&agent.http_ok("GET", "/v1/kv/other", "")).unwrap();
    assert!(last.values().all(|last| *last < written[0]["ModifyIndex"].as_u64().unwrap()));
}

/// Waits until the catalog contains the service `name`, and returns the response's index.
fn wait_for_service(agent: &TestAgent, name: &str) -> u64 {
    let mut connection = HttpConnection::open(agent.http).unwrap();
    let mut index = 0;
    wait_until(&format!("the catalog has {name}"), || {
        let path = format!("/v1/catalog/service/{name}?index={index}&wait=10s");
        let response = connection.exchange("GET", &path, "").unwrap();
        index = response.index.unwrap();
        response.body.starts_with(b"[{")
    });
    index
}

/// After a restore on a new cluster with a shorter log, indexes continue from those in the
/// snapshot.
#[test]
fn snapshot_restores_on_another_server() {
    let old = tempfile::tempdir().unwrap();
    let new = tempfile::tempdir().unwrap();
    let agent = TestAgent::server(old.path()).start();
    put_keys(&agent, "x");
    let saved: Value = serde_json::from_str(&agent.http_ok("GET", "/v1/kv/?recurse", "")).unwrap();
    let last = watch_indexes(&agent)["/v1/kv/k00?recurse"];
    let snapshot = save_snapshot(&agent);
    drop(agent);
    let agent = TestAgent::server(new.path()).start();
    restore_snapshot(&agent, &snapshot);
    let found: Value = serde_json::from_str(&agent.http_ok("GET", "/v1/kv/?recurse", "")).unwrap();
    assert_eq!(found, saved);
    assert!(watch_indexes(&agent).values().all(|index| last < *index));
    agent.signal(Signal::SIGTERM);
    agent.wait();
    let agent = TestAgent::server(new.path()).start();
    assert!(watch_indexes(&agent).values().all(|index| last < *index));
}

#[test]
fn session_can_be_created_as_soon_as_a_restore_has_returned() {
    let snapshot = save_snapshot(&TestAgent::dev().args(["-node", "old"]).start());
    let dir = tempfile::tempdir().unwrap();
    let server = TestAgent::server(dir.path()).start();
    let client = server.client_agent("c1").start();
    for agent in [&server, &client].repeat(3) {
        wait_until("both nodes are alive", || {
            server.http_ok("GET", "/v1/health/state/passing", "").contains(r#""Node":"c1""#)
                && server.http("PUT", "/v1/session/create", b"").0 == 200
        });
        restore_snapshot(agent, &snapshot);
        agent.http_ok("PUT", "/v1/session/create", "");
    }
}

/// Stores incompressible values, so that a restore consists of many chunks.
fn put_large_values(agent: &TestAgent, name: &str, seed: u64, value_bytes: usize) {
    let mut rng = fastrand::Rng::with_seed(seed);
    for number in 0..12 {
        let value: Vec<u8> = std::iter::repeat_with(|| rng.u8(..)).take(value_bytes).collect();
        let (status, _) = agent.http("PUT", &format!("/v1/kv/{name}/{number}"), &value);
        assert_eq!(status, 200);
    }
}

fn list_keys(agent: &TestAgent) -> Vec<String> {
    serde_json::from_str(&agent.http_ok("GET", "/v1/kv/?keys", "")).unwrap()
}

#[test]
#[ignore = "slow"]
fn kill_during_restore_leaves_old_or_new_state() {
    let dir = tempfile::tempdir().unwrap();
    let names = |name: &str| -> Vec<String> {
        let mut names: Vec<_> = (0..12).map(|number| format!("{name}/{number}")).collect();
        names.sort();
        names
    };
    // The short variant still fills three chunks of `RESTORE_CHUNK_BYTES`.
    let value_bytes = scaled(100_000, 500_000);
    let agent = TestAgent::server(dir.path()).start();
    put_large_values(&agent, "saved", 1, value_bytes);
    let snapshot = save_snapshot(&agent);
    agent.http_ok("DELETE", "/v1/kv/?recurse", "");
    put_large_values(&agent, "current", 2, value_bytes);
    drop(agent);
    let mut reported = 0;
    for reads in scaled(vec![0, 20, 80], vec![0, 20, 60, 120, 200, 400]) {
        let agent = TestAgent::server(dir.path()).start();
        let address = agent.http;
        let snapshot = snapshot.clone();
        let restoring = thread::spawn(move || {
            let mut connection = HttpConnection::open(address)?;
            connection.send_bytes("PUT", "/v1/snapshot", &snapshot)?;
            connection.read_response()
        });
        agent.wait_for_line("restoring a snapshot");
        // Use reads as a delay, so that the kill lands at various points during or after the
        // restore.
        let mut connection = HttpConnection::open(address).unwrap();
        for _ in 0..reads {
            let index = connection.exchange("GET", "/v1/kv/?keys", "").unwrap().index.unwrap();
            assert!(reported <= index, "the index went from {reported} back to {index}");
            reported = index;
        }
        agent.kill();
        let is_acknowledged =
            restoring.join().unwrap().is_ok_and(|response| response.status == 200);
        let agent = TestAgent::server(dir.path()).start();
        let found = list_keys(&agent);
        let is_new = found == names("saved");
        assert!(
            is_new || (found == names("current") && !is_acknowledged),
            "neither the old nor the new state: {found:?}"
        );
        let mut connection = HttpConnection::open(agent.http).unwrap();
        let index = connection.exchange("GET", "/v1/kv/?keys", "").unwrap().index.unwrap();
        assert!(reported <= index, "the index went from {reported} back to {index}");
        if is_new {
            agent.http_ok("DELETE", "/v1/kv/?recurse", "");
            put_large_values(&agent, "current", 2, value_bytes);
        }
        // Leftovers of an interrupted restore must not prevent the next one.
        drop(agent);
    }
    let agent = TestAgent::server(dir.path()).start();
    restore_snapshot(&agent, &snapshot);
    assert_eq!(list_keys(&agent), names("saved"));
}

#[test]
fn rejected_restore_changes_nothing() {
    let agent = TestAgent::dev().start();
    agent.http_ok("PUT", "/v1/kv/a", "old");
    let snapshot = save_snapshot(&agent);
    agent.http_ok("PUT", "/v1/kv/a", "new");
    let before = agent.http_ok("GET", "/v1/kv/?recurse", "");
    let mut rng = fastrand::Rng::with_seed(3);
    for _ in 0..60 {
        let mut damaged = snapshot.clone();
        let at = rng.usize(..damaged.len());
        if rng.bool() {
            damaged.truncate(at);
        } else {
            damaged[at] ^= 1 << rng.u8(..8);
        }
        let (status, text) = agent.http("PUT", "/v1/snapshot", &damaged);
        assert_eq!(status, 500, "{at}: {}", String::from_utf8_lossy(&text));
    }
    // Send a body that is shorter than its `Content-Length`.
    let mut connection = HttpConnection::open(agent.http).unwrap();
    connection.send_truncated("PUT", "/v1/snapshot", &snapshot).unwrap();
    assert_eq!(agent.http_ok("GET", "/v1/kv/?recurse", ""), before);
    restore_snapshot(&agent, &snapshot);
    assert_eq!(agent.http_ok("GET", "/v1/kv/a?raw", ""), "old");
}

/// Concurrent snapshot downloads by slow clients must not block reads or writes.
#[test]
fn stalled_snapshot_downloads_block_nothing() {
    let agent = TestAgent::dev().start();
    put_large_values(&agent, "a", 1, 500_000);
    let mut idle: Vec<HttpConnection> = Vec::new();
    for _ in 0..scaled(3, 8) {
        let mut connection = HttpConnection::open(agent.http).unwrap();
        connection.send("GET", "/v1/snapshot", "").unwrap();
        idle.push(connection);
    }
    agent.http_ok("PUT", "/v1/kv/b", "x");
    assert_eq!(agent.http_ok("GET", "/v1/kv/b?raw", ""), "x");
    drop(idle);
    assert!(1_000 < save_snapshot(&agent).len());
}

/// The archive and its checksums are valid, but the state is in neither Consul's nor lictor's
/// format.
#[test]
fn foreign_snapshot_format_is_reported() {
    let meta = r#"{"Version":1,"ID":"2-12-1","Index":12,"Term":2,"Size":9}"#;
    let state = "not-lictor";
    let hash = |text: &str| HEXLOWER.encode(&Sha256::digest(text));
    let sums = format!("{}  meta.json\n{}  state.bin\n", hash(meta), hash(state));
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
    for (name, content) in
        [("meta.json", meta), ("state.bin", state), ("SHA256SUMS", sums.as_str())]
    {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        archive.append_data(&mut header, name, content.as_bytes()).unwrap();
    }
    let bytes = archive.into_inner().unwrap().finish().unwrap();
    let agent = TestAgent::dev().start();
    let (status, text) = agent.http("PUT", "/v1/snapshot", &bytes);
    let text = String::from_utf8_lossy(&text).into_owned();
    assert!(status == 500 && text.contains("neither Consul nor lictor wrote it"), "{text}");
}
