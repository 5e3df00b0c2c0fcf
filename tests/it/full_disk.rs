//! A disk that fills up while a server writes to it, and then has room again.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::thread;

use fs_err as fs;

use crate::harness::{Agent, Connection, wait_until};

/// Takes all the room of a disk but so many bytes.
fn fill(filler: &Path, left: u64) {
    let mut file = fs::File::create(filler).unwrap();
    while file.write_all(&vec![1; 1 << 20]).is_ok() {}
    let length = file.metadata().unwrap().len();
    file.set_len(length.saturating_sub(left)).unwrap();
}

/// What fails depends on how much room is left: a write to the journal, or a thread of the database some time later.
#[test]
fn a_disk_that_fills_up_under_writes_is_used_again_once_there_is_room() {
    let dir = tempfile::tempdir().unwrap();
    let root = if nix::unistd::geteuid().is_root() { "-m" } else { "-rm" };
    let mount = "mount -t tmpfs -o size=640m none \"$0\" && exec \"$@\"";
    let disk = dir.path().to_str().unwrap();
    let agent = Agent::server(&dir.path().join("data"))
        .under(["unshare", root, "sh", "-c", mount, disk])
        .start();
    // Only the agent sees the disk; its root leads there.
    let filler = PathBuf::from(format!("/proc/{}/root{disk}/filler", agent.pid()));
    let is_full = || {
        let (_, health) = agent.http("GET", "/v1/operator/autopilot/health", b"");
        String::from_utf8(health).unwrap().contains("\"DiskFull\":true")
    };
    let value = "x".repeat(100_000);
    for left in [0, 3_000_000, 5_000_000] {
        let acknowledged = Mutex::new(Vec::new());
        thread::scope(|scope| {
            for writer in 0..3 {
                let (acknowledged, value, address) = (&acknowledged, &value, agent.http);
                scope.spawn(move || {
                    let mut connection = Connection::open(address).unwrap();
                    for number in 0.. {
                        let key = format!("/v1/kv/{left}/{writer}/{}", number % 20);
                        if connection.exchange("PUT", &key, value).unwrap().status != 200 {
                            break;
                        }
                        acknowledged.lock().unwrap().push(key);
                    }
                });
            }
            wait_until("100 writes are acknowledged", || 100 <= acknowledged.lock().unwrap().len());
            fill(&filler, left);
        });
        assert!(is_full(), "{left}");
        fs::remove_file(&filler).unwrap();
        wait_until("writes are accepted again", || {
            agent.http("PUT", "/v1/kv/after", b"x").0 == 200
        });
        assert!(!is_full(), "{left}");
        for key in acknowledged.into_inner().unwrap() {
            assert_eq!(agent.must("GET", &format!("{key}?raw"), "").len(), value.len(), "{key}");
        }
    }
}
