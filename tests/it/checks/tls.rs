//! Tests TLS in health checks: the server name, `tcp_use_tls`, and the agent's own certificates.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use fs_err as fs;
use nix::sys::signal::Signal;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Value, json};

use super::target::HttpTarget;
use super::{SYNC_OUTPUT_ARGS, register_service, wait_for_check, wait_for_json};
use crate::harness::TestAgent;

#[test]
fn the_server_name_is_sent_and_verified() {
    let dir = tempfile::tempdir().unwrap();
    let ca = TestCa::new("system");
    let tls = ca.serve(None);
    let plain = HttpTarget::plain();
    // This listener accepts connections but never responds.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let agent =
        TestAgent::dev().with_wrapper(ca.as_system_root(dir.path())).args(SYNC_OUTPUT_ARGS).start();
    let https = format!("https://{tls}/");
    let other_host = format!("https://localhost:{}/", ca.serve(None).port());
    let named = |url: &str| json!({ "HTTP": url, "TLSServerName": SERVER_NAME });
    let tcp = |address: SocketAddr, name: &str, skip_verify: bool| json!({ "TCP": address, "TCPUseTLS": true, "TLSServerName": name, "TLSSkipVerify": skip_verify });
    let cases = [
        (named(&https), "passing", format!("SNI {SERVER_NAME}, Host: {tls}")),
        (named(&format!("{https}to//")), "passing", format!("SNI {SERVER_NAME}, Host: {tls}")),
        (
            named(&format!("{https}to/{other_host}")),
            "passing",
            format!("SNI {SERVER_NAME}, Host: localhost"),
        ),
        (named(&format!("http://{}/", plain.address)), "passing", "200".into()),
        (json!({ "HTTP": https }), "critical", "not valid for name".into()),
        (json!({ "HTTP": other_host, "TLSServerName": "b.test" }), "critical", "b.test".into()),
        (
            json!({ "HTTP": https, "TLSServerName": "b.test", "TLSSkipVerify": true }),
            "passing",
            "SNI b.test".into(),
        ),
        (json!({ "HTTP": other_host, "TLSSkipVerify": true }), "passing", "SNI localhost".into()),
        (tcp(tls, SERVER_NAME, false), "passing", format!("TCP+TLS connect {tls}: Success")),
        (tcp(tls, "", true), "passing", "Success".into()),
        (tcp(tls, "", false), "critical", "not valid for name".into()),
        (tcp(tls, "b.test", false), "critical", "b.test".into()),
        (tcp(agent.http, "", true), "critical", "TLS handshake".into()),
    ];
    for (number, (check, ..)) in cases.iter().enumerate() {
        register_check(&agent, &format!("s{number}"), check.clone());
    }
    let mut hanging = tcp(silent.local_addr().unwrap(), "", true);
    hanging["Timeout"] = json!("100ms");
    register_check(&agent, "hanging", hanging);
    for (number, (_, status, text)) in cases.iter().enumerate() {
        wait_for_check_output(&agent, &format!("s{number}"), status, text);
    }
    wait_for_check_output(&agent, "hanging", "critical", "i/o timeout after 100ms");
}

#[test]
fn tls_options_from_the_cli_survive_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let ca = TestCa::new("system");
    let tls = ca.serve(None);
    let file = dir.path().join("services.json");
    let service = |name: &str, mut check: Value| {
        check["tls_server_name"] = json!(SERVER_NAME);
        check["interval"] = json!("1s");
        json!({ "name": name, "check": check })
    };
    let services = [
        service("http", json!({ "http": format!("https://{tls}/") })),
        service("tcp", json!({ "tcp": tls, "tcp_use_tls": true })),
    ];
    fs::write(&file, json!({ "services": services }).to_string()).unwrap();
    let start = |root: &TestCa| {
        let server = TestAgent::server(&dir.path().join("data"));
        server.with_wrapper(root.as_system_root(dir.path())).args(SYNC_OUTPUT_ARGS).start()
    };
    let mut agent = start(&ca);
    let mut command = Command::new(env!("CARGO_BIN_EXE_lictor"));
    command.args(["services", "register", "-http-addr", &agent.http.to_string()]).arg(&file);
    assert!(command.output().unwrap().status.success());
    // Check results survive restarts, so each start must change them to prove that the checks ran.
    for (status, next_root) in [("passing", &TestCa::new("other")), ("critical", &ca)] {
        for service in ["http", "tcp"] {
            wait_for_check(&agent, service, status);
        }
        agent.signal(Signal::SIGTERM);
        assert!(agent.wait().0.success());
        agent = start(next_root);
    }
    wait_for_check_output(&agent, "http", "passing", &format!("SNI {SERVER_NAME}"));
    wait_for_check_output(&agent, "tcp", "passing", "TCP+TLS");
}

#[test]
fn checks_use_agent_certificates_and_follow_reloads() {
    let dir = tempfile::tempdir().unwrap();
    let [system, old, new] = ["system", "old", "new"].map(TestCa::new);
    let config = dir.path().join("agent.json");
    let configure = |is_enabled: bool, trusted: &TestCa, issuer: &TestCa| {
        let [ca, cert, key] = ["ca", "cert", "key"].map(|name| dir.path().join(name));
        let (certificate, private_key) = issuer.issue();
        fs::write(&ca, trusted.0.pem()).unwrap();
        fs::write(&cert, certificate.pem()).unwrap();
        fs::write(&key, private_key.serialize_pem()).unwrap();
        let rpc = json!({ "ca_file": ca, "cert_file": cert, "key_file": key });
        let settings =
            json!({ "enable_agent_tls_for_checks": is_enabled, "tls": { "internal_rpc": rpc } });
        fs::write(&config, settings.to_string()).unwrap();
    };
    configure(true, &old, &old);
    let agent =
        TestAgent::dev().with_wrapper(system.as_system_root(dir.path())).args(SYNC_OUTPUT_ARGS);
    let agent = agent.args(["-config-file"]).args([&config]).start();
    let https = |address: SocketAddr| json!({ "HTTP": format!("https://{address}/"), "TLSServerName": SERVER_NAME });
    register_check(&agent, "public", https(system.serve(None)));
    register_check(&agent, "old", https(old.serve(Some(&old))));
    register_check(&agent, "new", https(new.serve(Some(&new))));
    let tcp = json!({ "TCP": new.serve(None), "TCPUseTLS": true, "TLSServerName": SERVER_NAME });
    register_check(&agent, "tcp", tcp);
    let mut unverified = https(new.serve(Some(&new)));
    unverified["TLSSkipVerify"] = json!(true);
    register_check(&agent, "unverified", unverified);
    let expect_passing = |passing: &[&str]| {
        for service in ["public", "old", "new", "tcp", "unverified"] {
            let status = if passing.contains(&service) { "passing" } else { "critical" };
            wait_for_check_output(&agent, service, status, "");
        }
    };
    expect_passing(&["public", "old"]);
    for (is_enabled, trusted, issuer, passing) in [
        (true, &new, &new, &["public", "new", "tcp", "unverified"][..]),
        (true, &new, &old, &["public", "tcp"]),
        (true, &old, &new, &["public", "unverified"]),
        (true, &new, &new, &["public", "new", "tcp", "unverified"]),
        (false, &new, &new, &["public"]),
    ] {
        configure(is_enabled, trusted, issuer);
        agent.http_ok("PUT", "/v1/agent/reload", "");
        expect_passing(passing);
    }
}

fn register_check(agent: &TestAgent, service: &str, mut check: Value) {
    check["Interval"] = json!("1s");
    register_service(agent, &json!({ "Name": service, "Check": check }));
}

/// Waits until the check of `service` has run, has `status`, and has `text` in its output.
fn wait_for_check_output(agent: &TestAgent, service: &str, status: &str, text: &str) {
    wait_for_json(agent, &format!("/v1/health/checks/{service}"), |checks| {
        let output = checks[0]["Output"].as_str().unwrap_or_default();
        checks[0]["Status"] == status && !output.is_empty() && output.contains(text)
    });
}

struct TestCa(CertifiedIssuer<'static, KeyPair>);

impl TestCa {
    fn new(name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(rcgen::DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    /// Issues a certificate for [`SERVER_NAME`].
    fn issue(&self) -> (rcgen::Certificate, KeyPair) {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new([SERVER_NAME.to_owned()]).unwrap();
        (params.signed_by(&key, &self.0).unwrap(), key)
    }

    /// Returns a command prefix that makes this CA the system's only trusted root.
    fn as_system_root(&self, dir: &Path) -> [String; 2] {
        let path = dir.join("system.pem");
        fs::write(&path, self.0.pem()).unwrap();
        ["env".to_owned(), format!("SSL_CERT_FILE={}", path.display())]
    }

    /// Starts an HTTPS server, which requires a client certificate if `client_ca` is set.
    fn serve(&self, client_ca: Option<&Self>) -> SocketAddr {
        let provider = Arc::new(lictor_base::tls::ring_provider());
        let clients = client_ca.map_or_else(WebPkiClientVerifier::no_client_auth, |ca| {
            let mut roots = RootCertStore::empty();
            roots.add(ca.0.der().clone()).unwrap();
            let provider = Arc::clone(&provider);
            WebPkiClientVerifier::builder_with_provider(roots.into(), provider).build().unwrap()
        });
        let (certificate, key) = self.issue();
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_client_cert_verifier(clients)
            .with_single_cert(vec![certificate.into()], key.into());
        let config = Arc::new(config.unwrap());
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let connection = ServerConnection::new(Arc::clone(&config)).unwrap();
                respond(StreamOwned::new(connection, stream));
            }
        });
        address
    }
}

/// Redirects `/to/LOCATION`, and answers any other request with its SNI and its `Host` header.
fn respond(mut stream: StreamOwned<ServerConnection, TcpStream>) {
    let lines = BufReader::new(&mut stream).lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let Some(host) = head.iter().find(|line| line.starts_with("Host:")) else { return };
    let response = if let Some(location) = head[0].split(' ').nth(1).unwrap().strip_prefix("/to/") {
        format!("HTTP/1.1 302 Found\r\nLocation: {location}\r\n\r\n")
    } else {
        let body = format!("SNI {}, {host}", stream.conn.server_name().unwrap_or("none"));
        format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len())
    };
    let _ = stream.write_all(response.as_bytes()).and_then(|()| stream.flush());
}

/// The only name in the certificates of the test servers.
const SERVER_NAME: &str = "web.example.test";
