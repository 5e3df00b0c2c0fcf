//! Tests health checks, maintenance mode and catalog sync in a real agent, by their effect on DNS.
//!
//! Tests wait for a check's status with a blocking query, then query DNS. Checks run at most once a
//! second, so each status change takes up to a second.

mod target;

mod persistence;

mod scheduling;

mod kinds;

mod tls;

use std::net::{TcpListener, UdpSocket};

use fs_err as fs;
use lictor_dns::responder::{QueryOptions, build_query, text};
use nix::sys::stat::Mode;
use serde_json::{Value, json};

use self::target::HttpTarget;
use crate::dns::query_udp;
use crate::harness::{TestAgent, http_exchange, wait_until};

/// Repeats a blocking query on `path` until the response satisfies `predicate`, and returns that
/// response.
fn wait_for_json(agent: &TestAgent, path: &str, predicate: impl Fn(&Value) -> bool) -> Value {
    let mut index = 0u64;
    let mut answer = Value::Null;
    let separator = if path.contains('?') { '&' } else { '?' };
    wait_until(&format!("{path} returns the expected result"), || {
        let target = format!("{path}{separator}index={index}&wait=60s");
        let (status, head, body) = http_exchange(agent.http, "GET", &target, b"");
        assert_eq!(status, 200, "{path}: {}", String::from_utf8_lossy(&body));
        answer = serde_json::from_slice(&body).unwrap();
        if predicate(&answer) {
            return true;
        }
        let head = head.to_ascii_lowercase();
        let next = head.lines().find_map(|line| line.strip_prefix("x-consul-index: "));
        let next = next.unwrap().trim().parse().unwrap();
        assert!(index < next, "{path} still returns {answer}");
        index = next;
        false
    });
    answer
}

/// Waits until the first check of `service` has `status`, and returns the check's output.
fn wait_for_check(agent: &TestAgent, service: &str, status: &str) -> String {
    let path = format!("/v1/health/checks/{service}");
    let checks = wait_for_json(agent, &path, |checks| checks[0]["Status"] == status);
    checks[0]["Output"].as_str().unwrap().to_owned()
}

/// Sends an A query and returns a one-line summary: rcode, addresses and extended DNS error.
fn dig(agent: &TestAgent, name: &str) -> String {
    let question = build_query(name, "A", &QueryOptions::default(), 7).unwrap();
    let formatted = text::normalize_for_comparison(&text::format_message(
        &query_udp(agent.dns, &question).unwrap(),
    ));
    let mut summary = String::new();
    for line in formatted.lines() {
        let words: Vec<&str> = line.split(' ').collect();
        match words.as_slice() {
            ["status", code, ..] => summary.push_str(code.trim_end_matches(',')),
            ["answer", _, _, _, _, address] => summary.extend([" ", address]),
            ["ede", ..] => summary.extend(["; ", line]),
            _ => {}
        }
    }
    summary
}

fn register_service(agent: &TestAgent, service: &Value) {
    agent.http_ok("PUT", "/v1/agent/service/register", &service.to_string());
}

fn only_passing_agent() -> TestAgent {
    TestAgent::dev().args(["-hcl", "dns_config { only_passing = true }"]).start()
}

/// Makes the agent sync a check's output to the catalog even if its status is unchanged.
const SYNC_OUTPUT_ARGS: [&str; 2] = ["-hcl", "check_update_interval = \"0s\""];

/// The expected `dig` summaries for a service with one instance, depending on the status of its
/// check.
const DNS_PASSING: &str = "NOERROR 127.0.0.1";
const DNS_CRITICAL: &str = "NXDOMAIN; ede 0 Other: 0 of 1 instances passing";
const DNS_WARNING: &str = "NXDOMAIN; ede 0 Other: 0 of 1 instances passing, 1 warning";

#[test]
fn http_check_status_determines_dns_answer() {
    let target = HttpTarget::plain();
    let agent = TestAgent::dev().start();
    let strict = only_passing_agent();
    let check = json!({
        "HTTP": format!("http://{}/health?x=1", target.address), "Method": "POST",
        "Header": { "X-Probe": ["one", "two"], "Host": ["probe.example"] }, "Body": "are you there",
        "Interval": "10ms", "Timeout": "9s",
    });
    target.set_status(503);
    for agent in [&agent, &strict] {
        register_service(agent, &json!({ "Name": "web", "Port": 80, "Check": check }));
        assert_eq!(dig(agent, "web.service.consul"), DNS_CRITICAL, "the check has not passed yet");
    }
    let cases = [
        (200, "passing", DNS_PASSING, DNS_PASSING),
        (429, "warning", DNS_PASSING, DNS_WARNING),
        (503, "critical", DNS_CRITICAL, DNS_CRITICAL),
        (204, "passing", DNS_PASSING, DNS_PASSING),
    ];
    for (code, status, usual, with_only_passing) in cases {
        target.set_status(code);
        for (agent, expected) in [(&agent, usual), (&strict, with_only_passing)] {
            let output = wait_for_check(agent, "web", status);
            assert!(output.contains(&format!("{code} ")), "{output}");
            assert_eq!(dig(agent, "web.service.consul"), expected, "{code}");
        }
    }
    let request = target.requests.recv().unwrap();
    let lower = request.to_ascii_lowercase();
    assert!(request.starts_with("POST /health?x=1 HTTP/1.1\r\n"), "{request}");
    assert!(request.ends_with("\r\n\r\nare you there"), "{request}");
    for line in ["x-probe: one\r\n", "x-probe: two\r\n", "host: probe.example\r\n"] {
        assert!(lower.contains(line), "{line} in {request}");
    }
}

#[test]
fn untrusted_certificate_passes_only_with_skip_verify() {
    let target = HttpTarget::tls();
    let agent = TestAgent::dev().args(SYNC_OUTPUT_ARGS).start();
    for (name, skip) in [("trusting", true), ("careful", false)] {
        let url = format!("https://{}/", target.address);
        let check = json!({ "HTTP": url, "Interval": "1s", "TLSSkipVerify": skip });
        register_service(&agent, &json!({ "Name": name, "Port": 443, "Check": check }));
    }
    wait_for_check(&agent, "trusting", "passing");
    assert_eq!(dig(&agent, "trusting.service.consul"), DNS_PASSING);
    let path = "/v1/health/checks/careful";
    let checks = wait_for_json(&agent, path, |checks| checks[0]["Output"] != "");
    assert_eq!(checks[0]["Status"], "critical");
    assert!(checks[0]["Output"].as_str().unwrap().contains("certificate"), "{checks}");
    assert_eq!(dig(&agent, "careful.service.consul"), DNS_CRITICAL);
}

#[test]
fn tcp_and_udp_checks_track_socket_state() {
    let agent = TestAgent::dev().start();
    let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
    let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
    let tcp_address = tcp.local_addr().unwrap();
    let udp_address = udp.local_addr().unwrap();
    let check = json!({ "TCP": tcp_address.to_string(), "Interval": "1s" });
    register_service(&agent, &json!({ "Name": "tcp", "Port": 1, "Check": check }));
    let check = json!({ "UDP": udp_address.to_string(), "Interval": "1s", "Timeout": "200ms" });
    register_service(&agent, &json!({ "Name": "udp", "Port": 1, "Check": check }));
    let assert_both = |status: &str, expected: &str| {
        for name in ["tcp", "udp"] {
            wait_for_check(&agent, name, status);
            assert_eq!(dig(&agent, &format!("{name}.service.consul")), expected);
        }
    };
    assert_both("passing", DNS_PASSING);
    drop((tcp, udp));
    assert_both("critical", DNS_CRITICAL);
    let _open = (TcpListener::bind(tcp_address).unwrap(), UdpSocket::bind(udp_address).unwrap());
    assert_both("passing", DNS_PASSING);
}

#[test]
fn script_exit_code_sets_status() {
    let dir = tempfile::tempdir().unwrap();
    let code = dir.path().join("code");
    fs::write(&code, "0").unwrap();
    let agent = TestAgent::dev().args(["-enable-script-checks"]).start();
    let script = format!("echo said; exit $(cat {})", code.display());
    let check = json!({ "Args": ["sh", "-c", script], "Interval": "1s" });
    register_service(&agent, &json!({ "Name": "web", "Port": 80, "Check": check }));
    let cases = [
        ("0", "passing", DNS_PASSING),
        ("1", "warning", DNS_PASSING),
        ("7", "critical", DNS_CRITICAL),
    ];
    for (exit, status, expected) in cases {
        // Write and rename, so that the script never reads a partial file.
        let temp_file = dir.path().join("beside");
        fs::write(&temp_file, exit).unwrap();
        fs::rename(&temp_file, &code).unwrap();
        assert_eq!(wait_for_check(&agent, "web", status), "said\n");
        assert_eq!(dig(&agent, "web.service.consul"), expected);
    }
}

#[test]
#[cfg(target_os = "linux")]
fn threads_and_scripts_may_use_all_processors() {
    use nix::sched::{CpuSet, sched_getaffinity};
    use nix::unistd::Pid;

    let agent = TestAgent::dev().args(["-enable-script-checks"]).start();
    let allowed = |status: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"));
        line.unwrap().trim().to_owned()
    };
    let all = allowed(&fs::read_to_string("/proc/self/status").unwrap());
    let threads = fs::read_dir(format!("/proc/{}/task", agent.pid())).unwrap();
    // A thread may exit while the directory is being read.
    let threads = threads.filter_map(|t| fs::read_to_string(t.unwrap().path().join("status")).ok());
    for status in threads {
        assert_eq!(allowed(&status), all, "{status}");
    }
    let set = sched_getaffinity(Pid::from_raw(0)).unwrap();
    let count = (0..CpuSet::count()).filter(|number| set.is_set(*number).unwrap()).count();
    let agent_self: Value =
        serde_json::from_str(&agent.http_ok("GET", "/v1/agent/self", "")).unwrap();
    assert_eq!(agent_self["Stats"]["runtime"]["cpu_count"], count.to_string());
    let check = json!({ "Args": ["sh", "-c", "cat /proc/self/status"], "Interval": "1s" });
    register_service(&agent, &json!({ "Name": "web", "Port": 80, "Check": check }));
    assert_eq!(allowed(&wait_for_check(&agent, "web", "passing")), all);
}

#[test]
fn script_checks_require_the_matching_flag() {
    let dir = tempfile::tempdir().unwrap();
    let check = json!({ "id": "s", "name": "s", "args": ["true"], "interval": "1s" });
    fs::write(dir.path().join("s.json"), json!({ "check": check }).to_string()).unwrap();
    let (status, output) =
        TestAgent::dev().args(["-config-dir"]).args([dir.path()]).expect_start_failure();
    assert_eq!(status.code(), Some(1));
    assert!(
        output.contains("s.json:1:10: check `s` runs a program, and scripts are disabled"),
        "{output}"
    );
    let agent = TestAgent::dev()
        .args(["-enable-local-script-checks", "-config-dir"])
        .args([dir.path()])
        .start();
    wait_for_json(&agent, "/v1/health/node/n1", |checks| {
        checks.as_array().unwrap().iter().any(|c| c["CheckID"] == "s" && c["Status"] == "passing")
    });
    let service = json!({ "Name": "web", "Check": { "Args": ["true"], "Interval": "1s" } });
    for (path, body) in [
        ("/v1/agent/check/register", json!({ "Name": "x", "Args": ["true"], "Interval": "1s" })),
        ("/v1/agent/service/register", service),
    ] {
        let (status, body) = agent.http("PUT", path, body.to_string().as_bytes());
        let body = String::from_utf8_lossy(&body).into_owned();
        assert_eq!(status, 500, "{body}");
        let reason = "Scripts are disabled on this agent from remote calls; to enable, configure \
            'enable_script_checks' to true";
        assert!(body.contains(reason), "{body}");
    }
    assert!(dig(&agent, "web.service.consul").starts_with("NXDOMAIN"));
}

#[test]
fn script_timeout_kills_its_process_group() {
    let dir = tempfile::tempdir().unwrap();
    let pipe = dir.path().join("pipe");
    nix::unistd::mkfifo(&pipe, Mode::S_IRWXU).unwrap();
    let agent = TestAgent::dev().args(["-enable-script-checks"]).args(SYNC_OUTPUT_ARGS).start();
    // Both processes hold the pipe open, so the reader sees EOF only after both have exited.
    let script = format!("exec 9>{}; sleep 1000 & sleep 1000", pipe.display());
    let check = json!({ "Args": ["sh", "-c", script], "Interval": "1s", "Timeout": "300ms" });
    register_service(&agent, &json!({ "Name": "web", "Port": 80, "Check": check }));
    assert_eq!(fs::read(&pipe).unwrap(), b"", "EOF means that the process group has exited");
    let path = "/v1/health/checks/web";
    let checks = wait_for_json(&agent, path, |checks| checks[0]["Output"] != "");
    assert_eq!(checks[0]["Output"], "Timed out (300ms) running check\n\n");
    assert_eq!(dig(&agent, "web.service.consul"), DNS_CRITICAL);
}

#[test]
fn alias_check_mirrors_its_target() {
    let agent = TestAgent::dev().start();
    let ttl = json!({ "CheckID": "db-ttl", "TTL": "1h" });
    register_service(&agent, &json!({ "Name": "db", "Port": 1, "Check": ttl }));
    register_service(
        &agent,
        &json!({ "Name": "web", "Port": 1, "Check": { "AliasService": "db" } }),
    );
    register_service(
        &agent,
        &json!({ "Name": "top", "Port": 1, "Check": { "AliasService": "web" } }),
    );
    let cases = [
        ("pass", DNS_PASSING),
        ("fail", DNS_CRITICAL),
        ("warn", DNS_PASSING),
        ("fail", DNS_CRITICAL),
    ];
    for (action, expected) in cases {
        agent.http_ok("PUT", &format!("/v1/agent/check/{action}/db-ttl"), "");
        for name in ["db", "web", "top"] {
            assert_eq!(dig(&agent, &format!("{name}.service.consul")), expected, "{name} {action}");
        }
    }
}

#[test]
fn expired_ttl_check_is_critical() {
    let agent = TestAgent::dev().start();
    let check = json!({ "CheckID": "t", "TTL": "1s", "Status": "passing" });
    register_service(&agent, &json!({ "Name": "web", "Port": 80, "Check": check }));
    assert_eq!(wait_for_check(&agent, "web", "critical"), "TTL expired");
    assert_eq!(dig(&agent, "web.service.consul"), DNS_CRITICAL);
    agent.http_ok("PUT", "/v1/agent/check/pass/t?note=back", "");
    assert_eq!(dig(&agent, "web.service.consul"), DNS_PASSING);
    let output = wait_for_check(&agent, "web", "critical");
    assert_eq!(output, "TTL expired (last output before timeout follows): back");
}

#[test]
fn extended_error_counts_excluded_instances() {
    let agent = only_passing_agent();
    for (id, address) in [("a", "192.0.2.1"), ("b", "192.0.2.2"), ("c", "192.0.2.3")] {
        let check = json!({ "CheckID": id, "TTL": "1h", "Status": "passing" });
        let service = json!({ "ID": id, "Name": "web", "Address": address, "Check": check });
        register_service(&agent, &service);
    }
    let update_and_dig = |action: &str| {
        agent.http_ok("PUT", &format!("/v1/agent/check/{action}"), "");
        dig(&agent, "web.service.consul")
    };
    assert_eq!(update_and_dig("fail/a"), "NOERROR 192.0.2.2 192.0.2.3");
    assert_eq!(update_and_dig("fail/b"), "NOERROR 192.0.2.3");
    assert_eq!(
        update_and_dig("warn/c"),
        "NXDOMAIN; ede 0 Other: 0 of 3 instances passing, 1 warning"
    );
    assert_eq!(update_and_dig("fail/c"), "NXDOMAIN; ede 0 Other: 0 of 3 instances passing");
    assert_eq!(update_and_dig("pass/b"), "NOERROR 192.0.2.2");
}
