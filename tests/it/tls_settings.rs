//! Tests every combination of the `verify_*` settings, from the configuration text to the handshake, and each kind of
//! certificate that all agents of a cluster may share.

use std::net::Ipv4Addr;
use std::sync::Arc;

use fs_err as fs;
use lictor_base::model::name::Datacenter;
use lictor_base::model::tls_config::TlsConfig;
use lictor_base::tls::{
    AgentConnection, AgentTls, ServerCertNames, TrustRoots, client_config, diagnose, read_identity,
};
use lictor_config::ConfigSources;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};
use tempfile::TempDir;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;

const CERTIFICATES: [Certificate; 9] = [
    // The default of `openssl req -x509`.
    Certificate { kind: Kind::SelfSignedCa, name: None },
    Certificate { kind: Kind::SelfSignedCa, name: Some(SERVER_NAME) },
    Certificate { kind: Kind::SelfSignedCa, name: Some("other.example") },
    Certificate { kind: Kind::SelfSignedLeaf, name: None },
    Certificate { kind: Kind::Issued, name: None },
    Certificate { kind: Kind::Issued, name: Some(SERVER_NAME) },
    Certificate { kind: Kind::Expired, name: None },
    Certificate { kind: Kind::Unlisted, name: None },
    Certificate { kind: Kind::Unlisted, name: Some(SERVER_NAME) },
];

#[tokio::test]
async fn rpc_follows_the_settings_of_both_agents() {
    for certificate in CERTIFICATES {
        let directory = certificate.write();
        // Only these two settings affect outgoing connections.
        let callers: Vec<_> = combinations(&[OUTGOING, HOSTNAME])
            .map(|settings| (agent(&directory, &settings), settings))
            .collect();
        for of_server in combinations(certificate.server_settings()) {
            let server = agent(&directory, &of_server);
            for (caller, of_caller) in &callers {
                assert_eq!(
                    call(caller, &server).await,
                    expected(certificate, of_caller, &of_server),
                    "{certificate:?}, caller {of_caller:?}, server {of_server:?}"
                );
            }
        }
    }
}

#[tokio::test]
async fn https_requires_a_trusted_certificate_only_where_configured() {
    for certificate in CERTIFICATES {
        let directory = certificate.write();
        for settings in combinations(certificate.server_settings()) {
            let server = agent(&directory, &settings);
            let is_open = !settings.contains(&INCOMING) && !settings.contains(&INCOMING_HTTPS);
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
    for certificate in CERTIFICATES {
        let findings = diagnose::check_local(&config(&certificate.write(), &[]).rpc);
        let is_fine = findings.iter().all(|finding| finding.is_ok);
        assert_eq!(is_fine, certificate.is_trusted(), "{certificate:?}: {findings:?}");
    }
}

#[derive(Debug, PartialEq)]
enum Outcome {
    Plaintext,
    Encrypted,
    /// Encrypted, but the caller may not act as a server.
    ClientOnly,
    Refused,
    HandshakeFailed,
}

fn expected(certificate: Certificate, caller: &[&str], server: &[&str]) -> Outcome {
    let requires_certificate = server.contains(&INCOMING) || server.contains(&INCOMING_RPC);
    let lacks_name = certificate.name != Some(SERVER_NAME);
    if !caller.contains(&OUTGOING) && !caller.contains(&HOSTNAME) {
        if requires_certificate { Outcome::Refused } else { Outcome::Plaintext }
    } else if !certificate.is_trusted() || (caller.contains(&HOSTNAME) && lacks_name) {
        Outcome::HandshakeFailed
    } else if requires_certificate && server.contains(&HOSTNAME) && lacks_name {
        Outcome::ClientOnly
    } else {
        Outcome::Encrypted
    }
}

#[derive(Clone, Copy, Debug)]
struct Certificate {
    kind: Kind,
    /// The subject alternative name.
    name: Option<&'static str>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    /// Its own `ca_file`, with `CA:TRUE`.
    SelfSignedCa,
    /// Its own `ca_file`, without basic constraints.
    SelfSignedLeaf,
    /// Issued by the authority in `ca_file`.
    Issued,
    /// `SelfSignedCa`, but expired.
    Expired,
    /// `SelfSignedCa`, but `ca_file` contains another certificate with the same subject.
    Unlisted,
}

impl Certificate {
    fn is_trusted(self) -> bool {
        !matches!(self.kind, Kind::Expired | Kind::Unlisted)
    }

    /// The settings to vary at the server. Handshakes are slow in a debug build, so only one certificate gets all of
    /// them, and the others get the two that examine a caller's certificate.
    fn server_settings(self) -> &'static [&'static str] {
        let is_openssl_default = self.kind == Kind::SelfSignedCa && self.name.is_none();
        if is_openssl_default { &SETTINGS } else { &[INCOMING, HOSTNAME] }
    }

    /// Writes `ca.pem`, `cert.pem` and `key.pem` to a new directory.
    fn write(self) -> TempDir {
        let (key, ca_key) = (KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
        let mut ca_params = CertificateParams::default();
        ca_params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let other_ca = ca_params.self_signed(&ca_key).unwrap().pem();
        let names: Vec<_> = self.name.into_iter().map(str::to_owned).collect();
        let mut params = CertificateParams::new(names).unwrap();
        match self.kind {
            Kind::SelfSignedLeaf => {}
            // The common name must not satisfy `verify_server_hostname`.
            Kind::Issued => params.distinguished_name.push(DnType::CommonName, SERVER_NAME),
            Kind::SelfSignedCa | Kind::Expired | Kind::Unlisted => {
                params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            }
        }
        if self.kind == Kind::Expired {
            params.not_after = date_time_ymd(2001, 1, 1);
        }
        let own = if self.kind == Kind::Issued {
            params.signed_by(&key, &Issuer::new(ca_params, ca_key))
        } else {
            params.self_signed(&key)
        };
        let own = own.unwrap().pem();
        let ca = if matches!(self.kind, Kind::Issued | Kind::Unlisted) { &other_ca } else { &own };
        let directory = tempfile::tempdir().unwrap();
        for (name, pem) in [("ca.pem", ca), ("cert.pem", &own), ("key.pem", &key.serialize_pem())] {
            fs::write(directory.path().join(name), pem).unwrap();
        }
        directory
    }
}

/// All subsets of `settings`.
fn combinations(settings: &[&'static str]) -> impl Iterator<Item = Vec<&'static str>> {
    (0..1_usize << settings.len()).map(move |bits| {
        let chosen = settings.iter().enumerate().filter(|(bit, _)| (bits >> bit) & 1 == 1);
        chosen.map(|(_, setting)| *setting).collect()
    })
}

/// Loads a configuration in which `enabled` are true and the other `verify_*` settings are false.
fn config(directory: &TempDir, enabled: &[&str]) -> TlsConfig {
    let path = directory.path().display();
    let files = ["ca", "cert", "key"].map(|name| format!("{name}_file = \"{path}/{name}.pem\""));
    let flags = SETTINGS.map(|setting| format!("{setting} = {}", enabled.contains(&setting)));
    let fragments = vec![files.join("\n"), flags.join("\n")];
    lictor_config::load(&ConfigSources { dev: true, fragments, ..ConfigSources::default() })
        .unwrap()
        .config
        .tls
}

fn agent(directory: &TempDir, enabled: &[&str]) -> AgentTls {
    let datacenter = Datacenter::new("dc1").unwrap();
    let names = ServerCertNames { datacenter, domain: "consul".to_owned() };
    AgentTls::new(&config(directory, enabled), names).unwrap()
}

/// The connecting and the accepting end of a TCP connection.
async fn connection() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    near.set_nodelay(true).unwrap();
    (near, listener.accept().await.unwrap().0)
}

async fn call(caller: &AgentTls, server: &AgentTls) -> Outcome {
    let (near, far) = connection().await;
    let to = near.peer_addr().unwrap();
    let calling = async {
        let mut stream = caller.connect(near, to).await?;
        stream.write_all(b"hello").await?;
        stream.flush().await.map(|()| stream)
    };
    let (Ok(_), Ok((stream, restriction))) = tokio::join!(calling, server.accept(far)) else {
        return Outcome::HandshakeFailed;
    };
    match stream {
        _ if restriction.refusal_reason(false).is_some() => Outcome::Refused,
        _ if restriction.refusal_reason(true).is_some() => Outcome::ClientOnly,
        AgentConnection::Plaintext(_) => Outcome::Plaintext,
        AgentConnection::Encrypted(_) => Outcome::Encrypted,
    }
}

/// Whether the server accepts a client that presents the certificate in `directory`, or none.
async fn accepts_https(server: &AgentTls, directory: Option<&TempDir>) -> bool {
    let identity = directory
        .map(TempDir::path)
        .map(|path| read_identity(&path.join("cert.pem"), &path.join("key.pem")).unwrap());
    let client =
        TlsConnector::from(Arc::new(client_config(TrustRoots::SkipVerify, identity).unwrap()));
    let (near, far) = connection().await;
    let connecting = client.connect(SERVER_NAME.try_into().unwrap(), near);
    let (_client, accepted) = tokio::join!(connecting, server.accept_https(far));
    accepted.is_ok()
}

const SERVER_NAME: &str = "server.dc1.consul";

const INCOMING: &str = "verify_incoming";
const INCOMING_RPC: &str = "verify_incoming_rpc";
const INCOMING_HTTPS: &str = "verify_incoming_https";
const OUTGOING: &str = "verify_outgoing";
const HOSTNAME: &str = "verify_server_hostname";
const SETTINGS: [&str; 5] = [INCOMING, INCOMING_RPC, INCOMING_HTTPS, OUTGOING, HOSTNAME];
