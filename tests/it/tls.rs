//! Tests TLS between agents and with API clients, using certificates created by `lictor tls`.

use std::collections::BTreeSet;
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::process::{Command, Output};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use fs_err as fs;

use crate::cluster::stale_keys;
use crate::dev_cluster::{DevAgent, DevCluster};
use crate::harness::{HttpConnection, TestAgent, wait_until};

/// Runs lictor in `dir` with an empty environment.
fn run_lictor(dir: &Path, args: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_lictor"))
        .args(args)
        .current_dir(dir)
        .env_clear()
        .output()
        .unwrap()
}

#[test]
fn verify_incoming_requires_client_certificates() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path();
    for args in ["tls ca create", "tls cert create -server", "tls cert create -client"] {
        let args: Vec<&str> = args.split(' ').collect();
        let output = run_lictor(root, &args);
        assert!(output.status.success(), "{args:?}: {output:?}");
    }
    let config = |role: &str| {
        let at = |name: &str| root.join(name).display().to_string();
        let text = format!(
            "ca_file = \"{}\"\ncert_file = \"{}\"\nkey_file = \"{}\"\n\
             verify_incoming = true\nverify_server_hostname = true\n",
            at("consul-agent-ca.pem"),
            at(&format!("dc1-{role}-consul-0.pem")),
            at(&format!("dc1-{role}-consul-0-key.pem")),
        );
        let file = root.join(format!("{role}.hcl"));
        fs::write(&file, text).unwrap();
        file
    };
    let server = TestAgent::server(&root.join("data"))
        .args([Path::new("-config-file"), &config("server")])
        .args(["-hcl", "ports { https = 0 }"])
        .start();
    let client =
        server.client_agent("c1").args([Path::new("-config-file"), &config("client")]).start();
    client.http_ok("PUT", "/v1/kv/a", "b");
    assert_eq!(server.http_ok("GET", "/v1/kv/a?raw", ""), "b");
    let ready = server.wait_for_line("https://");
    let api = ready.split("https://").nth(1).unwrap();
    let port = api.split(|c: char| !c.is_ascii_digit() && c != '.' && c != ':').next().unwrap();
    let address = format!("-http-addr=https://{port}");
    let get_args = ["kv", "get", &address, "-ca-file=consul-agent-ca.pem"];
    let refused = run_lictor(root, &[&get_args[..], &["a"]].concat());
    assert_eq!(refused.status.code(), Some(1), "{refused:?}");
    let cert_args =
        ["-client-cert=dc1-client-consul-0.pem", "-client-key=dc1-client-consul-0-key.pem"];
    let answered = run_lictor(root, &[&get_args[..], &cert_args, &["a"]].concat());
    assert_eq!(String::from_utf8_lossy(&answered.stdout), "b\n", "{answered:?}");
    let checked = run_lictor(root, &["tls", "check", "-config-file=client.hcl", port]);
    assert!(checked.status.success(), "{checked:?}");
}

/// Follows the manual's procedure while one client writes and another queries DNS continuously.
/// Both fail over to the next server if one is down.
#[test]
#[ignore = "slow"]
fn tls_rollout_and_ca_rotation_cause_no_outage() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path();
    let config = root.join("conf");
    fs::create_dir(&config).unwrap();
    for authority in ["old", "new"] {
        let at = root.join(authority);
        fs::create_dir(&at).unwrap();
        for args in [["tls", "ca", "create", "-days=9"], ["tls", "cert", "create", "-server"]] {
            let output = run_lictor(&at, &args);
            assert!(output.status.success(), "{output:?}");
        }
    }
    let read = |file: &str| fs::read_to_string(root.join(file)).unwrap();
    let [old, new] = ["old", "new"].map(|name| read(&format!("{name}/consul-agent-ca.pem")));
    let write_ca_bundle = |text: &str| fs::write(root.join("ca.pem"), text).unwrap();
    let install_certificate = |ca_name: &str| {
        for (from, to) in [("0.pem", "own.pem"), ("0-key.pem", "own-key.pem")] {
            fs::copy(root.join(format!("{ca_name}/dc1-server-consul-{from}")), root.join(to))
                .unwrap();
        }
    };
    let write_settings = |text: &str| fs::write(config.join("tls.hcl"), text).unwrap();
    let at = |file: &str| root.join(file).display().to_string();
    let files = format!(
        "ca_file = {:?}\ncert_file = {:?}\nkey_file = {:?}\n",
        at("ca.pem"),
        at("own.pem"),
        at("own-key.pem")
    );
    write_ca_bundle(&old);
    install_certificate("old");
    write_settings("");
    let flag = format!("-config-dir={}", config.display());
    let cluster = DevCluster::start(&["-servers=3", "--", &flag]);
    let servers = cluster.agents();
    let restart = || {
        for server in &servers {
            cluster.run_dev(&["stop", &server.name]);
            cluster.run_dev(&["start", &server.name]);
        }
    };
    let reload = || {
        for server in &servers {
            let mut connection = HttpConnection::open(server.http).unwrap();
            let response = connection.exchange("PUT", "/v1/agent/reload", "").unwrap();
            assert_eq!(response.status, 200, "{response:?}");
        }
    };
    let is_done = AtomicBool::new(false);
    let query_count = AtomicUsize::new(0);
    let written = std::thread::scope(|scope| {
        let writer = scope.spawn(|| write_until_stopped(&is_done, &servers));
        let dns_client = scope.spawn(|| query_until_stopped(&is_done, &servers, &query_count));
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            write_settings(&files);
            restart();
            write_settings(&format!("{files}verify_server_hostname = true\n"));
            restart();
            write_settings(&format!(
                "{files}verify_server_hostname = true\nverify_incoming = true\n"
            ));
            reload();
            write_ca_bundle(&format!("{old}{new}"));
            reload();
            install_certificate("new");
            reload();
            write_ca_bundle(&new);
            reload();
            // Restart, because existing connections would hide a failure to open new ones.
            restart();
        }));
        is_done.store(true, Ordering::Release);
        dns_client.join().unwrap();
        let written = writer.join().unwrap();
        result.unwrap();
        written
    });
    assert!(
        100 < written.len() && 100 < query_count.load(Ordering::Relaxed),
        "the clients made progress"
    );
    for server in &servers {
        // A restarted server needs time to catch up.
        wait_until(&format!("{} has every written key", server.name), || {
            written.is_subset(&stale_keys(server))
        });
    }
}

/// Writes keys until `is_done` is set, and returns them. Each write tries every server once, and
/// one of them must accept it.
fn write_until_stopped(is_done: &AtomicBool, servers: &[DevAgent]) -> BTreeSet<String> {
    let mut written = BTreeSet::new();
    while !is_done.load(Ordering::Acquire) {
        let key = format!("k{}", written.len());
        let is_accepted = servers.iter().any(|server| {
            let response = HttpConnection::open(server.http)
                .and_then(|mut to| to.exchange("PUT", &format!("/v1/kv/{key}"), "x"));
            response.is_ok_and(|response| response.status == 200)
        });
        assert!(is_accepted, "no server accepts {key}");
        written.insert(key);
    }
    written
}

/// Resolves the `consul` service until `is_done` is set. Each query must be answered by one of the
/// servers.
fn query_until_stopped(is_done: &AtomicBool, servers: &[DevAgent], query_count: &AtomicUsize) {
    while !is_done.load(Ordering::Acquire) {
        // Try each server twice, because a stopping server may drop a query that it has received.
        let mut tries = servers.iter().chain(servers);
        let is_answered =
            tries.any(|server| can_resolve_consul_service(server.dns).unwrap_or(false));
        assert!(is_answered, "no server answers");
        query_count.fetch_add(1, Ordering::Relaxed);
    }
}

/// Returns whether the DNS server at `dns` has an address for `consul.service.consul`.
pub(crate) fn can_resolve_consul_service(dns: SocketAddr) -> std::io::Result<bool> {
    let socket = UdpSocket::bind("127.0.0.1:0")?;
    socket.connect(dns)?;
    socket.set_read_timeout(Some(Duration::from_secs(2)))?;
    let head = [0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    socket.send(&[&head[..], b"\x06consul\x07service\x06consul\0\0\x01\0\x01"].concat())?;
    let mut response = [0; 512];
    let length = socket.recv(&mut response)?;
    // Check for NOERROR and at least one answer record.
    Ok(12 <= length && response[3].trailing_zeros() >= 4 && response[7] != 0)
}
