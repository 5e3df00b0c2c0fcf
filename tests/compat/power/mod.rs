//! Simulates a power loss, which discards all unsynced data. Acknowledged writes must survive, and
//! a torn write must not be treated as corruption.
//!
//! The server runs with `keep.c` preloaded, which copies everything that is synced. It is then
//! restarted from these copies alone.

use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;

use fs_err as fs;

use crate::harness::{HttpConnection, TestAgent, wait_until};

/// A simulated disk that retains only synced data after a power loss.
struct PowerLossDisk {
    dir: tempfile::TempDir,
}

impl PowerLossDisk {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/compat/power/keep.c");
        let library = dir.path().join("keep.so");
        let mut compiler = Command::new("cc");
        compiler.args(["-shared", "-fPIC", "-O1", "-o"]).args([&library, &source]);
        assert!(compiler.status().unwrap().success());
        for name in ["disk", "kept"] {
            fs::create_dir(dir.path().join(name)).unwrap();
        }
        Self { dir }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Starts a server with a preloaded library that copies everything it syncs.
    fn start_server(&self) -> TestAgent {
        let set = |name: &str, file: &str| format!("{name}={}", self.path(file).display());
        let set = [set("LD_PRELOAD", "keep.so"), set("DISK", "disk"), set("KEPT", "kept")];
        TestAgent::server(&self.path("disk"))
            .with_wrapper(std::iter::once("env".to_owned()).chain(set))
            .start()
    }

    /// Recreates the synced contents of a directory at `dir`. `names` is the file with the
    /// directory's synced listing.
    fn restore_synced(&self, names: &str, dir: &Path) {
        fs::create_dir(dir).unwrap();
        // A directory that was never synced is empty.
        let names = fs::read_to_string(self.path("kept").join(names)).unwrap_or_default();
        for line in names.lines() {
            let (kind, rest) = line.split_once(' ').unwrap();
            let (id, name) = rest.split_once(' ').unwrap();
            let copy = self.path("kept").join(id);
            let target = dir.join(name);
            match kind {
                "d" => self.restore_synced(id, &target),
                _ if copy.exists() => assert!(fs::copy(&copy, &target).is_ok()),
                _ => fs::write(&target, "").unwrap(),
            }
        }
    }

    /// Creates the directory `name` with the data that would survive a power loss, and returns its
    /// path.
    fn lose_power(&self, name: &str) -> PathBuf {
        let after = self.path(name);
        self.restore_synced("root", &after);
        after
    }
}

/// Simulates torn writes by copying every second page of each file from `before` to `after`,
/// starting at page `first` (0 or 1).
fn tear_writes(before: &Path, after: &Path, first: usize) {
    for entry in fs::read_dir(after).unwrap() {
        let path = entry.unwrap().path();
        let written = before.join(path.file_name().unwrap());
        if path.is_dir() {
            tear_writes(&written, &path, first);
        } else if let Ok(written) = fs::read(&written) {
            let file = fs::OpenOptions::new().write(true).open(&path).unwrap();
            let file = file.file();
            for (number, page) in written.chunks(PAGE_BYTES).enumerate().skip(first).step_by(2) {
                // Skip all-zero pages: they are holes that were never written.
                if page.iter().any(|byte| *byte != 0) {
                    file.write_all_at(page, (number * PAGE_BYTES) as u64).unwrap();
                }
            }
        }
    }
}

fn count_keys(agent: &TestAgent, prefix: &str) -> usize {
    let keys = agent.http_ok("GET", &format!("/v1/kv/{prefix}?keys"), "");
    serde_json::from_str::<Vec<String>>(&keys).unwrap().len()
}

/// Writes enough entries for the log to be purged, so that the earliest writes exist only in the
/// persisted state.
#[test]
fn ten_thousand_acknowledged_writes_survive_a_power_loss() {
    let disk = PowerLossDisk::new();
    let agent = disk.start_server();
    let address = agent.http;
    thread::scope(|scope| {
        for writer in 0..8 {
            scope.spawn(move || {
                let mut connection = HttpConnection::open(address).unwrap();
                for n in 0..1_250 {
                    let response =
                        connection.exchange("PUT", &format!("/v1/kv/w/{writer}/{n}"), "x");
                    assert_eq!(response.unwrap().body, b"true");
                }
            });
        }
    });
    // The watermark's `purged` field is nil until the first purge, then names the last purged
    // entry.
    let is_purged = |bytes: &[u8]| {
        bytes.windows(7).any(|window| window[..6] == *b"purged" && window[6] != MSGPACK_NIL)
    };
    wait_until("the log is purged", || {
        is_purged(&fs::read(disk.path("disk").join("watermark")).unwrap())
    });
    agent.http_ok("PUT", "/v1/kv/w/last", "x");
    agent.kill();
    let agent = TestAgent::server(&disk.lose_power("after")).start();
    assert_eq!(count_keys(&agent, "w/"), 10_001);
}

#[test]
fn write_torn_by_power_loss_is_not_corruption() {
    let disk = PowerLossDisk::new();
    let agent = disk.start_server();
    for n in 0..10 {
        agent.http_ok("PUT", &format!("/v1/kv/w/{n}"), "x");
    }
    fs::write(disk.path("kept").join("hold"), "").unwrap();
    let mut connection = HttpConnection::open(agent.http).unwrap();
    connection.send("PUT", "/v1/kv/torn", &"x".repeat(20 * PAGE_BYTES)).unwrap();
    wait_until("the sync of the write is blocked", || disk.path("kept").join("held").exists());
    agent.kill();
    for first in [0, 1] {
        let after = disk.lose_power(&format!("after{first}"));
        tear_writes(&disk.path("disk"), &after, first);
        let agent = TestAgent::server(&after).start();
        assert_eq!(count_keys(&agent, "w/"), 10, "{first}");
        agent.http_ok("PUT", "/v1/kv/w/after", "x");
    }
}

/// The unit that the simulated disk writes atomically.
const PAGE_BYTES: usize = 4096;

const MSGPACK_NIL: u8 = 0xc0;
