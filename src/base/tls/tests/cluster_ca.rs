//! Tests the cluster CA, and connections between agents that use its certificates.

use std::net::Ipv4Addr;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, PKCS_ECDSA_P384_SHA384};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, CertificateSigningRequestDer, UnixTime};
use tokio::net::{TcpListener, TcpStream};

use super::{CertFixture, describe_handshake, server_names};
use crate::model::cluster::enrolment::{Authority, IssuedCertificate, PrivateKeyPem};
use crate::model::config::tls::{Issuance, TlsConfig, TlsFiles};
use crate::model::name::NodeName;
use crate::model::time::Now;
use crate::tls::authority::{
    AgentRole, CertificateOrder, RequestedKey, authority_hash, certificate_expiry,
    check_client_name, create_authority, generate_key, issue_certificate, key_digest,
    roots_trusted_at, rotate_authority, signing_request, trusted_roots,
};
use crate::tls::cluster_trust::ClusterVerifier;
use crate::tls::{AgentTls, ServerCertNames, TlsError, TrustRoots, client_config};

const DAY: Duration = Duration::from_hours(24);

/// rustls verifies certificates against the real clock.
fn now() -> Now {
    Now(UnixTime::now().as_secs() * 1_000)
}

fn client_role(dns_names: &[&str]) -> AgentRole {
    let dns_names = dns_names.iter().map(ToString::to_string).collect();
    AgentRole::Client { dns_names, addresses: Vec::new() }
}

fn sign(ca: &Authority, request: &str, role: AgentRole) -> Result<IssuedCertificate, TlsError> {
    sign_at(ca, request, role, now())
}

fn sign_at(
    ca: &Authority,
    request: &str,
    role: AgentRole,
    now: Now,
) -> Result<IssuedCertificate, TlsError> {
    let key = &RequestedKey::from_signing_request(request)?;
    let node = &NodeName::new("web").unwrap();
    let names = &server_names();
    issue_certificate(ca, CertificateOrder { key, node, role, names, now, lifetime: DAY * 3 })
}

fn issue(ca: &Authority, role: AgentRole) -> (PrivateKeyPem, IssuedCertificate) {
    let key = generate_key().unwrap();
    let certificate = sign(ca, &signing_request(&key).unwrap(), role).unwrap();
    (key, certificate)
}

fn parse_chain(certificate: &IssuedCertificate) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(certificate.chain.as_bytes()).map(Result::unwrap).collect()
}

fn agent_without_certificate() -> AgentTls {
    let config = TlsConfig { issuance: Issuance::Enrolled, ..TlsConfig::default() };
    AgentTls::new(&config, server_names()).unwrap()
}

fn enrol(ca: &Authority, role: AgentRole) -> (AgentTls, PrivateKeyPem) {
    let agent = agent_without_certificate();
    let (key, certificate) = issue(ca, role);
    agent.install_certificate(&key, &certificate).unwrap();
    (agent, key)
}

async fn assert_outcome(client: &AgentTls, server: &AgentTls, expected: &str) {
    let outcome = describe_handshake(client, server).await;
    assert!(outcome.contains(expected), "{outcome}");
}

#[test]
fn signing_request_contributes_only_its_key() {
    let ca = create_authority(now()).unwrap();
    let key = generate_key().unwrap();
    let mut params = CertificateParams::new(["server.dc1.consul".to_owned()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let request = params.serialize_request(&KeyPair::from_pem(&key.0).unwrap()).unwrap();
    let request = request.pem().unwrap();
    let requested = RequestedKey::from_signing_request(&request).unwrap();
    assert_eq!(requested.digest(), key_digest(&key).unwrap());
    let chain = parse_chain(&sign(&ca, &request, client_role(&[])).unwrap());
    let (_, leaf) = x509_parser::parse_x509_certificate(&chain[0]).unwrap();
    assert!(!leaf.is_ca());
    assert_eq!(leaf.subject().to_string(), "CN=web");
    // `localhost`, 127.0.0.1 and ::1.
    assert_eq!(leaf.subject_alternative_name().unwrap().unwrap().value.general_names.len(), 3);
}

#[test]
fn invalid_signing_requests_are_refused() {
    let valid = signing_request(&generate_key().unwrap()).unwrap();
    let mut der = CertificateSigningRequestDer::from_pem_slice(valid.as_bytes()).unwrap().to_vec();
    *der.last_mut().unwrap() ^= 1;
    let label = "CERTIFICATE REQUEST";
    let body = STANDARD.encode(der);
    let damaged = format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n");
    let p384 =
        PrivateKeyPem(KeyPair::generate_for(&PKCS_ECDSA_P384_SHA384).unwrap().serialize_pem());
    for request in [String::new(), damaged, signing_request(&p384).unwrap()] {
        assert!(RequestedKey::from_signing_request(&request).is_err(), "{request}");
    }
}

#[test]
fn client_cannot_have_names_of_servers_or_other_nodes() {
    let ca = create_authority(now()).unwrap();
    let request = signing_request(&generate_key().unwrap()).unwrap();
    let cases: [(&str, &[&str]); 3] = [
        (
            "reserved for servers",
            &[
                "server.dc1.consul",
                "SERVER.dc2.Consul.",
                "*.dc1.consul",
                "server.lictor.invalid",
                "*.lictor.invalid",
                "*.node.consul",
            ],
        ),
        (
            "another node",
            &["db.node.consul", "db.node.dc1.consul", "*.node.dc1.consul", "web.node.dc2.consul"],
        ),
        ("not a DNS name", &["", "a b", "s*.dc1.consul", "server.dc1.consul.."]),
    ];
    for (reason, names) in cases {
        for &name in names {
            let error = sign(&ca, &request, client_role(&[name])).err().unwrap().to_string();
            assert!(error.contains(reason), "{name}: {error}");
        }
    }
    let allowed = ["web.node.consul", "WEB.node.dc1.consul", "web.service.consul", "*.example.com"];
    sign(&ca, &request, client_role(&allowed)).unwrap();
}

#[test]
fn names_under_another_domain_can_be_reserved() {
    let names = ServerCertNames { domain: "alt.example.".to_owned(), ..server_names() };
    let is_allowed = |name| check_client_name(name, &NodeName::new("web").unwrap(), &names).is_ok();
    for name in ["server.dc1.alt.example", "*.dc1.alt.example", "db.node.alt.example"] {
        assert!(!is_allowed(name), "{name}");
    }
    assert!(is_allowed("web.node.alt.example") && is_allowed("web.node.consul"));
}

#[test]
fn chains_reach_the_last_four_authorities() {
    let mut all = vec![create_authority(now()).unwrap()];
    for _ in 0..5 {
        all.push(rotate_authority(all.last().unwrap(), now(), Some(DAY)).unwrap());
    }
    assert_eq!(all[5].generation, 6);
    let chain = parse_chain(&issue(&all[5], AgentRole::Server).1);
    for (index, ca) in all.iter().enumerate() {
        let by_roots = ClusterVerifier::for_roots(&trusted_roots(ca), None).unwrap();
        for verifier in [by_roots, ClusterVerifier::for_hash(authority_hash(ca).unwrap())] {
            let verified = verifier.verify_chain(&chain[0], &chain[1..], UnixTime::now());
            assert_eq!(verified.is_ok(), index != 0, "{index}");
        }
    }
}

#[test]
fn retired_authority_is_trusted_until_the_overlap_ends() {
    let start = now();
    let old = create_authority(now()).unwrap();
    let chain = parse_chain(&issue(&old, AgentRole::Server).1);
    let new = rotate_authority(&old, start, Some(DAY)).unwrap();
    let is_trusted = |ca: &Authority, after: Duration| {
        let at = UnixTime::since_unix_epoch(Duration::from_millis(start.0) + after);
        let verifier = ClusterVerifier::for_roots(&trusted_roots(ca), None).unwrap();
        verifier.verify_chain(&chain[0], &chain[1..], at).is_ok()
    };
    assert!(is_trusted(&new, DAY / 2));
    assert!(!is_trusted(&new, DAY));
    assert_eq!([DAY / 2, DAY].map(|it| roots_trusted_at(&new, start.after(it)).len()), [2, 1]);
    let newest = rotate_authority(&new, start, None).unwrap();
    assert!(!is_trusted(&newest, Duration::ZERO));
    // Agents can still verify a server in order to renew, but earlier join tokens stop working.
    let chain = parse_chain(&issue(&newest, AgentRole::Server).1);
    let by_roots = ClusterVerifier::for_roots(&trusted_roots(&old), None).unwrap();
    by_roots.verify_chain(&chain[0], &chain[1..], UnixTime::now()).unwrap();
    let by_hash = ClusterVerifier::for_hash(authority_hash(&old).unwrap());
    by_hash.verify_chain(&chain[0], &chain[1..], UnixTime::now()).unwrap_err();
}

#[test]
fn rotation_under_a_fast_clock_locks_nobody_out() {
    let right = Now(1_800_000_000_000);
    let old = create_authority(right).unwrap();
    let new = rotate_authority(&old, right.after(DAY * 365), Some(DAY)).unwrap();
    let request = signing_request(&generate_key().unwrap()).unwrap();
    let certificate = sign_at(&new, &request, AgentRole::Server, right).unwrap();
    assert_eq!(certificate_expiry(&certificate), Some(right.after(DAY * 3)));
    let chain = parse_chain(&certificate);
    let at = UnixTime::since_unix_epoch(right.since(Now(0)));
    let verifier = ClusterVerifier::for_roots(&trusted_roots(&old), None).unwrap();
    verifier.verify_chain(&chain[0], &chain[1..], at).unwrap();
    // Unlike rustls, OpenSSL also checks the validity period of a root.
    for certificate in &chain[1..] {
        let (_, parsed) = x509_parser::parse_x509_certificate(certificate).unwrap();
        assert_eq!(parsed.validity().not_before.timestamp(), 0);
    }
}

#[test]
fn including_the_hashed_certificate_is_not_enough() {
    let ca = create_authority(now()).unwrap();
    let other = create_authority(now()).unwrap();
    let mut certificate = issue(&other, AgentRole::Server).1;
    certificate.chain.push_str(&ca.certificate);
    let chain = parse_chain(&certificate);
    let verifier = ClusterVerifier::for_hash(authority_hash(&ca).unwrap());
    verifier.verify_chain(&chain[0], &chain[1..], UnixTime::now()).unwrap_err();
}

#[tokio::test]
async fn enrolled_agents_verify_each_other() {
    let ca = create_authority(now()).unwrap();
    let (server, _) = enrol(&ca, AgentRole::Server);
    let (client, key) = enrol(&ca, client_role(&[]));
    let (stranger, _) = enrol(&create_authority(now()).unwrap(), AgentRole::Server);
    // Neither a reload, nor one that has lost the enrolment, discards the certificate.
    server.reload_from(&agent_without_certificate());
    server.reload_from(&AgentTls::default());
    assert_eq!(describe_handshake(&server, &server).await, "encrypted");
    assert_outcome(&client, &server, "encrypted, but not as a server").await;
    assert_outcome(&server, &client, "not valid for name").await;
    assert_outcome(&stranger, &server, "UnknownIssuer").await;
    assert_outcome(&AgentTls::default(), &server, "in clear text, and refused").await;
    let waiting = agent_without_certificate();
    assert_outcome(&waiting, &server, "UnknownIssuer").await;
    assert_outcome(&AgentTls::default(), &waiting, "in clear text, and refused").await;
    waiting.set_cluster_roots(trusted_roots(&ca)).unwrap();
    assert_outcome(&waiting, &server, "refused: a connection without a client certificate").await;
    waiting.install_certificate(&key, &issue(&ca, AgentRole::Server).1).unwrap_err();
    server.set_key_revoked(key_digest(&key).unwrap(), true);
    assert_outcome(&client, &server, "refused: this machine was removed").await;
    server.set_cluster_roots(trusted_roots(&rotate_authority(&ca, now(), None).unwrap())).unwrap();
    assert_outcome(&waiting, &server, "refused: a connection without").await;
    assert_outcome(&client, &server, "server: invalid peer certificate: UnknownIssuer").await;
}

#[tokio::test]
async fn auto_encrypt_certificate_never_identifies_a_server() {
    let fixture = CertFixture::new();
    let ca = create_authority(now()).unwrap();
    let agent = |certificate: &str, issuance: Issuance, verifies: bool| {
        let config = TlsConfig {
            rpc: TlsFiles { verify_incoming: verifies, ..fixture.files(certificate) },
            verify_outgoing: verifies,
            verify_server_hostname: verifies,
            issuance,
            ..TlsConfig::default()
        };
        AgentTls::new(&config, server_names()).unwrap()
    };
    let servers = [false, true].map(|it| agent("server", Issuance::AutoEncryptServer, it));
    let issuance = Issuance::AutoEncryptClient { dns_san: Vec::new(), ip_san: Vec::new() };
    let client = agent("", issuance, false);
    let peer = fixture.agent("server", "name");
    let anonymous = fixture.agent("", "out");
    let stranger = fixture.agent("stranger", "out");
    // Installing a certificate or roots does not read the operator's files.
    fs_err::remove_file(fixture.path("ca")).unwrap();
    let (key, certificate) = issue(&ca, AgentRole::Server);
    client.install_certificate(&key, &certificate).unwrap();
    for server in &servers {
        server.set_cluster_roots(trusted_roots(&ca)).unwrap();
        assert_eq!(describe_handshake(&peer, server).await, "encrypted");
    }
    let [lenient, strict] = &servers;
    assert_outcome(&client, strict, "not as a server: a certificate from `auto_encrypt`").await;
    assert_outcome(&anonymous, strict, "refused: a connection without a client certificate").await;
    // Without `verify_incoming`, `allow_tls` restricts no peer.
    for caller in [&client, &anonymous, &stranger] {
        assert_eq!(describe_handshake(caller, lenient).await, "encrypted");
    }
    assert_outcome(&client, &enrol(&ca, AgentRole::Server).0, "UnknownIssuer").await;
}

#[tokio::test]
async fn issued_certificate_serves_https() {
    let ca = create_authority(now()).unwrap();
    let (agent, _) = enrol(&ca, client_role(&[]));
    let root = CertificateDer::from_pem_slice(ca.certificate.as_bytes()).unwrap();
    let config = client_config(TrustRoots::Custom(vec![root]), None).unwrap();
    let connector = tokio_rustls::TlsConnector::from(std::sync::Arc::new(config));
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (accepted, connected) = tokio::join!(
        agent.accept_https(listener.accept().await.unwrap().0),
        connector.connect("localhost".try_into().unwrap(), stream)
    );
    accepted.unwrap();
    connected.unwrap();
}
