//! Tests the less common check types in a real agent: gRPC, H2PING, Docker and OS service.

use fs_err as fs;
use std::io::{Read, Write};
use std::net::SocketAddr;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use bytes::Bytes;
use hyper::Response;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::json;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

use super::{DNS_CRITICAL, DNS_PASSING, dig, register_service, wait_for_check};
use crate::harness::TestAgent;

/// A gRPC health server, with or without TLS.
struct GrpcHealthServer {
    address: SocketAddr,
    /// The serving status to report, as its protobuf enum value.
    state: Arc<AtomicU8>,
    _runtime: Runtime,
}

const SERVING: u8 = 1;
const NOT_SERVING: u8 = 2;

impl GrpcHealthServer {
    fn start(acceptor: Option<TlsAcceptor>) -> Self {
        let runtime = Runtime::new().unwrap();
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let address = listener.local_addr().unwrap();
        let state = Arc::new(AtomicU8::new(SERVING));
        let serving_status = Arc::clone(&state);
        runtime.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let acceptor = acceptor.clone();
                let serving_status = Arc::clone(&serving_status);
                connections.spawn(async move {
                    match acceptor {
                        None => serve_grpc_health(stream, &serving_status).await,
                        Some(acceptor) => {
                            if let Ok(stream) = acceptor.accept(stream).await {
                                serve_grpc_health(stream, &serving_status).await;
                            }
                        }
                    }
                });
            }
        });
        Self { address, state, _runtime: runtime }
    }
}

async fn serve_grpc_health(
    stream: impl tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin,
    serving_status: &AtomicU8,
) {
    let Ok(mut connection) = h2::server::handshake(stream).await else { return };
    while let Some(Ok((request, mut respond))) = connection.accept().await {
        assert_eq!(request.uri().path(), "/grpc.health.v1.Health/Check");
        let head = Response::builder().header("content-type", "application/grpc").body(()).unwrap();
        let mut stream = respond.send_response(head, false).unwrap();
        let message = [0, 0, 0, 0, 2, 0x08, serving_status.load(Ordering::SeqCst)];
        stream.send_data(Bytes::copy_from_slice(&message), false).unwrap();
        let trailers = [("grpc-status".parse().unwrap(), "0".parse().unwrap())];
        stream.send_trailers(trailers.into_iter().collect()).unwrap();
    }
}

const CERTIFICATE: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/tls/probe.example.pem");
const KEY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/tls/probe.example.key");

/// Contains a fake `systemctl` that reports a unit's name as its state.
const FAKE_SYSTEMCTL_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/systemctl");

fn tls_acceptor() -> TlsAcceptor {
    let certificate = CertificateDer::from_pem_file(CERTIFICATE).unwrap();
    let provider = Arc::new(lictor_base::tls::ring_provider());
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate], PrivateKeyDer::from_pem_file(KEY).unwrap())
        .unwrap();
    config.alpn_protocols = vec![b"h2".to_vec()];
    TlsAcceptor::from(Arc::new(config))
}

#[test]
fn grpc_serving_status_determines_dns_answer() {
    let health = GrpcHealthServer::start(None);
    let agent = TestAgent::dev().start();
    let target = format!("{}/pkg.Web", health.address);
    let check = json!({ "GRPC": target, "Interval": "1s" });
    register_service(&agent, &json!({ "Name": "web", "Port": 80, "Check": check }));
    let cases = [
        (SERVING, "passing", DNS_PASSING),
        (NOT_SERVING, "critical", DNS_CRITICAL),
        (SERVING, "passing", DNS_PASSING),
    ];
    for (state, status, expected) in cases {
        health.state.store(state, Ordering::SeqCst);
        wait_for_check(&agent, "web", status);
        assert_eq!(dig(&agent, "web.service.consul"), expected);
    }
}

#[test]
fn certificate_is_verified_against_tls_server_name() {
    let health = GrpcHealthServer::start(Some(tls_acceptor()));
    // Make the test server's certificate the agent's only trusted root.
    let agent =
        TestAgent::dev().with_wrapper(["env", &format!("SSL_CERT_FILE={CERTIFICATE}")]).start();
    let address = health.address.to_string();
    let name = "probe.example";
    let cases = [
        ("ping", json!({ "H2PING": address, "TLSServerName": name }), "passing"),
        ("grpc", json!({ "GRPC": address, "GRPCUseTLS": true, "TLSServerName": name }), "passing"),
        ("trusting", json!({ "H2PING": address, "TLSSkipVerify": true }), "passing"),
        ("plain", json!({ "GRPC": address }), "critical"),
        ("address", json!({ "H2PING": address, "Status": "passing" }), "critical"),
        (
            "other",
            json!({ "H2PING": address, "TLSServerName": "b.example", "Status": "passing" }),
            "critical",
        ),
    ];
    for (name, mut check, status) in cases {
        check["Interval"] = json!("1s");
        check["Timeout"] = json!("5s");
        if name == "plain" {
            check["Status"] = json!("passing");
        }
        register_service(&agent, &json!({ "Name": name, "Port": 80, "Check": check }));
        let output = wait_for_check(&agent, name, status);
        let mentions = |word| output.contains(word);
        assert!(status == "passing" || name == "plain" || mentions("certificate"), "{output}");
    }
}

#[test]
fn systemd_unit_state_sets_status() {
    let path = format!("PATH={FAKE_SYSTEMCTL_DIR}:/usr/bin:/bin");
    let agent = TestAgent::dev().with_wrapper(["env", &path]).start();
    let cases = [("active", "passing"), ("reloading", "warning"), ("failed", "critical")];
    for (state, status) in cases {
        let unit = format!("{state}.service");
        // Start from a status that differs from the expected one.
        let before = if status == "critical" { "passing" } else { "critical" };
        let check = json!({ "OSService": unit, "Interval": "1s", "Status": before });
        register_service(&agent, &json!({ "Name": state, "Port": 80, "Check": check }));
        let output = wait_for_check(&agent, state, status);
        assert_eq!(output, format!("Service \"{unit}\" is {state}"));
    }
    assert_eq!(dig(&agent, "active.service.consul"), DNS_PASSING);
    assert_eq!(dig(&agent, "failed.service.consul"), DNS_CRITICAL);
}

/// Serves a fake Docker API on `socket`. Every exec reports the exit code stored in the file
/// `code`.
fn start_fake_docker(socket: &Path, code: &Path) {
    let listener = UnixListener::bind(socket).unwrap();
    let code = code.to_owned();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map_while(Result::ok) {
            let mut request = Vec::new();
            let mut buffer = [0; 1024];
            // A POST body is a single JSON object; the final call has no body.
            let is_complete = |request: &[u8]| {
                let end: &[u8] = if request.starts_with(b"POST ") { b"}" } else { b"\r\n\r\n" };
                request.ends_with(end)
            };
            while !is_complete(&request) {
                match stream.read(&mut buffer).unwrap_or(0) {
                    0 => break,
                    count => request.extend_from_slice(&buffer[..count]),
                }
            }
            let request = String::from_utf8_lossy(&request).into_owned();
            let response = if request.contains("/start ") {
                "HTTP/1.1 200 OK\r\n\r\n\x01\0\0\0\0\0\0\x05said\n".to_owned()
            } else {
                let code = fs::read_to_string(&code).unwrap();
                let body = format!(r#"{{"Id":"e1","ExitCode":{code},"Running":false}}"#);
                format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len())
            };
            let _ = stream.write_all(response.as_bytes());
        }
    });
}

#[test]
fn docker_exit_code_sets_status() {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("docker.sock");
    let code = dir.path().join("code");
    fs::write(&code, "0").unwrap();
    start_fake_docker(&socket, &code);
    let host = format!("DOCKER_HOST=unix://{}", socket.display());
    let agent =
        TestAgent::dev().with_wrapper(["env", &host]).args(["-enable-script-checks"]).start();
    let check = json!({ "DockerContainerID": "web", "Args": ["check"], "Interval": "1s" });
    register_service(&agent, &json!({ "Name": "web", "Port": 80, "Check": check }));
    let cases = [
        ("0", "passing", DNS_PASSING),
        ("1", "warning", DNS_PASSING),
        ("7", "critical", DNS_CRITICAL),
    ];
    for (exit, status, expected) in cases {
        // Write and rename, so that the fake Docker never reads a partial file.
        let temp_file = dir.path().join("beside");
        fs::write(&temp_file, exit).unwrap();
        fs::rename(&temp_file, &code).unwrap();
        assert_eq!(wait_for_check(&agent, "web", status), "said\n");
        assert_eq!(dig(&agent, "web.service.consul"), expected);
    }
}

#[test]
fn docker_checks_require_script_checks_flag() {
    let dir = tempfile::tempdir().unwrap();
    let check = json!({ "name": "s", "docker_container_id": "c", "args": ["a"], "interval": "1s" });
    fs::write(dir.path().join("s.json"), json!({ "check": check }).to_string()).unwrap();
    let (status, output) =
        TestAgent::dev().args(["-config-dir"]).args([dir.path()]).expect_start_failure();
    assert_eq!(status.code(), Some(1));
    assert!(
        output.contains("s.json:1:10: check `s` runs a program, and scripts are disabled"),
        "{output}"
    );
    let local = TestAgent::dev().args(["-enable-local-script-checks"]).start();
    let check = json!({ "Name": "x", "DockerContainerID": "c", "Args": ["a"], "Interval": "1s" });
    let (status, body) =
        local.http("PUT", "/v1/agent/check/register", check.to_string().as_bytes());
    let body = String::from_utf8_lossy(&body).into_owned();
    assert_eq!(status, 500, "{body}");
    assert!(body.contains("Scripts are disabled on this agent from remote calls"), "{body}");
}

#[test]
fn alias_on_a_client_agent_follows_another_node() {
    let server = TestAgent::dev().start();
    let client = server.client_agent("c1").start();
    register_service(&client, &json!({ "Name": "web", "Check": { "AliasNode": "n1" } }));
    wait_for_check(&server, "web", "passing");
    server.http_ok("PUT", "/v1/agent/maintenance?enable=true", "");
    wait_for_check(&server, "web", "critical");
}
