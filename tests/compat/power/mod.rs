//! A power loss takes everything away that no sync covered: what was acknowledged is there all the same, and a write that
//! was torn is no damage.
//!
//! The program runs with `keep.c` in it, which copies whatever is synced. A start then finds only these copies.

use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;

use fs_err as fs;

use crate::harness::{Agent, Connection, wait_until};

/// A server on a disk whose power fails.
struct Disk {
    folder: tempfile::TempDir,
}

impl Disk {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/compat/power/keep.c");
        let library = folder.path().join("keep.so");
        let mut compiler = Command::new("cc");
        compiler.args(["-shared", "-fPIC", "-O1", "-o"]).args([&library, &source]);
        assert!(compiler.status().unwrap().success());
        for name in ["disk", "kept"] {
            fs::create_dir(folder.path().join(name)).unwrap();
        }
        Self { folder }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Starts a server whose syncs are noted.
    fn start(&self) -> Agent {
        let set = |name: &str, file: &str| format!("{name}={}", self.path(file).display());
        let set = [set("LD_PRELOAD", "keep.so"), set("DISK", "disk"), set("KEPT", "kept")];
        Agent::server(&self.path("disk"))
            .under(std::iter::once("env".to_owned()).chain(set))
            .start()
    }

    /// What is left in a folder of the disk, by the copy of its names.
    fn restore(&self, names: &str, folder: &Path) {
        fs::create_dir(folder).unwrap();
        // A folder that was never synced is empty.
        let names = fs::read_to_string(self.path("kept").join(names)).unwrap_or_default();
        for line in names.lines() {
            let (kind, rest) = line.split_once(' ').unwrap();
            let (id, name) = rest.split_once(' ').unwrap();
            let (copy, target) = (self.path("kept").join(id), folder.join(name));
            match kind {
                "d" => self.restore(id, &target),
                _ if copy.exists() => assert!(fs::copy(&copy, &target).is_ok()),
                _ => fs::write(&target, "").unwrap(),
            }
        }
    }

    /// The disk after the power came back.
    fn lose_power(&self, name: &str) -> PathBuf {
        let after = self.path(name);
        self.restore("root", &after);
        after
    }
}

/// Brings every second page of each file to what was written last, beginning with the first page or the second.
fn tear(before: &Path, after: &Path, first: usize) {
    for entry in fs::read_dir(after).unwrap() {
        let path = entry.unwrap().path();
        let written = before.join(path.file_name().unwrap());
        if path.is_dir() {
            tear(&written, &path, first);
        } else if let Ok(written) = fs::read(&written) {
            let file = fs::OpenOptions::new().write(true).open(&path).unwrap();
            let file = file.file();
            for (number, page) in written.chunks(PAGE).enumerate().skip(first).step_by(2) {
                // What was not written yet is a hole.
                if page.iter().any(|byte| *byte != 0) {
                    file.write_all_at(page, (number * PAGE) as u64).unwrap();
                }
            }
        }
    }
}

fn keys(agent: &Agent, prefix: &str) -> usize {
    let keys = agent.must("GET", &format!("/v1/kv/{prefix}?keys"), "");
    serde_json::from_str::<Vec<String>>(&keys).unwrap().len()
}

/// So many that the log forgets the first of them, which only the saved state has then.
#[test]
fn ten_thousand_acknowledged_writes_survive_a_power_loss() {
    let disk = Disk::new();
    let agent = disk.start();
    let address = agent.http;
    thread::scope(|scope| {
        for writer in 0..8 {
            scope.spawn(move || {
                let mut connection = Connection::open(address).unwrap();
                for n in 0..1_250 {
                    let answer = connection.exchange("PUT", &format!("/v1/kv/w/{writer}/{n}"), "x");
                    assert_eq!(answer.unwrap().body, b"true");
                }
            });
        }
    });
    // The watermark names the last entry that was forgotten: before that it has nil there.
    let forgets =
        |bytes: &[u8]| bytes.windows(7).any(|word| word[..6] == *b"purged" && word[6] != NIL);
    wait_until("the log is purged", || {
        forgets(&fs::read(disk.path("disk").join("watermark")).unwrap())
    });
    agent.must("PUT", "/v1/kv/w/last", "x");
    agent.kill();
    let agent = Agent::server(&disk.lose_power("after")).start();
    assert_eq!(keys(&agent, "w/"), 10_001);
}

#[test]
fn a_write_that_a_power_loss_tore_is_no_damage() {
    let disk = Disk::new();
    let agent = disk.start();
    for n in 0..10 {
        agent.must("PUT", &format!("/v1/kv/w/{n}"), "x");
    }
    fs::write(disk.path("kept").join("hold"), "").unwrap();
    let mut connection = Connection::open(agent.http).unwrap();
    connection.ask("PUT", "/v1/kv/torn", &"x".repeat(20 * PAGE)).unwrap();
    wait_until("the sync of the write is blocked", || disk.path("kept").join("held").exists());
    agent.kill();
    for first in [0, 1] {
        let after = disk.lose_power(&format!("after{first}"));
        tear(&disk.path("disk"), &after, first);
        let agent = Agent::server(&after).start();
        assert_eq!(keys(&agent, "w/"), 10, "{first}");
        agent.must("PUT", "/v1/kv/w/after", "x");
    }
}

/// What a disk writes at once or not at all.
const PAGE: usize = 4096;

/// MessagePack's word for nothing.
const NIL: u8 = 0xc0;
