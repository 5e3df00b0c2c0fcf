//! Certificates as `lictor tls` makes them → agents that speak TLS with each other and with clients.

use std::collections::BTreeSet;
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::process::{Command, Output};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use fs_err as fs;

use crate::cluster::keys;
use crate::dev_cluster::{Cluster, Server};
use crate::harness::{Agent, Connection, wait_until};

/// Runs a command in a folder.
fn lictor(folder: &Path, words: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_lictor"))
        .args(words)
        .current_dir(folder)
        .env_clear()
        .output()
        .unwrap()
}

#[test]
fn agents_and_clients_need_certificates_where_they_are_asked_for() {
    let folder = tempfile::tempdir().unwrap();
    let here = folder.path();
    for words in ["tls ca create", "tls cert create -server", "tls cert create -client"] {
        let words: Vec<&str> = words.split(' ').collect();
        let output = lictor(here, &words);
        assert!(output.status.success(), "{words:?}: {output:?}");
    }
    let config = |role: &str| {
        let at = |name: &str| here.join(name).display().to_string();
        let text = format!(
            "ca_file = \"{}\"\ncert_file = \"{}\"\nkey_file = \"{}\"\n\
             verify_incoming = true\nverify_server_hostname = true\n",
            at("consul-agent-ca.pem"),
            at(&format!("dc1-{role}-consul-0.pem")),
            at(&format!("dc1-{role}-consul-0-key.pem")),
        );
        let file = here.join(format!("{role}.hcl"));
        fs::write(&file, text).unwrap();
        file
    };
    let server = Agent::server(&here.join("data"))
        .args([Path::new("-config-file"), &config("server")])
        .args(["-hcl", "ports { https = 0 }"])
        .start();
    let client = server.used_by("c1").args([Path::new("-config-file"), &config("client")]).start();
    client.must("PUT", "/v1/kv/a", "b");
    assert_eq!(server.must("GET", "/v1/kv/a?raw", ""), "b");
    let ready = server.wait_for_line("https://");
    let api = ready.split("https://").nth(1).unwrap();
    let port = api.split(|c: char| !c.is_ascii_digit() && c != '.' && c != ':').next().unwrap();
    let address = format!("-http-addr=https://{port}");
    let ask = ["kv", "get", &address, "-ca-file=consul-agent-ca.pem"];
    let refused = lictor(here, &[&ask[..], &["a"]].concat());
    assert_eq!(refused.status.code(), Some(1), "{refused:?}");
    let own = ["-client-cert=dc1-client-consul-0.pem", "-client-key=dc1-client-consul-0-key.pem"];
    let answered = lictor(here, &[&ask[..], &own, &["a"]].concat());
    assert_eq!(String::from_utf8_lossy(&answered.stdout), "b\n", "{answered:?}");
    let checked = lictor(here, &["tls", "check", "-config-file=client.hcl", port]);
    assert!(checked.status.success(), "{checked:?}");
}

/// The steps of the manual, with a client that writes and one that asks DNS all the time. A client goes to the next server
/// where one is away.
#[test]
fn a_cluster_is_switched_to_tls_and_to_another_authority_without_an_outage() {
    let folder = tempfile::tempdir().unwrap();
    let here = folder.path();
    let config = here.join("conf");
    fs::create_dir(&config).unwrap();
    for authority in ["old", "new"] {
        let at = here.join(authority);
        fs::create_dir(&at).unwrap();
        for words in [["tls", "ca", "create", "-days=9"], ["tls", "cert", "create", "-server"]] {
            let output = lictor(&at, &words);
            assert!(output.status.success(), "{output:?}");
        }
    }
    let read = |file: &str| fs::read_to_string(here.join(file)).unwrap();
    let [old, new] = ["old", "new"].map(|name| read(&format!("{name}/consul-agent-ca.pem")));
    let authorities = |text: &str| fs::write(here.join("ca.pem"), text).unwrap();
    let certificate = |of: &str| {
        for (from, to) in [("0.pem", "own.pem"), ("0-key.pem", "own-key.pem")] {
            fs::copy(here.join(format!("{of}/dc1-server-consul-{from}")), here.join(to)).unwrap();
        }
    };
    let settings = |text: &str| fs::write(config.join("tls.hcl"), text).unwrap();
    let at = |file: &str| here.join(file).display().to_string();
    let files = format!(
        "ca_file = {:?}\ncert_file = {:?}\nkey_file = {:?}\n",
        at("ca.pem"),
        at("own.pem"),
        at("own-key.pem")
    );
    authorities(&old);
    certificate("old");
    settings("");
    let flag = format!("-config-dir={}", config.display());
    let cluster = Cluster::of(&["-servers=3", "--", &flag]);
    let servers = cluster.servers();
    let restart = || {
        for server in &servers {
            cluster.dev(&["stop", &server.name]);
            cluster.dev(&["start", &server.name]);
        }
    };
    let reload = || {
        for server in &servers {
            let mut connection = Connection::open(server.http).unwrap();
            let answer = connection.exchange("PUT", "/v1/agent/reload", "").unwrap();
            assert_eq!(answer.status, 200, "{answer:?}");
        }
    };
    let (is_over, asked) = (AtomicBool::new(false), AtomicUsize::new(0));
    let written = std::thread::scope(|scope| {
        let writer = scope.spawn(|| write_until(&is_over, &servers));
        let asker = scope.spawn(|| ask_until(&is_over, &servers, &asked));
        let ended = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            settings(&files);
            restart();
            settings(&format!("{files}verify_server_hostname = true\n"));
            restart();
            settings(&format!("{files}verify_server_hostname = true\nverify_incoming = true\n"));
            reload();
            authorities(&format!("{old}{new}"));
            reload();
            certificate("new");
            reload();
            authorities(&new);
            reload();
            // Connections from before would hide that new ones cannot be opened.
            restart();
        }));
        is_over.store(true, Ordering::Release);
        asker.join().unwrap();
        let written = writer.join().unwrap();
        ended.unwrap();
        written
    });
    assert!(100 < written.len() && 100 < asked.load(Ordering::Relaxed), "clients were at work");
    for server in &servers {
        // A server that was away copies what it missed.
        wait_until(&format!("{} has every written key", server.name), || {
            written.is_subset(&keys(server))
        });
    }
}

/// Writes keys; each of them has to be taken by one of the servers at the first try of all.
fn write_until(is_over: &AtomicBool, servers: &[Server]) -> BTreeSet<String> {
    let mut written = BTreeSet::new();
    while !is_over.load(Ordering::Acquire) {
        let key = format!("k{}", written.len());
        let is_taken = servers.iter().any(|server| {
            let answer = Connection::open(server.http)
                .and_then(|mut to| to.exchange("PUT", &format!("/v1/kv/{key}"), "x"));
            answer.is_ok_and(|answer| answer.status == 200)
        });
        assert!(is_taken, "no server takes {key}");
        written.insert(key);
    }
    written
}

/// Asks DNS for the servers; each question has to be answered by one of them.
fn ask_until(is_over: &AtomicBool, servers: &[Server], asked: &AtomicUsize) {
    while !is_over.load(Ordering::Acquire) {
        // A server that stops may have taken a question that it does not answer any more.
        let mut tries = servers.iter().chain(servers);
        let is_answered = tries.any(|server| has_address(server.dns).unwrap_or(false));
        assert!(is_answered, "no server answers");
        asked.fetch_add(1, Ordering::Relaxed);
    }
}

/// Whether DNS has an address for `consul.service.consul`.
pub(crate) fn has_address(dns: SocketAddr) -> std::io::Result<bool> {
    let socket = UdpSocket::bind("127.0.0.1:0")?;
    socket.connect(dns)?;
    socket.set_read_timeout(Some(Duration::from_secs(2)))?;
    let head = [0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    socket.send(&[&head[..], b"\x06consul\x07service\x06consul\0\0\x01\0\x01"].concat())?;
    let mut answer = [0; 512];
    let length = socket.recv(&mut answer)?;
    // NOERROR, with at least one record.
    Ok(12 <= length && answer[3].trailing_zeros() >= 4 && answer[7] != 0)
}
