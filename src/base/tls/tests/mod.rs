//! Tests TLS between two local agents with various certificates.

mod cluster_ca;

use std::fmt::Write as _;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use expect_test::{Expect, expect};
use fs_err as fs;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};

use super::create::{
    CertificateAuthority, CertificateSubject, PemCertificate, ValidityPeriod, create_ca,
};
use super::diagnose::{self, TlsFinding};
use super::*;
use crate::model::config::tls::{KEY_EXCHANGE_GROUPS, TlsFiles};

/// A temporary directory with two CAs, `ca` and `other-ca`, and certificates issued by them.
struct CertFixture(tempfile::TempDir);

#[expect(clippy::disallowed_methods, reason = "certificates are verified against the real clock")]
fn valid_for_days(days: u32) -> ValidityPeriod {
    ValidityPeriod { now: SystemTime::now().duration_since(UNIX_EPOCH).unwrap(), days }
}

impl CertFixture {
    fn new() -> Self {
        let fixture = Self(tempfile::tempdir().unwrap());
        for name in ["ca", "other-ca"] {
            fixture.save(name, &create_ca(name, &[], valid_for_days(10)).unwrap());
        }
        fixture.issue("ca", "server", "server.dc1.consul", valid_for_days(10));
        fixture.issue("ca", "far", "server.dc2.consul", valid_for_days(10));
        fixture.issue("ca", "client", "client.dc1.consul", valid_for_days(10));
        fixture.issue("other-ca", "stranger", "server.dc1.consul", valid_for_days(10));
        let past = ValidityPeriod { now: Duration::from_secs(1_000_000_000), days: 1 };
        fixture.issue("ca", "old", "server.dc1.consul", past);
        fixture
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(format!("{name}.pem"))
    }

    fn save(&self, name: &str, pem: &PemCertificate) {
        fs::write(self.path(name), &pem.certificate).unwrap();
        fs::write(self.path(&format!("{name}-key")), &pem.key).unwrap();
    }

    fn issue(&self, ca: &str, name: &str, dns_name: &str, validity: ValidityPeriod) {
        let authority =
            CertificateAuthority::read(&self.path(ca), &self.path(&format!("{ca}-key"))).unwrap();
        let names = vec![dns_name.to_owned()];
        let subject = CertificateSubject {
            names,
            addresses: vec![Ipv4Addr::LOCALHOST.into()],
            is_server: true,
        };
        self.save(name, &authority.issue(subject, validity).unwrap());
    }

    /// Returns an agent's file settings. An empty `certificate` means that the agent has none.
    fn files(&self, certificate: &str) -> TlsFiles {
        let path_for = |end: &str| {
            (!certificate.is_empty()).then(|| self.path(&format!("{certificate}{end}")))
        };
        let cert_file = path_for("");
        let key_file = path_for("-key");
        TlsFiles { ca_file: Some(self.path("ca")), cert_file, key_file, ..TlsFiles::default() }
    }

    /// Creates an agent's TLS state. `checks` lists the options to enable: `in`
    /// (`verify_incoming`), `out` (`verify_outgoing`) and `name` (`verify_server_hostname`).
    fn agent(&self, certificate: &str, checks: &str) -> AgentTls {
        let has = |check: &str| checks.split(' ').any(|word| word == check);
        let config = TlsConfig {
            rpc: TlsFiles { verify_incoming: has("in"), ..self.files(certificate) },
            verify_outgoing: has("out") || has("name"),
            verify_server_hostname: has("name"),
            ..TlsConfig::default()
        };
        AgentTls::new(&config, server_names()).unwrap()
    }
}

fn server_names() -> ServerCertNames {
    ServerCertNames { datacenter: Datacenter::new("dc1").unwrap(), domain: "consul".to_owned() }
}

/// Connects `client` to `server` and describes the outcome on both sides.
async fn describe_handshake(client: &AgentTls, server: &AgentTls) -> String {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let to = listener.local_addr().unwrap();
    let serve = async { server.accept_rpc(listener.accept().await.unwrap().0).await };
    let call = async {
        let mut stream = client.connect_rpc(TcpStream::connect(to).await?, to).await?;
        stream.write_all(b"hello").await?;
        stream.flush().await
    };
    let (served, called) = tokio::join!(serve, call);
    let served = match served {
        Ok((AgentConnection::Plaintext(_), restriction)) => ("in clear text", restriction),
        Ok((AgentConnection::Encrypted(_), restriction)) => ("encrypted", restriction),
        Err(error) => return format!("server: {error}; client: {}", format_client_result(called)),
    };
    let (how, restriction) = served;
    let refusals = [false, true].map(|is_for_servers| restriction.refusal_reason(is_for_servers));
    match refusals {
        [None, None] => how.to_owned(),
        [None, Some(reason)] => format!("{how}, but not as a server: {reason}"),
        [Some(reason), _] => format!("{how}, and refused: {reason}"),
    }
}

fn format_client_result(called: io::Result<()>) -> String {
    let error = called.err().map_or_else(|| "fine".to_owned(), |error| error.to_string());
    error.split(": verification time").next().unwrap_or_default().to_owned()
}

async fn check(client: &AgentTls, server: &AgentTls, expected: &Expect) {
    expected.assert_eq(&describe_handshake(client, server).await);
}

#[tokio::test]
async fn handshake_follows_both_agents_settings() {
    let fixture = CertFixture::new();
    let plain = AgentTls::default();
    let ready = fixture.agent("server", "");
    let strict = fixture.agent("server", "in out name");
    let client = fixture.agent("client", "in out name");
    check(&plain, &plain, &expect!["in clear text"]).await;
    // The steps of migrating a cluster to TLS: install certificates, encrypt outgoing calls, then
    // reject plaintext.
    check(&plain, &ready, &expect!["in clear text"]).await;
    check(&fixture.agent("server", "out"), &ready, &expect!["encrypted"]).await;
    check(&strict, &strict, &expect!["encrypted"]).await;
    check(&ready, &strict, &expect!["in clear text, and refused: this agent accepts only encrypted connections (`verify_incoming`); set `verify_outgoing` on yours"]).await;
    check(&client, &strict, &expect!["encrypted, but not as a server: this requires a server certificate for server.dc1.consul"]).await;
    check(
        &fixture.agent("", "out"),
        &strict,
        &expect!["server: peer sent no certificates; client: fine"],
    )
    .await;
    check(
        &fixture.agent("stranger", "out"),
        &strict,
        &expect!["server: invalid peer certificate: UnknownIssuer; client: fine"],
    )
    .await;
    check(&strict, &fixture.agent("stranger", ""), &expect!["server: received fatal alert: UnknownCA; client: invalid peer certificate: UnknownIssuer"]).await;
    check(&strict, &fixture.agent("old", ""), &expect!["server: received fatal alert: CertificateExpired; client: invalid peer certificate: certificate expired"]).await;
    check(&strict, &fixture.agent("client", ""), &expect![[r#"server: received fatal alert: BadCertificate; client: invalid peer certificate: certificate not valid for name "server.dc1.consul"; certificate is only valid for DnsName("client.dc1.consul") or IpAddress(127.0.0.1)"#]]).await;
    check(&fixture.agent("server", "out"), &fixture.agent("client", ""), &expect!["encrypted"])
        .await;
}

#[tokio::test]
async fn server_name_depends_on_datacenter() {
    let fixture = CertFixture::new();
    let near = fixture.agent("server", "name");
    let far = fixture.agent("far", "name");
    assert!(describe_handshake(&near, &far).await.contains("not valid for name"));
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let to = listener.local_addr().unwrap();
    near.set_server_datacenters([(to, Datacenter::new("dc2").unwrap())].into());
    let stream = TcpStream::connect(to).await.unwrap();
    let serve = async { far.accept_rpc(listener.accept().await.unwrap().0).await };
    let (served, called) = tokio::join!(serve, near.connect_rpc(stream, to));
    assert!(served.is_ok() && called.is_ok());
}

#[tokio::test]
async fn reload_applies_to_next_connection() {
    let fixture = CertFixture::new();
    let client = fixture.agent("", "out");
    let server = fixture.agent("old", "");
    assert!(describe_handshake(&client, &server).await.contains("expired"));
    server.reload_from(&fixture.agent("server", ""));
    assert_eq!(describe_handshake(&client, &server).await, "encrypted");
}

#[test]
fn provider_offers_only_configured_key_exchange_groups() {
    for (number, names) in KEY_EXCHANGE_GROUPS {
        let files = TlsFiles { key_exchange_groups: vec![number], ..TlsFiles::default() };
        let provider = contexts::crypto_provider(&files);
        assert_eq!(provider.kx_groups.len(), 1, "{names:?}");
        let name = format!("{:?}", provider.kx_groups[0].name());
        assert!(names.contains(&name.as_str()), "{name} is not one of {names:?}");
    }
}

#[test]
fn consul_ca_can_issue_certificates() {
    let fixture = tempfile::tempdir().unwrap();
    let here = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fixtures/tls");
    let ca = here.join("consul-agent-ca.pem");
    let key = here.join("consul-agent-ca-key.pem");
    let authority = CertificateAuthority::read(&ca, &key).unwrap();
    let subject = CertificateSubject {
        names: vec!["a.b".to_owned()],
        addresses: Vec::new(),
        is_server: false,
    };
    let pem = authority.issue(subject, valid_for_days(1)).unwrap();
    let certificate = fixture.path().join("a.pem");
    let own_key = fixture.path().join("a-key.pem");
    fs::write(&certificate, pem.certificate).unwrap();
    fs::write(&own_key, pem.key).unwrap();
    let files = TlsFiles {
        ca_file: Some(ca.clone()),
        cert_file: Some(certificate.clone()),
        key_file: Some(own_key.clone()),
        ..TlsFiles::default()
    };
    let findings = diagnose::diagnose_local_certificate(&files);
    // The `issued by` finding is OK as long as the test CA's own certificate has not expired.
    assert!(findings.iter().any(|finding| finding.subject == "issued by" && finding.is_ok));
    let error = CertificateAuthority::read(&ca, &own_key).err().unwrap().to_string();
    assert!(error.contains("does not belong to"), "{error}");
}

/// Formats findings without their timestamps.
fn format_findings(findings: &[TlsFinding]) -> String {
    let lines = findings.iter().map(|TlsFinding { is_ok, subject, message }| {
        let message = message.split(" at ").next().unwrap_or_default();
        let message = if *is_ok && *subject == "valid" { "until…" } else { message };
        format!("{} {subject}: {message}\n", if *is_ok { "ok" } else { "WRONG" })
    });
    lines.collect()
}

#[tokio::test]
async fn peer_check_reports_certificate_problems() {
    let fixture = CertFixture::new();
    let mut all = String::new();
    let files = fixture.files("client");
    for name in ["server", "stranger", "old", "client"] {
        let server = fixture.agent(name, "in");
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let to = listener.local_addr().unwrap();
        let serve = async {
            let accepted = server.accept_rpc(listener.accept().await.unwrap().0).await;
            // Like a real agent, do not respond if the client closes without sending anything.
            if let Ok((mut stream, _)) = accepted {
                let _ = tokio::io::AsyncReadExt::read_u8(&mut stream).await;
            }
        };
        let checking = diagnose::diagnose_peer_connection(&files, to, Some("server.dc1.consul"));
        let ((), findings) = tokio::join!(serve, checking);
        write!(all, "{name}\n{}", format_findings(&findings.unwrap())).unwrap();
    }
    let server = fixture.agent("server", "in");
    let without_identity = fixture.files("");
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let to = listener.local_addr().unwrap();
    let serve = async { server.accept_rpc(listener.accept().await.unwrap().0).await.map(drop) };
    let (served, findings) =
        tokio::join!(serve, diagnose::diagnose_peer_connection(&without_identity, to, None));
    assert!(served.is_err());
    write!(all, "without a certificate\n{}", format_findings(&findings.unwrap())).unwrap();
    let other_key = Some(fixture.path("server-key"));
    let mixed = TlsFiles { key_file: other_key, ..fixture.files("client") };
    write!(all, "own\n{}", format_findings(&diagnose::diagnose_local_certificate(&mixed))).unwrap();
    expect![[r#"
        server
        ok issued by: CN=ca
        ok valid: until…
        ok names: server.dc1.consul, 127.0.0.1
        ok its answer: accepts this agent's certificate, or needs none
        stranger
        WRONG issued by: CN=other-ca, which is not in `ca_file`: all agents need certificates from the same CA
        ok valid: until…
        ok names: server.dc1.consul, 127.0.0.1
        ok its answer: accepts this agent's certificate, or needs none
        old
        ok issued by: CN=ca
        WRONG valid: expired
        ok names: server.dc1.consul, 127.0.0.1
        ok its answer: accepts this agent's certificate, or needs none
        client
        ok issued by: CN=ca
        ok valid: until…
        WRONG names: client.dc1.consul, 127.0.0.1: not server.dc1.consul, which `verify_server_hostname` requires
        ok its answer: accepts this agent's certificate, or needs none
        without a certificate
        ok issued by: CN=ca
        ok valid: until…
        ok names: server.dc1.consul, 127.0.0.1
        WRONG its answer: it rejects this agent's certificate, or requires one: received fatal alert: CertificateRequired
        own
        ok issued by: CN=ca
        ok valid: until…
        ok names: client.dc1.consul, 127.0.0.1
        WRONG key: does not belong to the certificate: keys may not be consistent: KeyMismatch
    "#]].assert_eq(&all);
}
