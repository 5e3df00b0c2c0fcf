//! Tests a server whose disk fills up or fails. Requires `unshare`, `mount` and `prlimit`.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::thread;

use fs_err as fs;
use nix::sys::signal::Signal;

use crate::harness::{HttpConnection, TestAgent, wait_until};
use crate::sample_data::{assert_sample_data_readable, store_sample_data};

/// Writes the file `filler` until only `free_bytes` remain free on its disk.
fn fill_disk(filler: &Path, free_bytes: u64) {
    let mut file = fs::File::create(filler).unwrap();
    while file.write_all(&vec![1; 1 << 20]).is_ok() {}
    let length = file.metadata().unwrap().len();
    file.set_len(length.saturating_sub(free_bytes)).unwrap();
}

/// Depending on the free space, either a journal write fails, or a database background thread fails
/// later.
#[test]
fn disk_filled_under_writes_recovers_once_space_is_freed() {
    let dir = tempfile::tempdir().unwrap();
    let unshare_flags = if nix::unistd::geteuid().is_root() { "-m" } else { "-rm" };
    let mount = "mount -t tmpfs -o size=640m none \"$0\" && exec \"$@\"";
    let disk = dir.path().to_str().unwrap();
    let agent = TestAgent::server(&dir.path().join("data"))
        .with_wrapper(["unshare", unshare_flags, "sh", "-c", mount, disk])
        .start();
    // The mount is only visible in the agent's namespace, so access it through `/proc/PID/root`.
    let filler = PathBuf::from(format!("/proc/{}/root{disk}/filler", agent.pid()));
    let is_full = || {
        let (_, health) = agent.http("GET", "/v1/operator/autopilot/health", b"");
        String::from_utf8(health).unwrap().contains("\"DiskFull\":true")
    };
    let value = "x".repeat(100_000);
    for free_bytes in [0, 3_000_000, 5_000_000] {
        let acknowledged = Mutex::new(Vec::new());
        thread::scope(|scope| {
            for writer in 0..3 {
                let (acknowledged, value, address) = (&acknowledged, &value, agent.http);
                scope.spawn(move || {
                    let mut connection = HttpConnection::open(address).unwrap();
                    for number in 0.. {
                        let key = format!("/v1/kv/{free_bytes}/{writer}/{}", number % 20);
                        if connection.exchange("PUT", &key, value).unwrap().status != 200 {
                            break;
                        }
                        acknowledged.lock().unwrap().push(key);
                    }
                });
            }
            wait_until("100 writes are acknowledged", || 100 <= acknowledged.lock().unwrap().len());
            fill_disk(&filler, free_bytes);
        });
        assert!(is_full(), "{free_bytes}");
        fs::remove_file(&filler).unwrap();
        wait_until("writes are accepted again", || {
            agent.http("PUT", "/v1/kv/after", b"x").0 == 200
        });
        assert!(!is_full(), "{free_bytes}");
        for key in acknowledged.into_inner().unwrap() {
            assert_eq!(agent.http_ok("GET", &format!("{key}?raw"), "").len(), value.len(), "{key}");
        }
    }
}

/// Limits the agent's file size, so that writes beyond the limit fail as they would on a broken
/// disk.
fn limit_file_size(agent: &TestAgent, bytes: &str) {
    let (pid, limit) = (agent.pid().to_string(), format!("--fsize={bytes}:"));
    let status = Command::new("prlimit").args(["--pid", &pid, &limit]).status();
    assert!(status.expect("prlimit (util-linux) is installed").success());
}

#[test]
fn write_error_stops_writes_but_not_reads() {
    let dir = tempfile::tempdir().unwrap();
    let agent = TestAgent::server(dir.path()).start();
    store_sample_data(&agent);
    limit_file_size(&agent, "1024");
    let refused = "this server does not accept writes: a write to the log failed: \
                   File too large (os error 27); reads continue, writes resume only after a restart";
    let unconfirmed =
        format!("this write may or may not have been applied, read before you retry: {refused}");
    let (status, body) = agent.http("PUT", "/v1/kv/lost", b"x");
    // One of the agent's own writes may have hit the disk error first.
    let body = String::from_utf8_lossy(&body);
    assert!(status == 500 && (body == unconfirmed || body == refused), "{status} {body}");
    for size_limit in ["1024", "unlimited"] {
        // Writes are still rejected after the disk recovers, because its contents are unknown.
        limit_file_size(&agent, size_limit);
        for _ in 0..3 {
            let (status, body) = agent.http("PUT", "/v1/kv/lost", b"x");
            assert_eq!((status, &*String::from_utf8_lossy(&body)), (500, refused));
        }
        assert_sample_data_readable(&agent);
    }
    agent.signal(Signal::SIGTERM);
    let (status, output) = agent.wait();
    assert_eq!(status.code(), Some(0), "{output}");
    let agent = TestAgent::server(dir.path()).start();
    assert_sample_data_readable(&agent);
    agent.http_ok("PUT", "/v1/kv/kept", "after");
}

#[test]
fn full_disk_rejects_writes_until_space_is_freed() {
    let dir = tempfile::tempdir().unwrap();
    let unshare_flags = if nix::unistd::geteuid().is_root() { "-m" } else { "-rm" };
    let mount = "mount -t tmpfs -o size=400m none \"$0\" && exec \"$@\"";
    let disk = dir.path().to_str().unwrap();
    let agent = TestAgent::server(&dir.path().join("data"))
        .with_wrapper(["unshare", unshare_flags, "sh", "-c", mount, disk])
        .start();
    store_sample_data(&agent);
    // The mount is only visible in the agent's namespace, so access it through `/proc/PID/root`.
    let filler = format!("/proc/{}/root{disk}/filler", agent.pid());
    fs::write(&filler, vec![1; 180 * 1024 * 1024]).unwrap();
    let write = || {
        let (status, body) = agent.http("PUT", "/v1/kv/more", b"x");
        (status, String::from_utf8(body).unwrap())
    };
    // The server checks the free disk space four times a second.
    wait_until("writes are refused", || write().0 == 500);
    let (_, text) = write();
    assert!(text.starts_with("this server does not accept writes: disk is full: "), "{text}");
    assert_sample_data_readable(&agent);
    fs::remove_file(&filler).unwrap();
    wait_until("writes are accepted again", || write().0 == 200);
    assert_sample_data_readable(&agent);
}
