//! Tests a server whose disk fills up or fails. Requires `unshare`, `mount` and `prlimit`.

use std::io::{Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use std::thread;

use fs_err as fs;
use nix::sys::signal::Signal;

use crate::harness::{HttpConnection, TestAgent, wait_until};
use crate::sample_data::{assert_sample_data_readable, sample_answer_count, store_sample_data};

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
                let acknowledged = &acknowledged;
                let value = &value;
                let address = agent.http;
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
    let pid = agent.pid().to_string();
    let limit = format!("--fsize={bytes}:");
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

/// A small file system in its own mount namespace, which outlives the agents that use it.
struct SmallDisk {
    dir: tempfile::TempDir,
    /// Holds the namespace until its standard input is closed.
    holder: Child,
}

impl SmallDisk {
    fn mount() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let flags = if nix::unistd::geteuid().is_root() { "-m" } else { "-rm" };
        let script = "mount -t tmpfs -o size=400m none \"$0\" && echo && exec cat";
        let mut command = Command::new("unshare");
        command.args([flags, "sh", "-c", script]).arg(dir.path());
        let mut holder = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        holder.stdout.as_mut().unwrap().read_exact(&mut [0]).expect("the disk is mounted");
        Self { dir, holder }
    }

    /// Returns a path on the disk that is valid outside its namespace.
    fn path(&self, name: &str) -> PathBuf {
        format!("/proc/{}/root{}/{name}", self.holder.id(), self.dir.path().display()).into()
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // `wait` closes the standard input first.
        let _ = self.holder.wait();
    }
}

#[test]
fn follower_restarted_on_full_disk_serves_stale_data_until_space_is_freed() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let disk = SmallDisk::mount();
    // The large writes can slow a busy disk so much that the servers lengthen their timeouts. That
    // restarts Raft, which leaves the result of a write in flight unknown. These are the longest.
    let timeouts = ["-hcl", "performance { raft_multiplier = 10 }"];
    let leader = TestAgent::server(dirs[0].path()).args(timeouts).start();
    let _second = leader.peer_server("n2", dirs[1].path()).args(timeouts).start();
    let pid_file = format!("-pid-file={}", disk.path("pid").display());
    let start = |arguments: &[&str]| {
        leader.peer_server("n3", &disk.path("data")).args(timeouts).args(arguments)
    };
    let follower = start(&[]).start();
    wait_until("all three servers are voters", || {
        let peers = leader.http_ok("GET", "/v1/operator/raft/configuration", "");
        peers.matches("\"Voter\":true").count() == 3
    });
    store_sample_data(&leader);
    let has_key =
        |agent: &TestAgent, key| agent.http("GET", &format!("/v1/kv/{key}?stale"), b"").0 == 200;
    // Each write stores the commit index of the previous one.
    for key in ["first", "second"] {
        leader.http_ok("PUT", &format!("/v1/kv/{key}"), "x");
        follower.http_ok("GET", &format!("/v1/kv/{key}"), "");
    }
    fill_disk(&disk.path("filler"), 0);
    follower.kill();
    // Use up the space that the killed process released.
    fill_disk(&disk.path("more-filler"), 0);
    // The backlog needs many Raft messages, so the disk fails before the follower has caught up.
    for _ in 0..30 {
        leader.http_ok("PUT", "/v1/kv/backlog", &"x".repeat(500_000));
    }
    leader.http_ok("PUT", "/v1/kv/missed", "x");

    let follower = start(&[&pid_file]).start();
    assert_eq!(sample_answer_count(&follower), 1);
    assert_eq!(follower.http_ok("GET", "/v1/kv/kept?raw&stale", ""), "before");
    assert!(!has_key(&follower, "missed"));
    let metrics = follower.http_ok("GET", "/v1/agent/metrics?format=prometheus", "");
    assert!(metrics.contains("\nconsul_dns_stale_queries 1\n"), "{metrics}");

    fs::remove_file(disk.path("filler")).unwrap();
    wait_until("the follower has caught up", || has_key(&follower, "missed"));
}
