//! Tests startup, reload, shutdown and crashes of a real agent.

use std::io::Write;
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Command, Stdio};

use fs_err as fs;
use nix::sys::signal::Signal;
use serde_json::Value;

use crate::harness::{TestAgent, http_request, wait_until};

/// Returns the raw value of `key`, or `None` if the request does not return 200.
fn kv_value(agent: &TestAgent, key: &str) -> Option<String> {
    let (status, body) = agent.http("GET", &format!("/v1/kv/{key}?raw"), b"");
    (status == 200).then(|| String::from_utf8_lossy(&body).into_owned())
}

fn service_ids(agent: &TestAgent) -> Vec<String> {
    let services: Value =
        serde_json::from_str(&agent.http_ok("GET", "/v1/agent/services", "")).unwrap();
    services.as_object().unwrap().keys().cloned().collect()
}

fn write_file(dir: &Path, name: &str, text: &str) {
    fs::write(dir.join(name), text).unwrap();
}

#[test]
fn sigterm_and_sigint_stop_the_agent_cleanly() {
    for signal in [Signal::SIGTERM, Signal::SIGINT] {
        let agent = TestAgent::dev().start();
        agent.signal(signal);
        let (status, output) = agent.wait();
        assert_eq!(status.code(), Some(0), "{signal}: {output}");
    }
}

#[test]
fn killed_server_recovers_acknowledged_writes() {
    let dir = tempfile::tempdir().unwrap();
    let agent = TestAgent::server(dir.path()).start();
    let address = agent.http;
    // Run eight writers until the agent is killed. Each counts its acknowledged writes.
    let writers: Vec<_> = (0..8)
        .map(|writer| {
            std::thread::spawn(move || {
                let mut acknowledged = 0;
                while let Some(true) =
                    try_kv_put(address, &format!("w{writer}/{acknowledged}"), "x")
                {
                    acknowledged += 1;
                }
                acknowledged
            })
        })
        .collect();
    agent.http_ok("PUT", "/v1/agent/service/register", r#"{"Name":"kept","Port":1}"#);
    wait_until("the first writer has stored 50 keys", || kv_value(&agent, "w0/50").is_some());
    agent.kill();
    let counts: Vec<u32> = writers.into_iter().map(|writer| writer.join().unwrap()).collect();
    let agent = TestAgent::server(dir.path()).start();
    for (writer, count) in counts.iter().enumerate() {
        let keys: Value =
            serde_json::from_str(&agent.http_ok("GET", &format!("/v1/kv/w{writer}/?keys"), ""))
                .unwrap();
        let found = keys.as_array().unwrap().len();
        // The last write may have been applied without being acknowledged.
        assert!(
            *count as usize <= found && found <= *count as usize + 1,
            "{writer}: {found} of {count}"
        );
    }
    assert_eq!(service_ids(&agent), ["kept"]);
}

/// Writes a key and returns whether the write was acknowledged, or `None` if the connection failed.
fn try_kv_put(address: std::net::SocketAddr, key: &str, value: &str) -> Option<bool> {
    let mut stream = TcpStream::connect(address).ok()?;
    write!(
        stream,
        "PUT /v1/kv/{key} HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{value}",
        value.len()
    )
    .ok()?;
    let mut response = String::new();
    std::io::Read::read_to_string(&mut stream, &mut response).ok()?;
    Some(response.starts_with("HTTP/1.1 200") && response.ends_with("true"))
}

#[test]
fn reload_applies_changes_and_keeps_check_status() {
    let dir = tempfile::tempdir().unwrap();
    write_file(
        dir.path(),
        "a.json",
        r#"{"service":{"name":"a","port":1,"check":{"id":"ttl-a","ttl":"1h"}}}"#,
    );
    write_file(dir.path(), "b.json", r#"{"service":{"name":"b","port":1}}"#);
    let agent = TestAgent::dev().args(["-config-dir"]).args([dir.path()]).start();
    assert_eq!(service_ids(&agent), ["a", "b"]);
    agent.http_ok("PUT", "/v1/agent/check/pass/ttl-a?note=fine", "");
    fs::remove_file(dir.path().join("b.json")).unwrap();
    write_file(dir.path(), "c.json", r#"{"service":{"name":"c","port":1}}"#);
    agent.signal(Signal::SIGHUP);
    agent.wait_for_line("configuration reloaded");
    assert_eq!(service_ids(&agent), ["a", "c"]);
    let checks: Value =
        serde_json::from_str(&agent.http_ok("GET", "/v1/agent/checks", "")).unwrap();
    assert_eq!(checks["ttl-a"]["Status"], "passing");
}

#[test]
fn auto_reload_config_picks_up_changed_files() {
    let dir = tempfile::tempdir().unwrap();
    write_file(
        dir.path(),
        "a.json",
        r#"{"auto_reload_config":true,"service":{"name":"a","port":1}}"#,
    );
    let agent = TestAgent::dev().args(["-config-dir"]).args([dir.path()]).start();
    write_file(dir.path(), "b.json", r#"{"service":{"name":"b","port":1}}"#);
    agent.wait_for_line("configuration reloaded");
    assert_eq!(service_ids(&agent), ["a", "b"]);
}

#[test]
fn agent_accepts_the_flags_of_newer_consul_versions() {
    let flags = "-auto-reload-config -grpc-tls-port 8503 -primary-gateway 127.0.0.1:1";
    let agent = TestAgent::dev().args(flags.split(' ')).start();
    let info: Value = serde_json::from_str(&agent.http_ok("GET", "/v1/agent/self", "")).unwrap();
    assert_eq!(info["DebugConfig"]["AutoReloadConfig"], true);
}

#[test]
fn watch_handler_runs_in_the_shell_unless_it_denies_logins() {
    // `echo` stands in for a shell: it prints its arguments instead of running them.
    for (shell, expected) in [("/bin/echo", "-c echo in sh"), ("/bin/false", "in sh")] {
        let watch = r#"watches = [{ type = "nodes" handler = "echo in sh" }]"#;
        let agent = TestAgent::dev()
            .args(["-log-level", "trace", "-hcl", watch])
            .with_wrapper(["env", &format!("SHELL={shell}")])
            .start();
        let line = agent.wait_for_line("watch handler output");
        assert!(line.contains(&format!("\"{expected}")), "{line}");
    }
}

#[test]
fn failed_reload_changes_nothing_and_logs_location() {
    let dir = tempfile::tempdir().unwrap();
    write_file(dir.path(), "a.json", r#"{"service":{"name":"a","port":1}}"#);
    let agent = TestAgent::dev().args(["-config-dir"]).args([dir.path()]).start();
    write_file(dir.path(), "b.json", r#"{"service":{"name":"b","port":70000}}"#);
    agent.signal(Signal::SIGHUP);
    let line = agent.wait_for_line("b.json:1:");
    assert!(line.contains("70000"), "{line}");
    assert_eq!(service_ids(&agent), ["a"]);
}

#[test]
fn stop_signal_during_a_reload_still_leaves() {
    let dir = tempfile::tempdir().unwrap();
    let args = ["-hcl", "leave_on_terminate = true", "-config-dir"];
    let agent = TestAgent::dev().args(args).args([dir.path()]).start();
    let services = (0..2_000).map(|number| format!("services {{ name = \"s{number}\" }}\n"));
    write_file(dir.path(), "a.hcl", &services.collect::<Vec<_>>().concat());
    agent.signal(Signal::SIGHUP);
    agent.wait_for_line("hangup");
    agent.signal(Signal::SIGTERM);
    let line = agent.wait_for_line("stopping");
    assert!(line.contains("leaves=true"), "{line}");
}

#[test]
fn failed_api_reload_changes_nothing_and_returns_cause() {
    let dir = tempfile::tempdir().unwrap();
    write_file(dir.path(), "a.json", r#"{"service":{"name":"a","port":1}}"#);
    let agent = TestAgent::dev().args(["-config-dir"]).args([dir.path()]).start();
    // Opening a FIFO without a writer would block forever, so the reload must reject it.
    let pipe = dir.path().join("b.json");
    nix::unistd::mkfifo(&pipe, nix::sys::stat::Mode::S_IRWXU).unwrap();
    let (status, body) = agent.http("PUT", "/v1/agent/reload", b"");
    let text = String::from_utf8_lossy(&body).into_owned();
    assert_eq!((status, text.contains("b.json: not a regular file")), (500, true), "{text}");
    fs::remove_file(&pipe).unwrap();
    write_file(dir.path(), "b.json", "{\n  \"service\": {");
    let (status, body) = agent.http("PUT", "/v1/agent/reload", b"");
    let text = String::from_utf8_lossy(&body).into_owned();
    assert_eq!((status, text.contains("b.json:2:")), (500, true), "{text}");
    assert_eq!(service_ids(&agent), ["a"]);
}

#[test]
fn every_flag_is_accepted_in_both_syntaxes() {
    let dir = tempfile::tempdir().unwrap();
    let own = tempfile::tempdir().unwrap();
    write_file(dir.path(), "a.json", "{}");
    let own = |name: &str| own.path().join(name).display().to_string();
    // With `-config-format` set, every file in the config directory is loaded, so put the output
    // files in another directory.
    let log_file = own("log");
    let pid_file = own("pid");
    let zones = own("");
    let folder = dir.path().display().to_string();
    let file = dir.path().join("a.json").display().to_string();
    let flags = [
        ("server", "true"),
        ("config-file", &file),
        ("config-dir", &folder),
        ("config-format", "json"),
        ("hcl", "check_update_interval = \"1m\""),
        ("node", "flagged"),
        ("node-id", "aaaaaaaa-2222-3333-4444-555555555555"),
        ("node-meta", "k:v"),
        ("datacenter", "dc9"),
        ("domain", "flags."),
        ("alt-domain", "alt"),
        ("bind", "127.0.0.1"),
        ("client", "127.0.0.1"),
        ("advertise", "127.0.0.2"),
        ("https-port", "-1"),
        ("log-level", "debug"),
        ("log-json", "false"),
        ("log-file", &log_file),
        ("pid-file", &pid_file),
        ("enable-script-checks", "true"),
        ("enable-local-script-checks", "true"),
        ("recursor", "192.0.2.1"),
        ("ui", "true"),
        ("ui-dir", &folder),
        ("zones-dir", &zones),
    ];
    let is_switch = |name: &str| {
        ["server", "log-json", "enable-script-checks", "enable-local-script-checks", "ui"]
            .contains(&name)
    };
    let joined = flags.map(|(name, value)| vec![format!("--{name}={value}")]);
    // As in Go, a boolean flag only accepts a value after `=`.
    let separate = flags.map(|(name, value)| {
        if is_switch(name) {
            vec![format!("-{name}={value}")]
        } else {
            vec![format!("-{name}"), value.to_owned()]
        }
    });
    for args in [joined, separate] {
        let agent = TestAgent::dev().args(args.concat()).start();
        let own: Value = serde_json::from_str(&agent.http_ok("GET", "/v1/agent/self", "")).unwrap();
        assert_eq!(own["Config"]["Datacenter"], "dc9");
        assert_eq!(own["Config"]["NodeName"], "flagged");
        assert_eq!(own["Config"]["NodeID"], "aaaaaaaa-2222-3333-4444-555555555555");
        assert_eq!(fs::read_to_string(&pid_file).unwrap().trim(), agent.pid().to_string());
        assert_eq!(own["DebugConfig"]["UIDir"], *folder);
        agent.signal(Signal::SIGTERM);
        let (status, log) = agent.wait();
        assert_eq!(status.code(), Some(0), "{log}");
        assert!(!Path::new(&pid_file).exists());
    }
}

/// The expected values are those that Consul returns.
#[test]
fn advertise_addresses_set_tagged_addresses() {
    let cases = [
        (
            "",
            r#"{"lan":"127.0.0.1","lan_ipv4":"127.0.0.1","wan":"127.0.0.1","wan_ipv4":"127.0.0.1"}"#,
        ),
        (
            r#"advertise_addr_wan = "9.9.9.9""#,
            r#"{"lan":"127.0.0.1","lan_ipv4":"127.0.0.1","wan":"9.9.9.9","wan_ipv4":"9.9.9.9"}"#,
        ),
        (
            r#"advertise_addr_wan = "2600::9""#,
            r#"{"lan":"127.0.0.1","lan_ipv4":"127.0.0.1","wan":"2600::9","wan_ipv6":"2600::9"}"#,
        ),
        (
            "advertise_addr = \"2600::5\"\nadvertise_addr_wan_ipv4 = \"9.9.9.4\"",
            r#"{"lan":"2600::5","lan_ipv6":"2600::5","wan":"2600::5","wan_ipv4":"9.9.9.4","wan_ipv6":"2600::5"}"#,
        ),
    ];
    for (setting, expected) in cases {
        let agent = TestAgent::dev().args(["-hcl", setting]).start();
        let own: Value = serde_json::from_str(&agent.http_ok("GET", "/v1/agent/self", "")).unwrap();
        assert_eq!(own["DebugConfig"]["TaggedAddresses"].to_string(), expected, "{setting}");
    }
}

#[test]
fn data_dir_is_locked_by_one_agent() {
    let dir = tempfile::tempdir().unwrap();
    let first = TestAgent::server(dir.path()).start();
    let (status, output) = TestAgent::server(dir.path()).expect_start_failure();
    assert_eq!(status.code(), Some(1));
    assert!(output.contains("owned by") && output.contains(&first.pid().to_string()), "{output}");
}

#[test]
fn second_start_leaves_first_agents_files_intact() {
    let dir = tempfile::tempdir().unwrap();
    let pid_file = dir.path().join("pid");
    let start = |node_id| {
        TestAgent::server(dir.path()).args(["-node-id", node_id, "-pid-file"]).args([&pid_file])
    };
    let first_id = "11111111-1111-1111-1111-111111111111";
    let first = start(first_id).start();
    let (status, output) = start("22222222-2222-2222-2222-222222222222").expect_start_failure();
    assert_eq!(status.code(), Some(1));
    assert!(output.contains("owned by"), "{output}");
    assert_eq!(fs::read_to_string(dir.path().join("node-id")).unwrap(), first_id);
    assert_eq!(fs::read_to_string(&pid_file).unwrap(), format!("{}\n", first.pid()));
}

#[test]
fn new_data_dir_has_owner_only_permissions() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = dir.path().join("new");
    let _agent = TestAgent::server(&data_dir).start();
    for (name, mode) in [("", 0o700), ("raft", 0o700), ("state", 0o700), ("node-id", 0o600)] {
        let found = fs::metadata(data_dir.join(name)).unwrap().permissions().mode() & 0o777;
        assert_eq!(found, mode, "`{name}` has {found:o}");
    }
}

#[test]
fn data_dir_with_newer_format_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let agent = TestAgent::server(dir.path()).start();
    agent.signal(Signal::SIGTERM);
    agent.wait();
    let format = find_file(dir.path(), "format");
    fs::write(&format, "lictor 999\n").unwrap();
    let (status, output) = TestAgent::server(dir.path()).expect_start_failure();
    assert_eq!(status.code(), Some(1));
    assert!(output.contains("999") && output.contains("newer"), "{output}");
}

/// Searches `dir` recursively for a file called `name`.
fn find_file(dir: &Path, name: &str) -> std::path::PathBuf {
    let mut dirs = vec![dir.to_owned()];
    while let Some(folder) = dirs.pop() {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                dirs.push(path);
            } else if path.file_name().is_some_and(|found| found == name) {
                return path;
            }
        }
    }
    panic!("no file {name} below {}", dir.display());
}

#[test]
fn port_in_use_is_named_in_error() {
    let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = tcp.local_addr().unwrap().port().to_string();
    let (status, output) = TestAgent::dev().args(["-http-port", &port]).expect_start_failure();
    assert_eq!(status.code(), Some(1));
    assert!(output.contains(&format!("127.0.0.1:{port}")) && output.contains("hint:"), "{output}");
    let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
    let port = udp.local_addr().unwrap().port().to_string();
    let (status, output) = TestAgent::dev().args(["-dns-port", &port]).expect_start_failure();
    assert_eq!(status.code(), Some(1));
    assert!(output.contains(&format!("127.0.0.1:{port}")), "{output}");
}

#[test]
fn dev_mode_writes_no_files() {
    let dir = tempfile::tempdir().unwrap();
    let child = Command::new(env!("CARGO_BIN_EXE_lictor"))
        .args(["agent", "-dev", "-http-port", "0", "-dns-port", "0", "-server-port", "0"])
        .args(["-serf-lan-port", "0"])
        .current_dir(dir.path())
        .env("HOME", dir.path())
        .env("TMPDIR", dir.path())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut child = child;
    let mut lines = std::io::BufRead::lines(std::io::BufReader::new(child.stdout.take().unwrap()));
    assert!(lines.any(|line| line.unwrap() == "==> Consul agent running!"));
    assert!(lines.any(|line| line.unwrap().contains("==> ready:")));
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    child.kill().unwrap();
    child.wait().unwrap();
}

#[test]
fn systemd_is_notified_of_start_reload_and_stop() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    let expect = |expected: &str| {
        let mut message = [0; 1_024];
        let length = socket.recv(&mut message).unwrap();
        let text = String::from_utf8_lossy(&message[..length]).into_owned();
        let (timestamps, fields): (Vec<&str>, Vec<&str>) =
            text.lines().partition(|line| line.starts_with("MONOTONIC_USEC="));
        assert_eq!(fields.join(" "), expected);
        // systemd ignores a `RELOADING=1` notification without a `MONOTONIC_USEC` timestamp.
        assert_eq!(timestamps.len(), usize::from(expected.contains("RELOADING=1")), "{text}");
    };
    let config = dir.path().join("config.json");
    fs::write(&config, "{}").unwrap();
    let environment = format!("NOTIFY_SOCKET={}", path.display());
    let agent = TestAgent::dev()
        .args(["-config-file"])
        .args([&config])
        .with_wrapper(["env", &environment])
        .start();
    expect("READY=1 STATUS=ready");
    agent.signal(Signal::SIGHUP);
    expect("RELOADING=1");
    expect("READY=1 STATUS=ready");
    agent.http_ok("PUT", "/v1/agent/reload", "");
    expect("RELOADING=1");
    expect("READY=1 STATUS=ready");
    fs::write(&config, "{\n  no").unwrap();
    agent.signal(Signal::SIGHUP);
    expect("RELOADING=1");
    let refused = agent.wait_for_line("the configuration was not reloaded");
    let reason = refused.split_once("reloaded: ").unwrap().1.split_once("; hint:").unwrap().0;
    expect(&format!("READY=1 STATUS=ready; the last reload was refused: {reason}"));
    agent.signal(Signal::SIGTERM);
    expect("STOPPING=1 STATUS=stopping");
}

#[test]
fn malformed_requests_do_not_affect_other_clients() {
    let agent = TestAgent::dev().start();
    for bytes in
        [&b"GET"[..], b"\0\0\0\0", b"PUT /v1/kv/a HTTP/1.1\r\nContent-Length: 100\r\n\r\nhalf"]
    {
        let mut stream = TcpStream::connect(agent.http).unwrap();
        stream.write_all(bytes).unwrap();
    }
    let deep = "[".repeat(10_000);
    let (status, _) = agent.http("PUT", "/v1/agent/service/register", deep.as_bytes());
    assert_eq!(status, 400);
    let (status, _) = http_request(agent.http, "PUT", "/v1/kv/big", &vec![b'x'; 512 * 1024 + 1]);
    assert_eq!(status, 413);
    assert_eq!(kv_value(&agent, "a"), None);
    agent.http_ok("PUT", "/v1/kv/a", "b");
    assert_eq!(kv_value(&agent, "a").as_deref(), Some("b"));
}

#[test]
fn agent_is_ready_with_coordinates_disabled() {
    let agent = TestAgent::dev().args(["-hcl", "disable_coordinates = true"]).start();
    // Make a catalog change, which would also cause the coordinate to be published if it were
    // enabled.
    agent.http_ok("PUT", "/v1/agent/service/register", r#"{"Name": "web"}"#);
    let own = serde_json::from_str::<Value>(&agent.http_ok("GET", "/v1/agent/self", "")).unwrap();
    assert_eq!(own["Coord"], Value::Null);
    let nodes = agent.http_ok("GET", "/v1/coordinate/nodes", "");
    assert_eq!(nodes.trim(), "[]");
}

#[test]
fn translate_wan_addrs_sets_response_header() {
    let agent = TestAgent::dev().args(["-hcl", "translate_wan_addrs = true"]).start();
    let other = TestAgent::dev().start();
    for (method, path) in [
        ("GET", "/v1/catalog/nodes"),
        ("GET", "/v1/status/leader"),
        ("GET", "/v1/kv/nothing"),
        ("POST", "/v1/kv/nothing"),
    ] {
        let has_header = |agent: &TestAgent| {
            let mut stream = TcpStream::connect(agent.http).unwrap();
            let head = format!("{method} {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
            stream.write_all(head.as_bytes()).unwrap();
            let response = std::io::read_to_string(stream).unwrap().to_ascii_lowercase();
            response.contains("\r\nx-consul-translate-addresses: true\r\n")
        };
        assert_eq!((has_header(&agent), has_header(&other)), (true, false), "{method} {path}");
    }
}

#[test]
fn panic_logs_one_line_and_exits_with_error() {
    // Tokio panics on this value, which triggers a panic without involving lictor's own settings.
    let (status, output) =
        TestAgent::dev().with_wrapper(["env", "TOKIO_WORKER_THREADS=0"]).expect_start_failure();
    assert_eq!(status.code(), Some(101), "{output}");
    let message = "[ERROR] agent: the program panicked and is exiting; please report it with this line, and start it again: ";
    assert!(output.contains(message) && output.lines().count() == 1, "{output}");
}
