#![expect(clippy::disallowed_methods, reason = "test servers stop with the test's runtime")]

mod resolver;

mod http2;

mod redirects;

mod docker;

mod systemd;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use expect_test::{Expect, expect};
use lictor_base::model::definition::{Probe, ProbeTiming};
use lictor_base::model::health::HealthStatus;
use lictor_base::network::Network;
use lictor_base::tls::AgentTls;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream, UdpSocket};

use super::output::OutputTail;
use super::{NetworkProber, ProbeResult, Prober, truncate_output};
use crate::fixture::{self, wait_for_exit};

/// Timeout for probes that are not expected to time out.
const LONG_TIMEOUT: Duration = Duration::from_secs(20);

/// Timeout for probes that are expected to time out.
const SHORT_TIMEOUT: Duration = Duration::from_millis(300);

async fn run_probe(probe: Probe, output_bytes_max: usize) -> ProbeResult {
    run_probe_with(
        &NetworkProber::new("", AgentTls::default(), Network::System),
        probe,
        output_bytes_max,
    )
    .await
}

async fn run_probe_with(
    prober: &NetworkProber,
    probe: Probe,
    output_bytes_max: usize,
) -> ProbeResult {
    let definition = std::sync::Arc::new(fixture::check("c", probe));
    prober.run(definition, output_bytes_max).await.unwrap()
}

fn timing(timeout: Duration) -> ProbeTiming {
    ProbeTiming { interval: Duration::from_secs(60), timeout }
}

/// Compares a probe result with `expected`, replacing the ephemeral `address` with `TARGET`.
fn check(result: &ProbeResult, address: Option<SocketAddr>, expected: &Expect) {
    let output = match address {
        Some(address) => result.output.replace(&address.to_string(), "TARGET"),
        None => result.output.clone(),
    };
    expected.assert_eq(&format!("{} {output:?}", result.status));
}

/// Spawns a server that reads an HTTP request from each connection, then passes both to `serve`.
async fn spawn_server<S, F>(serve: S) -> SocketAddr
where
    S: Fn(TcpStream, String) -> F + Send + 'static,
    F: Future<Output = ()> + Send + 'static,
{
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = Vec::new();
            let mut buffer = [0; 1024];
            // In these tests only PUT requests have a body, and it is always `hello`.
            let end = |request: &[u8]| {
                let end: &[u8] = if request.starts_with(b"PUT") { b"hello" } else { b"\r\n\r\n" };
                request.ends_with(end)
            };
            while !end(&request) {
                let count = stream.read(&mut buffer).await.unwrap_or(0);
                if count == 0 {
                    break;
                }
                request.extend(&buffer[..count]);
            }
            let request = String::from_utf8_lossy(&request).into_owned();
            tokio::spawn(serve(stream, request));
        }
    });
    address
}

/// Spawns a server that responds to every request with `bytes`.
async fn spawn_fixed_server(bytes: &'static [u8]) -> SocketAddr {
    spawn_server(move |mut stream, _| async move {
        let _ = stream.write_all(bytes).await;
    })
    .await
}

/// Returns a loopback address that has no listener.
fn unused_address() -> SocketAddr {
    // The socket never listens, because a process that another test is starting may inherit it.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    socket.local_addr().unwrap()
}

fn http_probe(address: SocketAddr, timeout: Duration) -> Probe {
    Probe::Http {
        url: format!("http://{address}/x"),
        method: String::new(),
        header: BTreeMap::new(),
        body: String::new(),
        tls_skip_verify: false,
        tls_server_name: None,
        disable_redirects: false,
        stays_at_origin: false,
        timing: timing(timeout),
    }
}

#[tokio::test]
async fn http_codes_map_to_statuses_as_in_consul() {
    let cases: [(&[u8], Expect); 6] = [
        (
            b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\na\xffb",
            expect![[r#"passing "HTTP GET http://TARGET/x: 200 OK Output: a�b""#]],
        ),
        (
            b"HTTP/1.1 204 No Content\r\n\r\n",
            expect![[r#"passing "HTTP GET http://TARGET/x: 204 No Content Output: ""#]],
        ),
        (
            b"HTTP/1.1 429 Slow\r\nContent-Length: 0\r\n\r\n",
            expect![[r#"warning "HTTP GET http://TARGET/x: 429 Too Many Requests Output: ""#]],
        ),
        (
            b"HTTP/1.1 500 Oops\r\nContent-Length: 4\r\n\r\nbody",
            expect![[
                r#"critical "HTTP GET http://TARGET/x: 500 Internal Server Error Output: body""#
            ]],
        ),
        (
            b"SSH-2.0-OpenSSH_9.2\r\n",
            expect![[
                r#"critical "HTTP GET http://TARGET/x: invalid HTTP version parsed; correct the response, or use a `tcp` or script check""#
            ]],
        ),
        (
            b"HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\ncut",
            expect![[r#"passing "HTTP GET http://TARGET/x: 200 OK Output: cut""#]],
        ),
    ];
    for (bytes, expected) in cases {
        let address = spawn_fixed_server(bytes).await;
        check(&run_probe(http_probe(address, LONG_TIMEOUT), 4096).await, Some(address), &expected);
    }
}

#[tokio::test]
async fn http_check_sends_configured_request_and_closes() {
    let address = spawn_server(|mut stream, request| async move {
        let mut lines: Vec<&str> = request.lines().filter(|line| !line.is_empty()).collect();
        lines.sort_unstable();
        let body = lines.join("\n");
        let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", body.len());
        let _ = stream.write_all(format!("{head}{body}").as_bytes()).await;
    })
    .await;
    let Probe::Http { url, tls_skip_verify, timing, .. } = http_probe(address, LONG_TIMEOUT) else {
        return;
    };
    let header = [
        ("X-Two".to_owned(), vec!["1".to_owned(), "2".to_owned()]),
        ("Host".to_owned(), vec!["other.example".to_owned()]),
    ];
    let cases = [
        (
            ("PUT", "hello", BTreeMap::from(header)),
            expect![[
                r#"passing "HTTP PUT http://TARGET/x: 200 OK Output: Accept: text/plain, text/*, */*\nConnection: close\nContent-Length: 5\nHost: other.example\nPUT /x HTTP/1.1\nUser-Agent: Consul Health Check\nX-Two: 1\nX-Two: 2\nhello""#
            ]],
        ),
        (
            ("POST", "", BTreeMap::new()),
            expect![[
                r#"passing "HTTP POST http://TARGET/x: 200 OK Output: Accept: text/plain, text/*, */*\nConnection: close\nContent-Length: 0\nHost: TARGET\nPOST /x HTTP/1.1\nUser-Agent: Consul Health Check""#
            ]],
        ),
    ];
    for ((method, body, header), expected) in cases {
        let url = url.clone();
        let method = method.to_owned();
        let body = body.to_owned();
        let probe = Probe::Http {
            url,
            method,
            header,
            body,
            tls_skip_verify,
            tls_server_name: None,
            disable_redirects: false,
            stays_at_origin: false,
            timing,
        };
        check(&run_probe(probe, 4096).await, Some(address), &expected);
    }
}

#[tokio::test]
async fn redirects_are_followed_up_to_limit() {
    let address = spawn_server(|mut stream, request| async move {
        let head = if request.starts_with("GET /x ") {
            "HTTP/1.1 302 Found\r\nLocation: /y\r\nContent-Length: 0\r\n\r\n"
        } else {
            "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"
        };
        let _ = stream.write_all(head.as_bytes()).await;
    })
    .await;
    assert_eq!(
        run_probe(http_probe(address, LONG_TIMEOUT), 4096).await.status,
        HealthStatus::Passing
    );
    let mut no_redirects = http_probe(address, LONG_TIMEOUT);
    if let Probe::Http { disable_redirects, .. } = &mut no_redirects {
        *disable_redirects = true;
    }
    check(
        &run_probe(no_redirects, 4096).await,
        Some(address),
        &expect![[r#"critical "HTTP GET http://TARGET/x: 302 Found Output: ""#]],
    );
    let endless =
        spawn_fixed_server(b"HTTP/1.1 302 Found\r\nLocation: /x\r\nContent-Length: 0\r\n\r\n")
            .await;
    check(
        &run_probe(http_probe(endless, LONG_TIMEOUT), 4096).await,
        Some(endless),
        &expect![[r#"critical "HTTP GET http://TARGET/x: too many redirects""#]],
    );
}

#[tokio::test]
async fn long_body_is_discarded_without_a_reset() {
    let (sender, mut results) = tokio::sync::mpsc::channel(1);
    let address = spawn_server(move |mut stream, _| {
        let sender = sender.clone();
        async move {
            let response = [b"HTTP/1.1 200 OK\r\n\r\n".to_vec(), vec![b'x'; 16 << 20]].concat();
            sender.send(stream.write_all(&response).await).await.unwrap();
        }
    })
    .await;
    run_probe(http_probe(address, Duration::from_secs(600)), 10).await;
    results.recv().await.unwrap().unwrap();
}

#[tokio::test]
async fn endless_body_is_read_up_to_limit() {
    let address = spawn_server(|mut stream, _| async move {
        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await;
        while stream.write_all(&[b'x'; 4096]).await.is_ok() {}
    })
    .await;
    let result = run_probe(http_probe(address, LONG_TIMEOUT), 10).await;
    check(
        &result,
        Some(address),
        &expect![[r#"passing "HTTP GET http://TARGET/x: 200 OK Output: xxxxxxxxxx""#]],
    );
}

#[tokio::test]
async fn hanging_or_refusing_targets_finish_in_time() {
    let silent = spawn_server(|stream, _| async move {
        std::future::pending::<()>().await;
        drop(stream);
    })
    .await;
    check(
        &run_probe(http_probe(silent, SHORT_TIMEOUT), 4096).await,
        Some(silent),
        &expect![[r#"critical "HTTP GET http://TARGET/x: no answer within 300ms""#]],
    );
    let slow_body = spawn_server(|mut stream, _| async move {
        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nx").await;
        std::future::pending::<()>().await;
    })
    .await;
    check(
        &run_probe(http_probe(slow_body, SHORT_TIMEOUT), 4096).await,
        Some(slow_body),
        &expect![[r#"passing "HTTP GET http://TARGET/x: 200 OK Output: x""#]],
    );
    let refusing = unused_address();
    check(
        &run_probe(http_probe(refusing, LONG_TIMEOUT), 4096).await,
        Some(refusing),
        &expect![[r#"critical "HTTP GET http://TARGET/x: Connection refused (os error 111)""#]],
    );
}

#[tokio::test]
async fn https_to_plaintext_server_is_critical() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        // Respond immediately, because a TLS client never sends a plaintext HTTP request.
        while let Ok((mut stream, _)) = listener.accept().await {
            let _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await;
            let _ = stream.read(&mut [0; 1024]).await;
        }
    });
    for tls_skip_verify in [false, true] {
        let Probe::Http { method, header, body, timing, .. } = http_probe(address, LONG_TIMEOUT)
        else {
            return;
        };
        let url = format!("https://{address}/");
        let probe = Probe::Http {
            url,
            method,
            header,
            body,
            tls_skip_verify,
            tls_server_name: None,
            disable_redirects: false,
            stays_at_origin: false,
            timing,
        };
        let result = run_probe(probe, 4096).await;
        assert_eq!(result.status, HealthStatus::Critical, "{result:?}");
    }
}

#[tokio::test]
async fn invalid_http_url_is_critical() {
    for (url, method) in [("", "GET"), ("http://", "GET"), ("nonsense", "GET"), ("ftp://a/", "GET")]
    {
        let Probe::Http { header, body, tls_skip_verify, .. } =
            http_probe(unused_address(), LONG_TIMEOUT)
        else {
            return;
        };
        let url = url.to_owned();
        let method = method.to_owned();
        let timing = timing(LONG_TIMEOUT);
        let probe = Probe::Http {
            url,
            method,
            header,
            body,
            tls_skip_verify,
            tls_server_name: None,
            disable_redirects: false,
            stays_at_origin: false,
            timing,
        };
        let result = run_probe(probe, 4096).await;
        assert_eq!(result.status, HealthStatus::Critical, "{result:?}");
    }
}

#[tokio::test]
async fn tcp_passes_if_connection_is_accepted() {
    let address = spawn_fixed_server(b"").await;
    let tcp = |address: String| Probe::Tcp { address, tls: None, timing: timing(LONG_TIMEOUT) };
    check(
        &run_probe(tcp(address.to_string()), 4096).await,
        Some(address),
        &expect![[r#"passing "TCP connect TARGET: Success""#]],
    );
    let refusing = unused_address();
    check(
        &run_probe(tcp(refusing.to_string()), 4096).await,
        Some(refusing),
        &expect![[r#"critical "dial tcp TARGET: Connection refused (os error 111)""#]],
    );
    check(
        &run_probe(tcp("no port".to_owned()), 4096).await,
        None,
        &expect![[r#"critical "dial tcp no port: missing port in address, write `host:port`""#]],
    );
}

#[tokio::test]
async fn udp_is_critical_only_if_refused() {
    let udp = |address: SocketAddr, timeout| {
        let address = address.to_string();
        Probe::Udp { address, timing: timing(timeout) }
    };
    let silent = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let address = silent.local_addr().unwrap();
    check(
        &run_probe(udp(address, SHORT_TIMEOUT), 4096).await,
        Some(address),
        &expect![[r#"passing "UDP connect TARGET: Success""#]],
    );
    // A connected socket refuses other senders. A closed one could stay open in a process that
    // another test is starting.
    silent.connect(address).await.unwrap();
    check(
        &run_probe(udp(address, LONG_TIMEOUT), 4096).await,
        Some(address),
        &expect![[r#"critical "dial udp TARGET: Connection refused (os error 111)""#]],
    );
}

fn script_probe(text: &str, timeout: Duration) -> Probe {
    let args = ["/bin/sh", "-c", text].map(str::to_owned).to_vec();
    Probe::Script { args, timing: timing(timeout) }
}

#[tokio::test]
async fn a_program_that_cannot_start_names_the_cause() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("check").display().to_string();
    for (text, program, cause) in [
        (r"#!/bin/sh\r\n", &*path, "CRLF line endings"),
        (r"#!/bin/sh -e\r\n", &path, "CRLF line endings"),
        (r"#!/usr/bin/env sh\r\n", &path, "CRLF line endings"),
        (r"#!/bin/nonesuch\n", &path, "its interpreter is missing"),
        (r"\357\273\277#!/bin/sh\n", &path, "without a byte order mark"),
        ("", "/bin/sh -c true", "each argument as a separate string"),
    ] {
        // If this process wrote the file, another test's child could inherit it and cause ETXTBSY.
        let write = format!("printf '{text}' >'{path}'; chmod +x '{path}'");
        run_probe(script_probe(&write, LONG_TIMEOUT), 4096).await;
        let probe = Probe::Script { args: vec![program.to_owned()], timing: timing(LONG_TIMEOUT) };
        let output = run_probe(probe, 4096).await.output;
        assert!(output.contains(cause), "{text}: {output}");
    }
}

#[tokio::test]
async fn exit_codes_map_to_statuses() {
    let cases = [
        ("echo out; echo err >&2; exit 0", expect![[r#"passing "out\nerr\n""#]]),
        ("exit 1", expect![[r#"warning """#]]),
        ("printf 'a\\377b'; exit 2", expect![[r#"critical "a�b""#]]),
        ("kill -9 $$", expect![[r#"critical """#]]),
    ];
    for (text, expected) in cases {
        check(&run_probe(script_probe(text, LONG_TIMEOUT), 4096).await, None, &expected);
    }
    let missing =
        Probe::Script { args: vec!["/bin/nonesuch".to_owned()], timing: timing(LONG_TIMEOUT) };
    check(
        &run_probe(missing, 4096).await,
        None,
        &expect![[
            r#"critical "cannot run `/bin/nonesuch`: No such file or directory (os error 2)""#
        ]],
    );
    let nothing = Probe::Script { args: Vec::new(), timing: timing(LONG_TIMEOUT) };
    check(
        &run_probe(nothing, 4096).await,
        None,
        &expect![[r#"critical "the check has no program to run""#]],
    );
}

#[tokio::test]
async fn long_script_output_keeps_tail() {
    check(
        &run_probe(script_probe("seq 1 3000", LONG_TIMEOUT), 11).await,
        None,
        &expect![[r#"passing "Captured 11 of 13893 bytes\n...\n\n2999\n3000\n""#]],
    );
    let result = run_probe(script_probe("yes", SHORT_TIMEOUT), 100).await;
    assert!(result.output.len() < 300, "{} bytes", result.output.len());
    assert_eq!(result.status, HealthStatus::Critical);
}

#[tokio::test]
async fn timeout_kills_script_process_group() {
    let dir = tempfile::tempdir().unwrap();
    let pids = dir.path().join("pids");
    // The script starts a child, a grandchild that ignores signals, and an orphaned process.
    let text = format!(
        "sleep 300 & echo $! >>{0}; (trap '' TERM HUP INT; sleep 300 & echo $! >>{0}; wait) & \
         echo $! >>{0}; (sleep 300 & echo $! >>{0}); echo started; wait",
        pids.display()
    );
    let result = run_probe(script_probe(&text, Duration::from_secs(1)), 4096).await;
    check(&result, None, &expect![[r#"critical "Timed out (1s) running check\n\nstarted\n""#]]);
    let pids = fs_err::read_to_string(pids).unwrap();
    assert_eq!(pids.lines().count(), 4, "{pids}");
    wait_for_exit(&pids).await;
}

#[tokio::test]
async fn dropped_run_leaves_no_process() {
    let dir = tempfile::tempdir().unwrap();
    let pids = dir.path().join("pids");
    let text = format!("sleep 300 & echo $! >{0}; echo $$ >>{0}; wait", pids.display());
    let definition = std::sync::Arc::new(fixture::check("c", script_probe(&text, LONG_TIMEOUT)));
    let running = tokio::spawn(
        NetworkProber::new("", AgentTls::default(), Network::System).run(definition, 4096),
    );
    let written = || fs_err::read_to_string(&pids).unwrap_or_default();
    while written().lines().count() < 2 {
        tokio::task::yield_now().await;
    }
    running.abort();
    assert!(running.await.is_err());
    wait_for_exit(&written()).await;
}

#[tokio::test]
async fn script_daemon_is_not_waited_for() {
    let result = run_probe(script_probe("sleep 2 & echo done", LONG_TIMEOUT), 4096).await;
    check(&result, None, &expect![[r#"passing "done\n""#]]);
}

#[test]
fn output_is_truncated_as_in_consul() {
    let tail = |chunks: &[&[u8]], bytes_max| {
        let mut tail = OutputTail::new(bytes_max);
        for chunk in chunks {
            tail.push(chunk);
        }
        tail.text_with_truncation_message()
    };
    assert_eq!(tail(&[b"abc", b"def"], 6), "abcdef");
    assert_eq!(tail(&[b"abc", b"def", b"g"], 4), "Captured 4 of 7 bytes\n...\ndefg");
    assert_eq!(tail(&[b"abcdefghij"], 2), "Captured 2 of 10 bytes\n...\nij");
    assert_eq!(tail(&[b"abc"], 0), "Captured 0 of 3 bytes\n...\n");
    assert_eq!(truncate_output("abc".into(), 3), "abc");
    assert_eq!(truncate_output("abcd".into(), 3), "abc ... (captured 3 of 4 bytes)");
    assert_eq!(truncate_output("aé".into(), 2), "a ... (captured 1 of 3 bytes)");
}
