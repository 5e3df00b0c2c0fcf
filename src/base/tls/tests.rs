//! Two agents on this machine, with certificates of all kinds.

use std::fmt::Write as _;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use expect_test::{Expect, expect};
use fs_err as fs;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};

use super::check::{self, Finding};
use super::create::{Authority, CertificateSubject, Created, Term, authority};
use super::*;
use crate::model::tls_config::TlsFiles;

/// A folder with an authority `ca`, another one `other-ca`, and certificates.
struct Folder(tempfile::TempDir);

#[expect(clippy::disallowed_methods, reason = "certificates are judged by the real time")]
fn term(days: u32) -> Term {
    Term { now: SystemTime::now().duration_since(UNIX_EPOCH).unwrap(), days }
}

impl Folder {
    fn new() -> Self {
        let folder = Self(tempfile::tempdir().unwrap());
        for name in ["ca", "other-ca"] {
            folder.save(name, &authority(name, &[], term(10)).unwrap());
        }
        folder.issue("ca", "server", "server.dc1.consul", term(10));
        folder.issue("ca", "far", "server.dc2.consul", term(10));
        folder.issue("ca", "client", "client.dc1.consul", term(10));
        folder.issue("other-ca", "stranger", "server.dc1.consul", term(10));
        let past = Term { now: Duration::from_secs(1_000_000_000), days: 1 };
        folder.issue("ca", "old", "server.dc1.consul", past);
        folder
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(format!("{name}.pem"))
    }

    fn save(&self, name: &str, created: &Created) {
        fs::write(self.path(name), &created.certificate).unwrap();
        fs::write(self.path(&format!("{name}-key")), &created.key).unwrap();
    }

    fn issue(&self, ca: &str, name: &str, dns_name: &str, term: Term) {
        let authority = Authority::read(&self.path(ca), &self.path(&format!("{ca}-key"))).unwrap();
        let names = vec![dns_name.to_owned()];
        let subject = CertificateSubject {
            names,
            addresses: vec![Ipv4Addr::LOCALHOST.into()],
            answers: true,
        };
        self.save(name, &authority.issue(subject, term).unwrap());
    }

    /// The files of an agent; `certificate` is empty where it has none.
    fn files(&self, certificate: &str) -> TlsFiles {
        let own = |end: &str| {
            (!certificate.is_empty()).then(|| self.path(&format!("{certificate}{end}")))
        };
        let (cert_file, key_file) = (own(""), own("-key"));
        TlsFiles { ca_file: Some(self.path("ca")), cert_file, key_file, ..TlsFiles::default() }
    }

    /// An agent that checks what `checks` names: `in`, `out`, `name`.
    fn agent(&self, certificate: &str, checks: &str) -> Tls {
        let has = |check: &str| checks.split(' ').any(|word| word == check);
        let config = TlsConfig {
            rpc: TlsFiles { verify_incoming: has("in"), ..self.files(certificate) },
            verify_outgoing: has("out") || has("name"),
            verify_server_hostname: has("name"),
            ..TlsConfig::default()
        };
        Tls::new(&config, names()).unwrap()
    }
}

fn names() -> ServerNames {
    ServerNames { datacenter: Datacenter::new("dc1").unwrap(), domain: "consul".to_owned() }
}

/// Has one agent call another one, and says how both see it.
async fn meet(client: &Tls, server: &Tls) -> String {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let to = listener.local_addr().unwrap();
    let serve = async { server.accept(listener.accept().await.unwrap().0).await };
    let call = async {
        let mut stream = client.connect(TcpStream::connect(to).await?, to).await?;
        stream.write_all(b"hello").await?;
        stream.flush().await
    };
    let (served, called) = tokio::join!(serve, call);
    let served = match served {
        Ok((AgentConnection::Open(_), restriction)) => ("in clear text", restriction),
        Ok((AgentConnection::Encrypted(_), restriction)) => ("encrypted", restriction),
        Err(fault) => return format!("server: {fault}; client: {}", shown(called)),
    };
    let (how, restriction) = served;
    let refusals = [false, true].map(|is_for_servers| restriction.refusal(is_for_servers));
    match refusals {
        [None, None] => how.to_owned(),
        [None, Some(reason)] => format!("{how}, but not as a server: {reason}"),
        [Some(reason), _] => format!("{how}, and refused: {reason}"),
    }
}

fn shown(called: io::Result<()>) -> String {
    let fault = called.err().map_or_else(|| "fine".to_owned(), |fault| fault.to_string());
    fault.split(": verification time").next().unwrap_or_default().to_owned()
}

async fn check(client: &Tls, server: &Tls, expected: &Expect) {
    expected.assert_eq(&meet(client, server).await);
}

#[tokio::test]
async fn agents_speak_as_both_are_told() {
    let folder = Folder::new();
    let plain = Tls::default();
    let ready = folder.agent("server", "");
    let strict = folder.agent("server", "in out name");
    let client = folder.agent("client", "in out name");
    check(&plain, &plain, &expect!["in clear text"]).await;
    // The steps by which a cluster is switched to TLS: certificates, then encrypted calls, then no others.
    check(&plain, &ready, &expect!["in clear text"]).await;
    check(&folder.agent("server", "out"), &ready, &expect!["encrypted"]).await;
    check(&strict, &strict, &expect!["encrypted"]).await;
    check(&ready, &strict, &expect!["in clear text, and refused: this agent takes encrypted connections only (`verify_incoming`); set `verify_outgoing` on yours"]).await;
    check(&client, &strict, &expect!["encrypted, but not as a server: only servers do so, whose certificates are for server.dc1.consul"]).await;
    check(
        &folder.agent("", "out"),
        &strict,
        &expect!["server: peer sent no certificates; client: fine"],
    )
    .await;
    check(
        &folder.agent("stranger", "out"),
        &strict,
        &expect!["server: invalid peer certificate: UnknownIssuer; client: fine"],
    )
    .await;
    check(&strict, &folder.agent("stranger", ""), &expect!["server: received fatal alert: UnknownCA; client: invalid peer certificate: UnknownIssuer"]).await;
    check(&strict, &folder.agent("old", ""), &expect!["server: received fatal alert: CertificateExpired; client: invalid peer certificate: certificate expired"]).await;
    check(&strict, &folder.agent("client", ""), &expect![[r#"server: received fatal alert: BadCertificate; client: invalid peer certificate: certificate not valid for name "server.dc1.consul"; certificate is only valid for DnsName("client.dc1.consul") or IpAddress(127.0.0.1)"#]]).await;
    check(&folder.agent("server", "out"), &folder.agent("client", ""), &expect!["encrypted"]).await;
}

#[tokio::test]
async fn servers_of_other_datacenters_have_other_names() {
    let folder = Folder::new();
    let (near, far) = (folder.agent("server", "name"), folder.agent("far", "name"));
    assert!(meet(&near, &far).await.contains("not valid for name"));
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let to = listener.local_addr().unwrap();
    near.know([(to, Datacenter::new("dc2").unwrap())].into());
    let stream = TcpStream::connect(to).await.unwrap();
    let serve = async { far.accept(listener.accept().await.unwrap().0).await };
    let (served, called) = tokio::join!(serve, near.connect(stream, to));
    assert!(served.is_ok() && called.is_ok());
}

#[tokio::test]
async fn new_files_count_for_the_next_connection() {
    let folder = Folder::new();
    let (client, server) = (folder.agent("", "out"), folder.agent("old", ""));
    assert!(meet(&client, &server).await.contains("expired"));
    server.replace(&folder.agent("server", ""));
    assert_eq!(meet(&client, &server).await, "encrypted");
}

#[test]
fn consuls_authority_issues_certificates_too() {
    let folder = tempfile::tempdir().unwrap();
    let here = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/tls");
    let (ca, key) = (here.join("consul-agent-ca.pem"), here.join("consul-agent-ca-key.pem"));
    let authority = Authority::read(&ca, &key).unwrap();
    let subject =
        CertificateSubject { names: vec!["a.b".to_owned()], addresses: Vec::new(), answers: false };
    let created = authority.issue(subject, term(1)).unwrap();
    let (certificate, own_key) = (folder.path().join("a.pem"), folder.path().join("a-key.pem"));
    fs::write(&certificate, created.certificate).unwrap();
    fs::write(&own_key, created.key).unwrap();
    let files = TlsFiles {
        ca_file: Some(ca.clone()),
        cert_file: Some(certificate.clone()),
        key_file: Some(own_key.clone()),
        ..TlsFiles::default()
    };
    let findings = check::own(&files);
    // That it was issued by this authority holds as long as that is valid itself.
    assert!(findings.iter().any(|finding| finding.subject == "issued by" && finding.is_fine));
    let fault = Authority::read(&ca, &own_key).err().unwrap().to_string();
    assert!(fault.contains("does not belong to"), "{fault}");
}

/// What is found, without the moments.
fn told(findings: &[Finding]) -> String {
    let lines = findings.iter().map(|Finding { is_fine, subject, text }| {
        let text = text.split(" at ").next().unwrap_or_default();
        let text = if *is_fine && *subject == "valid" { "until…" } else { text };
        format!("{} {subject}: {text}\n", if *is_fine { "ok" } else { "WRONG" })
    });
    lines.collect()
}

#[tokio::test]
async fn a_check_says_what_is_wrong_between_two_agents() {
    let folder = Folder::new();
    let mut all = String::new();
    let files = folder.files("client");
    for name in ["server", "stranger", "old", "client"] {
        let server = folder.agent(name, "in");
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let to = listener.local_addr().unwrap();
        let serve = async {
            let accepted = server.accept(listener.accept().await.unwrap().0).await;
            // As agents do it: the end of a connection that said nothing is no reason for an answer.
            if let Ok((mut stream, _)) = accepted {
                let _ = tokio::io::AsyncReadExt::read_u8(&mut stream).await;
            }
        };
        let looks = check::other(&files, to, Some("server.dc1.consul"));
        let ((), findings) = tokio::join!(serve, looks);
        write!(all, "{name}\n{}", told(&findings.unwrap())).unwrap();
    }
    let (server, nobody) = (folder.agent("server", "in"), folder.files(""));
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let to = listener.local_addr().unwrap();
    let serve = async { server.accept(listener.accept().await.unwrap().0).await.map(drop) };
    let (served, findings) = tokio::join!(serve, check::other(&nobody, to, None));
    assert!(served.is_err());
    write!(all, "without a certificate\n{}", told(&findings.unwrap())).unwrap();
    let other_key = Some(folder.path("server-key"));
    let mixed = TlsFiles { key_file: other_key, ..folder.files("client") };
    write!(all, "own\n{}", told(&check::own(&mixed))).unwrap();
    expect![[r#"
        server
        ok issued by: CN=ca
        ok valid: until…
        ok names: server.dc1.consul, 127.0.0.1
        ok its answer: accepts this agent's certificate, or needs none
        stranger
        WRONG issued by: CN=other-ca, which is not in `ca_file`: all agents need certificates of one authority
        ok valid: until…
        ok names: server.dc1.consul, 127.0.0.1
        ok its answer: accepts this agent's certificate, or needs none
        old
        ok issued by: CN=ca
        WRONG valid: ended
        ok names: server.dc1.consul, 127.0.0.1
        ok its answer: accepts this agent's certificate, or needs none
        client
        ok issued by: CN=ca
        ok valid: until…
        WRONG names: client.dc1.consul, 127.0.0.1: not server.dc1.consul, which `verify_server_hostname` asks for
        ok its answer: accepts this agent's certificate, or needs none
        without a certificate
        ok issued by: CN=ca
        ok valid: until…
        ok names: server.dc1.consul, 127.0.0.1
        WRONG its answer: it refuses this agent's certificate, or misses one: received fatal alert: CertificateRequired
        own
        ok issued by: CN=ca
        ok valid: until…
        ok names: client.dc1.consul, 127.0.0.1
        WRONG key: does not belong to the certificate: keys may not be consistent: KeyMismatch
    "#]].assert_eq(&all);
}
