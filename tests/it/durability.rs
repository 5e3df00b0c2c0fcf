//! Tests that a real server preserves acknowledged writes across kills, disk errors and file
//! corruption.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::{self, Sender};
use std::thread;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use fs_err as fs;
use lictor_base::fixture::scaled;
use nix::sys::signal::Signal;
use serde_json::Value;

use crate::harness::{HttpConnection, TestAgent};
use crate::sample_data::{assert_sample_data_readable, sample_answer_count, store_sample_data};

/// The expected value of a key, and its `ModifyIndex` if that has been read.
#[derive(Clone, Debug, Default, PartialEq)]
struct KeyState {
    value: Option<String>,
    index: Option<u64>,
}

/// A client that writes random keys under its own prefix and records which writes were
/// acknowledged.
struct KvWriter {
    prefix: String,
    rng: fastrand::Rng,
    /// The expected state of every key that was written or deleted.
    keys: BTreeMap<String, KeyState>,
    /// The unacknowledged write, which may or may not have been applied.
    in_doubt: Option<(String, KeyState)>,
    /// The highest `X-Consul-Index` seen for each key.
    highest_indexes: BTreeMap<String, u64>,
    count: u32,
}

impl KvWriter {
    fn new(seed: u64) -> Self {
        let rng = fastrand::Rng::with_seed(seed);
        let keys = BTreeMap::new();
        let reported = BTreeMap::new();
        Self {
            prefix: format!("w{seed}"),
            rng,
            keys,
            in_doubt: None,
            highest_indexes: reported,
            count: 0,
        }
    }

    /// Writes until the server disconnects or starts shutting down. Signals `acknowledged` after
    /// each write.
    fn run(&mut self, address: SocketAddr, acknowledged: &Sender<()>) {
        let Ok(mut connection) = HttpConnection::open(address) else { return };
        while let Ok(true) = self.write_and_verify(&mut connection) {
            let _ = acknowledged.send(());
        }
    }

    /// Performs one random write and reads it back. Returns `false` if the server is shutting down.
    fn write_and_verify(&mut self, connection: &mut HttpConnection) -> io::Result<bool> {
        let key = format!("{}/k{}", self.prefix, self.rng.u8(0..12));
        let before = self.keys.get(&key).cloned().unwrap_or_default();
        self.count += 1;
        let value = Some(format!("{}-{}", self.prefix, self.count));
        let mut after = KeyState { value, index: None };
        let (method, query, expected) = match self.rng.u8(0..5) {
            0 => {
                after = KeyState::default();
                ("DELETE", String::new(), "true")
            }
            1 => {
                after = before.clone();
                ("PUT", "?cas=1".to_owned(), "false")
            }
            2 if before.value.is_none() => ("PUT", "?cas=0".to_owned(), "true"),
            2 if before.index.is_some() => {
                ("PUT", format!("?cas={}", before.index.unwrap()), "true")
            }
            _ => ("PUT", String::new(), "true"),
        };
        self.in_doubt = Some((key.clone(), after.clone()));
        let body = after.value.clone().unwrap_or_default();
        let response = connection.exchange(method, &format!("/v1/kv/{key}{query}"), &body)?;
        if response.status != 200 {
            let text = String::from_utf8_lossy(&response.body).into_owned();
            assert!(text.contains("shutting down"), "{method} {key}{query}: {text}");
            return Ok(false);
        }
        let text = String::from_utf8_lossy(&response.body).trim().to_owned();
        assert_eq!(text, expected, "{method} {key}{query}, previous state {before:?}");
        self.in_doubt = None;
        self.keys.insert(key.clone(), after);
        self.verify_key(connection, &key)?;
        Ok(true)
    }

    /// Reads `key` and asserts that it matches either the last acknowledged write or the
    /// unacknowledged one.
    fn verify_key(&mut self, connection: &mut HttpConnection, key: &str) -> io::Result<()> {
        let response = connection.exchange("GET", &format!("/v1/kv/{key}"), "")?;
        if response.status == 500 {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        let found = if response.status == 404 {
            KeyState::default()
        } else {
            let entry: Value = serde_json::from_slice(&response.body).unwrap();
            let value = STANDARD.decode(entry[0]["Value"].as_str().unwrap()).unwrap();
            let value = Some(String::from_utf8(value).unwrap());
            KeyState { value, index: entry[0]["ModifyIndex"].as_u64() }
        };
        let expected = self.keys.get(key).cloned().unwrap_or_default();
        let is_expected =
            found.value == expected.value && expected.index.is_none_or(|_| found == expected);
        let is_in_doubt = self
            .in_doubt
            .as_ref()
            .is_some_and(|(in_doubt, after)| in_doubt == key && after.value == found.value);
        assert!(
            is_expected || is_in_doubt,
            "{key} is {found:?}, but {expected:?} was acknowledged"
        );
        let index = response.index.unwrap();
        let reported = self.highest_indexes.insert(key.to_owned(), index).unwrap_or(0);
        assert!(reported <= index, "the index of {key} went from {reported} back to {index}");
        assert!(found.index <= Some(index), "{key}: {found:?} is newer than index {index}");
        self.keys.insert(key.to_owned(), found);
        Ok(())
    }

    /// Verifies all keys after a restart.
    fn verify(&mut self, address: SocketAddr) {
        let mut connection = HttpConnection::open(address).unwrap();
        let in_doubt = self.in_doubt.iter().map(|(key, _)| key.clone());
        let keys: Vec<_> = self.keys.keys().cloned().chain(in_doubt).collect();
        for key in keys {
            self.verify_key(&mut connection, &key).unwrap();
        }
        self.in_doubt = None;
    }
}

/// A client that registers services with a TTL check each, and updates those checks.
#[derive(Default)]
struct ServiceRegistrar {
    /// The valid statuses of each check: the last acknowledged one, and any unacknowledged update.
    possible_statuses: BTreeMap<String, Vec<&'static str>>,
    /// All services whose registration was sent, whether or not it was acknowledged.
    requested: BTreeSet<String>,
    count: u32,
}

impl ServiceRegistrar {
    fn run(&mut self, address: SocketAddr) -> io::Result<()> {
        let mut connection = HttpConnection::open(address)?;
        let mut http_ok = |method: &str, path: &str, body: &str| -> io::Result<()> {
            let response = connection.exchange(method, path, body)?;
            assert_eq!(response.status, 200, "{path}: {}", String::from_utf8_lossy(&response.body));
            Ok(())
        };
        loop {
            self.count += 1;
            let name = format!("r{}", self.count);
            let body = format!(r#"{{"Name":"{name}","Port":1,"Check":{{"TTL":"1h"}}}}"#);
            self.requested.insert(name.clone());
            http_ok("PUT", "/v1/agent/service/register", &body)?;
            self.possible_statuses.insert(name.clone(), vec!["critical"]);
            for (action, status) in [("warn", "warning"), ("pass", "passing")] {
                self.possible_statuses.get_mut(&name).unwrap().push(status);
                http_ok("PUT", &format!("/v1/agent/check/{action}/service:{name}"), "")?;
                self.possible_statuses.insert(name.clone(), vec![status]);
            }
        }
    }

    fn verify(&mut self, agent: &TestAgent) {
        let services: Value =
            serde_json::from_str(&agent.http_ok("GET", "/v1/agent/services", "")).unwrap();
        let checks: Value =
            serde_json::from_str(&agent.http_ok("GET", "/v1/agent/checks", "")).unwrap();
        for (name, states) in &mut self.possible_statuses {
            assert_eq!(services[name]["Port"], 1, "service {name} is lost");
            let status = checks[format!("service:{name}")]["Status"].as_str().unwrap_or("gone");
            assert!(states.contains(&status), "check of {name} is {status}, not {states:?}");
            states.retain(|state| *state == status);
            let reported = agent.http_ok("GET", &format!("/v1/catalog/service/{name}"), "");
            assert!(reported.contains("\"n1\""), "the catalog has no {name}: {reported}");
        }
        for name in services.as_object().unwrap().keys() {
            assert!(self.requested.contains(name), "{name} was never registered");
        }
    }
}

#[test]
#[ignore = "slow"]
fn acknowledged_writes_survive_repeated_kills() {
    let dir = tempfile::tempdir().unwrap();
    let mut writers: Vec<KvWriter> = (1..=4).map(KvWriter::new).collect();
    let mut registrar = ServiceRegistrar::default();
    let mut rng = fastrand::Rng::with_seed(7);
    for _round in 0..4 {
        let agent = TestAgent::server(dir.path()).start();
        let address = agent.http;
        for writer in &mut writers {
            writer.verify(address);
        }
        registrar.verify(&agent);
        let (acknowledged, reported) = mpsc::channel();
        let count = rng.usize(50..500);
        thread::scope(|scope| {
            for writer in &mut writers {
                let acknowledged = acknowledged.clone();
                scope.spawn(move || writer.run(address, &acknowledged));
            }
            scope.spawn(|| registrar.run(address).unwrap_err());
            drop(acknowledged);
            assert_eq!(reported.iter().take(count).count(), count, "the writers gave up");
            agent.kill();
        });
    }
    let agent = TestAgent::server(dir.path()).start();
    for writer in &mut writers {
        writer.verify(agent.http);
    }
    registrar.verify(&agent);
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the elapsed time only appears in a failure message")]
fn ten_thousand_acknowledged_writes_survive_a_kill() {
    let dir = tempfile::tempdir().unwrap();
    let agent = TestAgent::server(dir.path()).start();
    let address = agent.http;
    let writes_per_writer = scaled(300, 1_250);
    thread::scope(|scope| {
        for writer in 0..8 {
            scope.spawn(move || {
                let mut connection = HttpConnection::open(address).unwrap();
                for n in 0..writes_per_writer {
                    let path = format!("/v1/kv/w{writer}/{n:04}");
                    let response = connection.exchange("PUT", &path, "x").unwrap();
                    assert_eq!((response.status, &*response.body), (200, &b"true"[..]));
                }
            });
        }
    });
    agent.kill();
    let started = Instant::now();
    let agent = TestAgent::server(dir.path()).start();
    let elapsed = started.elapsed();
    for writer in 0..8 {
        let keys = agent.http_ok("GET", &format!("/v1/kv/w{writer}/?keys"), "");
        let keys: Vec<String> = serde_json::from_str(&keys).unwrap();
        assert_eq!(keys.len(), writes_per_writer, "writer {writer}; the restart took {elapsed:?}");
    }
}

#[test]
fn startup_write_error_names_the_path() {
    let dir = tempfile::tempdir().unwrap();
    let limit = ["sh", "-c", "ulimit -f 8; exec \"$@\"", "sh"];
    let (status, output) = TestAgent::server(dir.path()).with_wrapper(limit).expect_start_failure();
    assert_eq!(status.code(), Some(1), "{output}");
    let is_named = output.contains(&dir.path().display().to_string());
    assert!(is_named && output.contains("File too large"), "{output}");
}

/// The expected result of starting a server on a corrupted data directory.
#[derive(Clone, Copy, Debug)]
enum ExpectedStartup {
    Intact,
    /// The server refuses to start, with an error that contains this string.
    Refused(&'static str),
    /// The server may either start with its data intact or refuse to start.
    Either,
}

/// Corrupts the data directory at the given path.
type CorruptFn = fn(&Path);

fn remove_path(path: PathBuf) {
    if path.is_dir() { fs::remove_dir_all(path).unwrap() } else { fs::remove_file(path).unwrap() }
}

/// Applies `edit` to the newest journal file of `database`, excluding the file's trailing zero
/// padding.
fn edit_journal(database: &Path, edit: impl FnOnce(&mut Vec<u8>)) {
    let names = fs::read_dir(database).unwrap().map(|entry| entry.unwrap().path());
    let path = names.filter(|path| path.extension().is_some_and(|e| e == "jnl")).max().unwrap();
    let mut bytes = fs::read(&path).unwrap();
    let length = bytes.len() as u64;
    bytes.truncate(bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1);
    edit(&mut bytes);
    fs::write(&path, &bytes).unwrap();
    fs::OpenOptions::new().write(true).open(&path).unwrap().set_len(length).unwrap();
}

fn corrupt_byte(bytes: &mut [u8], quarter: usize) {
    let at = bytes.len() * quarter / 4;
    bytes[at] ^= 0x55;
}

/// The name of each case, the function that corrupts the data directory, and the expected result.
const CORRUPTION_CASES: &[(&str, CorruptFn, ExpectedStartup)] = {
    use ExpectedStartup::{Either, Intact, Refused};
    &[
        ("nothing", |_| {}, Intact),
        ("log, early", |d| edit_journal(&d.join("raft"), |b| corrupt_byte(b, 1)), Either),
        ("log, late", |d| edit_journal(&d.join("raft"), |b| corrupt_byte(b, 3)), Either),
        (
            "log, cut",
            |d| edit_journal(&d.join("raft"), |b| b.truncate(b.len() / 2)),
            Refused("raft` is damaged"),
        ),
        ("log, empty", |d| edit_journal(&d.join("raft"), Vec::clear), Refused("raft` is damaged")),
        ("log, none", |d| remove_path(d.join("raft")), Refused("lost acknowledged data")),
        ("state, early", |d| edit_journal(&d.join("state"), |b| corrupt_byte(b, 1)), Intact),
        ("state, late", |d| edit_journal(&d.join("state"), |b| corrupt_byte(b, 3)), Intact),
        ("state, cut", |d| edit_journal(&d.join("state"), |b| b.truncate(b.len() / 2)), Intact),
        ("state, none", |d| remove_path(d.join("state")), Intact),
        ("state, a file is missing", |d| remove_path(d.join("state/keyspaces/0/current")), Intact),
        ("LOCK", |d| remove_path(d.join("LOCK")), Intact),
        ("node-id", |d| remove_path(d.join("node-id")), Intact),
        ("node-id, empty", |d| fs::write(d.join("node-id"), "").unwrap(), Intact),
        ("format", |d| remove_path(d.join("format")), Refused("format` does not say")),
        ("watermark", |d| remove_path(d.join("watermark")), Refused("watermark` is missing")),
        (
            "watermark, zeros",
            |d| fs::write(d.join("watermark"), [0; 8192]).unwrap(),
            Refused("watermark` is damaged"),
        ),
    ]
};

#[test]
fn corrupt_data_dir_is_recovered_or_refused() {
    let intact = tempfile::tempdir().unwrap();
    let agent = TestAgent::server(intact.path()).start();
    store_sample_data(&agent);
    for n in 0..50 {
        agent.http_ok("PUT", &format!("/v1/kv/many/{n}"), "x");
    }
    agent.signal(Signal::SIGTERM);
    assert_eq!(agent.wait().0.code(), Some(0));
    for (case, corrupt, expected) in CORRUPTION_CASES {
        let copy = tempfile::tempdir().unwrap();
        let dir = copy.path().join("data");
        let copied = Command::new("cp").arg("-a").arg(intact.path()).arg(&dir).status();
        assert!(copied.unwrap().success());
        corrupt(&dir);
        match (TestAgent::server(&dir).try_start(), *expected) {
            (Ok(agent), ExpectedStartup::Intact | ExpectedStartup::Either) => {
                let keys = agent.http_ok("GET", "/v1/kv/many/?keys", "");
                let keys: Vec<String> = serde_json::from_str(&keys).unwrap();
                assert_eq!(keys.len(), 50, "{case}");
                assert_eq!(sample_answer_count(&agent), 1, "{case}");
                assert_sample_data_readable(&agent);
                // The agent's local registrations must still sync to the catalog.
                agent.http_ok("PUT", "/v1/agent/service/register", r#"{"Name":"new","Port":1}"#);
                let new = agent.http_ok("GET", "/v1/catalog/service/new", "");
                assert!(new.contains("\"n1\""), "{case}: {new}");
                agent.http_ok("PUT", "/v1/kv/kept", "again");
            }
            (Err((status, output)), ExpectedStartup::Refused(_) | ExpectedStartup::Either) => {
                assert_eq!(status.code(), Some(1), "{case}: {output}");
                assert!(output.contains(&dir.display().to_string()), "{case}: {output}");
                if let ExpectedStartup::Refused(text) = expected {
                    assert!(output.contains(text), "{case}: {output}");
                }
                let has_advice = ["move the data dir away", "choose an empty `-data-dir`"]
                    .iter()
                    .any(|advice| output.contains(advice));
                assert!(has_advice, "{case}: {output}");
            }
            (Ok(_), ExpectedStartup::Refused(_)) => panic!("{case}: the server started"),
            (Err((_, output)), ExpectedStartup::Intact) => panic!("{case}: {output}"),
        }
    }
}

#[test]
fn suspended_server_resumes() {
    let dir = tempfile::tempdir().unwrap();
    let agent = TestAgent::server(dir.path()).start();
    store_sample_data(&agent);
    let mut watch = HttpConnection::open(agent.http).unwrap();
    let index = watch.exchange("GET", "/v1/kv/kept", "").unwrap().index.unwrap();
    watch.send("GET", &format!("/v1/kv/kept?raw&wait=60s&index={index}"), "").unwrap();
    let mut other = HttpConnection::open(agent.http).unwrap();
    agent.suspend();
    other.send("PUT", "/v1/kv/other", "sent meanwhile").unwrap();
    // Keep the server suspended for longer than a lease and an election timeout.
    assert!(other.is_silent_for(Duration::from_millis(1_500)));
    agent.signal(Signal::SIGCONT);
    let response = other.read_response().unwrap();
    let text = String::from_utf8_lossy(&response.body).into_owned();
    assert_eq!((response.status, &*text), (200, "true"));
    assert_eq!(agent.http_ok("GET", "/v1/kv/other?raw&consistent", ""), "sent meanwhile");
    agent.http_ok("PUT", "/v1/kv/kept", "after");
    assert_eq!(watch.read_response().unwrap().body, b"after");
}

#[test]
fn unusable_data_dir_is_named_in_error() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("file");
    fs::write(&file, "x").unwrap();
    // Not even root can create files in /proc.
    for path in [file.clone(), file.join("below"), PathBuf::from("/proc/lictor")] {
        let (status, output) = TestAgent::server(&path).expect_start_failure();
        assert_eq!(status.code(), Some(1), "{output}");
        assert!(output.contains(&path.display().to_string()), "{output}");
    }
    assert_eq!(fs::read_to_string(file).unwrap(), "x");
}

#[test]
fn shutdown_under_writes_loses_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let mut writers: Vec<KvWriter> = (1..=6).map(KvWriter::new).collect();
    let agent = TestAgent::server(dir.path()).start();
    let address = agent.http;
    let (acknowledged, reported) = mpsc::channel();
    thread::scope(|scope| {
        for writer in &mut writers {
            let acknowledged = acknowledged.clone();
            scope.spawn(move || writer.run(address, &acknowledged));
        }
        drop(acknowledged);
        assert_eq!(reported.iter().take(300).count(), 300, "the writers gave up");
        agent.signal(Signal::SIGTERM);
        let (status, output) = agent.wait();
        assert_eq!(status.code(), Some(0), "{output}");
    });
    let agent = TestAgent::server(dir.path()).start();
    for writer in &mut writers {
        writer.verify(agent.http);
    }
}

#[test]
fn second_signal_aborts_graceful_shutdown() {
    let dir = tempfile::tempdir().unwrap();
    let agent = TestAgent::server(dir.path()).start();
    store_sample_data(&agent);
    // A pending request delays the graceful shutdown.
    let mut open = HttpConnection::open(agent.http).unwrap();
    let index = open.exchange("GET", "/v1/kv/kept", "").unwrap().index.unwrap();
    open.send("GET", &format!("/v1/kv/kept?wait=60s&index={index}"), "").unwrap();
    agent.http_ok("GET", "/v1/kv/kept", "");
    agent.signal(Signal::SIGTERM);
    agent.wait_for_line("stopping");
    agent.signal(Signal::SIGINT);
    let (status, output) = agent.wait();
    assert_eq!(status.code(), Some(1), "{output}");
    assert!(!output.contains("stopped"), "{output}");
    assert_sample_data_readable(&TestAgent::server(dir.path()).start());
}
