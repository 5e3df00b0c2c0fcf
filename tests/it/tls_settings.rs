//! Tests every combination of the `verify_*` settings, from the configuration text to the
//! handshake, and each kind of certificate that all agents of a cluster may share.

use std::net::Ipv4Addr;
use std::sync::Arc;

use fs_err as fs;
use lictor_base::model::config::tls::TlsConfig;
use lictor_base::model::name::Datacenter;
use lictor_base::tls::{
    AgentConnection, AgentTls, ServerCertNames, TrustRoots, client_config, diagnose,
    read_certificate_and_key,
};
use lictor_config::ConfigSources;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};
use tempfile::TempDir;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;

const CERTIFICATE_CASES: [CertificateCase; 9] = [
    // This is what `openssl req -x509` creates by default.
    CertificateCase { kind: CertificateKind::SelfSignedCa, name: None },
    CertificateCase { kind: CertificateKind::SelfSignedCa, name: Some(SERVER_NAME) },
    CertificateCase { kind: CertificateKind::SelfSignedCa, name: Some("other.example") },
    CertificateCase { kind: CertificateKind::SelfSignedLeaf, name: None },
    CertificateCase { kind: CertificateKind::Issued, name: None },
    CertificateCase { kind: CertificateKind::Issued, name: Some(SERVER_NAME) },
    CertificateCase { kind: CertificateKind::Expired, name: None },
    CertificateCase { kind: CertificateKind::Unlisted, name: None },
    CertificateCase { kind: CertificateKind::Unlisted, name: Some(SERVER_NAME) },
];

#[tokio::test]
#[ignore = "slow"]
async fn rpc_follows_the_settings_of_both_agents() {
    for certificate in CERTIFICATE_CASES {
        let directory = certificate.write_files();
        // Only these two settings affect outgoing connections.
        let callers: Vec<_> = combinations(&[VERIFY_OUTGOING, VERIFY_HOSTNAME])
            .map(|settings| (build_agent_tls(&directory, &settings), settings))
            .collect();
        for server_settings in combinations(certificate.server_settings()) {
            let server = build_agent_tls(&directory, &server_settings);
            for (caller, caller_settings) in &callers {
                assert_eq!(
                    attempt_rpc(caller, &server).await,
                    expected_outcome(certificate, caller_settings, &server_settings),
                    "{certificate:?}, caller {caller_settings:?}, server {server_settings:?}"
                );
            }
        }
    }
}

#[tokio::test]
async fn https_requires_a_trusted_certificate_only_where_configured() {
    for certificate in CERTIFICATE_CASES {
        let directory = certificate.write_files();
        for settings in combinations(certificate.server_settings()) {
            let server = build_agent_tls(&directory, &settings);
            let is_open =
                !settings.contains(&VERIFY_INCOMING) && !settings.contains(&VERIFY_INCOMING_HTTPS);
            let accepted = [
                accepts_https(&server, None).await,
                accepts_https(&server, Some(&directory)).await,
            ];
            let expected = [is_open, is_open || certificate.is_trusted()];
            assert_eq!(accepted, expected, "{certificate:?}, {settings:?}");
        }
    }
}

#[test]
fn tls_check_agrees_with_the_handshake() {
    for certificate in CERTIFICATE_CASES {
        let findings = diagnose::diagnose_local_certificate(
            &load_tls_config(&certificate.write_files(), &[]).rpc,
        );
        let is_ok = findings.iter().all(|finding| finding.is_ok);
        assert_eq!(is_ok, certificate.is_trusted(), "{certificate:?}: {findings:?}");
    }
}

#[derive(Debug, PartialEq)]
enum RpcOutcome {
    Plaintext,
    Encrypted,
    /// Encrypted, but the caller may not act as a server.
    ClientOnly,
    Refused,
    HandshakeFailed,
}

fn expected_outcome(certificate: CertificateCase, caller: &[&str], server: &[&str]) -> RpcOutcome {
    let requires_certificate =
        server.contains(&VERIFY_INCOMING) || server.contains(&VERIFY_INCOMING_RPC);
    let lacks_name = certificate.name != Some(SERVER_NAME);
    if !caller.contains(&VERIFY_OUTGOING) && !caller.contains(&VERIFY_HOSTNAME) {
        if requires_certificate { RpcOutcome::Refused } else { RpcOutcome::Plaintext }
    } else if !certificate.is_trusted() || (caller.contains(&VERIFY_HOSTNAME) && lacks_name) {
        RpcOutcome::HandshakeFailed
    } else if requires_certificate && server.contains(&VERIFY_HOSTNAME) && lacks_name {
        RpcOutcome::ClientOnly
    } else {
        RpcOutcome::Encrypted
    }
}

#[derive(Clone, Copy, Debug)]
struct CertificateCase {
    kind: CertificateKind,
    /// The subject alternative name.
    name: Option<&'static str>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum CertificateKind {
    /// Self-signed with `CA:TRUE`, and used as its own `ca_file`.
    SelfSignedCa,
    /// Self-signed without basic constraints, and used as its own `ca_file`.
    SelfSignedLeaf,
    /// Issued by the authority in `ca_file`.
    Issued,
    /// Like `SelfSignedCa`, but expired.
    Expired,
    /// Like `SelfSignedCa`, but `ca_file` contains a different certificate with the same subject.
    Unlisted,
}

impl CertificateCase {
    fn is_trusted(self) -> bool {
        !matches!(self.kind, CertificateKind::Expired | CertificateKind::Unlisted)
    }

    /// Returns the settings to vary on the server. Handshakes are slow in a debug build, so only
    /// one certificate is tested with all of them; the others use the two that verify a caller's
    /// certificate.
    fn server_settings(self) -> &'static [&'static str] {
        let is_openssl_default = self.kind == CertificateKind::SelfSignedCa && self.name.is_none();
        if is_openssl_default { &VERIFY_SETTINGS } else { &[VERIFY_INCOMING, VERIFY_HOSTNAME] }
    }

    /// Writes `ca.pem`, `cert.pem` and `key.pem` to a new directory.
    fn write_files(self) -> TempDir {
        let key = KeyPair::generate().unwrap();
        let ca_key = KeyPair::generate().unwrap();
        let mut ca_params = CertificateParams::default();
        ca_params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let other_ca = ca_params.self_signed(&ca_key).unwrap().pem();
        let names: Vec<_> = self.name.into_iter().map(str::to_owned).collect();
        let mut params = CertificateParams::new(names).unwrap();
        match self.kind {
            CertificateKind::SelfSignedLeaf => {}
            // The common name must not satisfy `verify_server_hostname`.
            CertificateKind::Issued => {
                params.distinguished_name.push(DnType::CommonName, SERVER_NAME);
            }
            CertificateKind::SelfSignedCa
            | CertificateKind::Expired
            | CertificateKind::Unlisted => {
                params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            }
        }
        if self.kind == CertificateKind::Expired {
            params.not_after = date_time_ymd(2001, 1, 1);
        }
        let cert_pem = if self.kind == CertificateKind::Issued {
            params.signed_by(&key, &Issuer::new(ca_params, ca_key))
        } else {
            params.self_signed(&key)
        };
        let cert_pem = cert_pem.unwrap().pem();
        let ca = if matches!(self.kind, CertificateKind::Issued | CertificateKind::Unlisted) {
            &other_ca
        } else {
            &cert_pem
        };
        let directory = tempfile::tempdir().unwrap();
        for (name, pem) in
            [("ca.pem", ca), ("cert.pem", &cert_pem), ("key.pem", &key.serialize_pem())]
        {
            fs::write(directory.path().join(name), pem).unwrap();
        }
        directory
    }
}

/// Returns all subsets of `settings`.
fn combinations(settings: &[&'static str]) -> impl Iterator<Item = Vec<&'static str>> {
    (0..1_usize << settings.len()).map(move |bits| {
        let chosen = settings.iter().enumerate().filter(|(bit, _)| (bits >> bit) & 1 == 1);
        chosen.map(|(_, setting)| *setting).collect()
    })
}

/// Loads a configuration in which the settings in `enabled` are true and the other `verify_*`
/// settings are false.
fn load_tls_config(directory: &TempDir, enabled: &[&str]) -> TlsConfig {
    let path = directory.path().display();
    let files = ["ca", "cert", "key"].map(|name| format!("{name}_file = \"{path}/{name}.pem\""));
    let flags =
        VERIFY_SETTINGS.map(|setting| format!("{setting} = {}", enabled.contains(&setting)));
    let fragments = vec![files.join("\n"), flags.join("\n")];
    lictor_config::load(&ConfigSources { dev: true, fragments, ..ConfigSources::default() })
        .unwrap()
        .config
        .tls
}

fn build_agent_tls(directory: &TempDir, enabled: &[&str]) -> AgentTls {
    let datacenter = Datacenter::new("dc1").unwrap();
    let names = ServerCertNames { datacenter, domain: "consul".to_owned() };
    AgentTls::new(&load_tls_config(directory, enabled), names).unwrap()
}

/// Returns the client and server ends of a loopback TCP connection.
async fn tcp_pair() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let client_stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    client_stream.set_nodelay(true).unwrap();
    (client_stream, listener.accept().await.unwrap().0)
}

async fn attempt_rpc(caller: &AgentTls, server: &AgentTls) -> RpcOutcome {
    let (client_stream, server_stream) = tcp_pair().await;
    let to = client_stream.peer_addr().unwrap();
    let calling = async {
        let mut stream = caller.connect_rpc(client_stream, to).await?;
        stream.write_all(b"hello").await?;
        stream.flush().await.map(|()| stream)
    };
    let (Ok(_), Ok((stream, restriction))) =
        tokio::join!(calling, server.accept_rpc(server_stream))
    else {
        return RpcOutcome::HandshakeFailed;
    };
    match stream {
        _ if restriction.refusal_reason(false).is_some() => RpcOutcome::Refused,
        _ if restriction.refusal_reason(true).is_some() => RpcOutcome::ClientOnly,
        AgentConnection::Plaintext(_) => RpcOutcome::Plaintext,
        AgentConnection::Encrypted(_) => RpcOutcome::Encrypted,
    }
}

/// Returns whether the server accepts a client that presents the certificate in `directory`, or no
/// certificate if that is `None`.
async fn accepts_https(server: &AgentTls, directory: Option<&TempDir>) -> bool {
    let identity = directory.map(TempDir::path).map(|path| {
        read_certificate_and_key(&path.join("cert.pem"), &path.join("key.pem")).unwrap()
    });
    let client =
        TlsConnector::from(Arc::new(client_config(TrustRoots::SkipVerify, identity).unwrap()));
    let (client_stream, server_stream) = tcp_pair().await;
    let connecting = client.connect(SERVER_NAME.try_into().unwrap(), client_stream);
    let (_client, accepted) = tokio::join!(connecting, server.accept_https(server_stream));
    accepted.is_ok()
}

const SERVER_NAME: &str = "server.dc1.consul";

const VERIFY_INCOMING: &str = "verify_incoming";
const VERIFY_INCOMING_RPC: &str = "verify_incoming_rpc";
const VERIFY_INCOMING_HTTPS: &str = "verify_incoming_https";
const VERIFY_OUTGOING: &str = "verify_outgoing";
const VERIFY_HOSTNAME: &str = "verify_server_hostname";
const VERIFY_SETTINGS: [&str; 5] =
    [VERIFY_INCOMING, VERIFY_INCOMING_RPC, VERIFY_INCOMING_HTTPS, VERIFY_OUTGOING, VERIFY_HOSTNAME];
