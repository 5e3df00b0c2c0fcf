//! Tests the Enrolment lane and revocation over TLS on the loopback interface.

use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use lictor_base::accept::{ByteStream, ConnectionLimiter};
use lictor_base::model::cluster::enrolment::{Authority, Digest};
use lictor_base::model::config::tls::{Issuance, TlsConfig};
use lictor_base::model::limits::RPC_HANDSHAKE_TIMEOUT;
use lictor_base::model::name::{Datacenter, NodeName};
use lictor_base::model::time::Now;
use lictor_base::tls::authority::{self, AgentRole, CertificateOrder, RequestedKey};
use lictor_base::tls::{AgentTls, ServerCertNames};
use lictor_state::cluster::RpcLane;
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::rpc::fixture::ScriptedHandler;
use crate::rpc::handshake::{LANES, RpcHello};
use crate::rpc::{
    EnrolmentCallError, EnrolmentHandler, EnrolmentPeer, RPC_CONNECTION_METRICS, RpcServerOptions,
    ServerTrust, TcpDialer, call_enrolment, serve,
};

struct EchoHandler;

impl EnrolmentHandler for EchoHandler {
    fn handle(
        &self,
        request: Bytes,
        _: EnrolmentPeer,
    ) -> Pin<Box<dyn Future<Output = Bytes> + Send + '_>> {
        Box::pin(std::future::ready(request))
    }
}

#[expect(clippy::disallowed_methods, reason = "certificates are verified against the real clock")]
fn now() -> Now {
    Now::default().after(SystemTime::now().duration_since(UNIX_EPOCH).unwrap())
}

fn client_role() -> AgentRole {
    AgentRole::Client { dns_names: Vec::new(), addresses: Vec::new() }
}

/// Returns the TLS state of an enrolled agent, and the digest of its key.
fn enrol(ca: &Authority, role: AgentRole) -> (AgentTls, Digest) {
    let private_key = authority::generate_key().unwrap();
    let request = authority::signing_request(&private_key).unwrap();
    let key = &RequestedKey::from_signing_request(&request).unwrap();
    let datacenter = Datacenter::new("dc1").unwrap();
    let names = &ServerCertNames { datacenter, domain: "consul".to_owned() };
    let node = &NodeName::new("web").unwrap();
    let lifetime = Duration::from_secs(3_600);
    let order = CertificateOrder { key, node, role, names, now: now(), lifetime };
    let certificate = authority::issue_certificate(ca, order).unwrap();
    let config = TlsConfig { issuance: Issuance::Enrolled, ..TlsConfig::default() };
    let tls = AgentTls::new(&config, names.clone()).unwrap();
    tls.install_certificate(&private_key, &certificate).unwrap();
    (tls, key.digest())
}

async fn start_server(tls: AgentTls, tasks: &mut JoinSet<()>) -> SocketAddr {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    let options = RpcServerOptions {
        handshake_timeout: RPC_HANDSHAKE_TIMEOUT,
        limiter: Arc::new(ConnectionLimiter::new(RPC_CONNECTION_METRICS, 100, 100)),
        on_disconnect: Arc::new(|_| {}),
        http: None,
        enrolment: Some(Arc::new(EchoHandler)),
    };
    let handler = Arc::new(ScriptedHandler::default());
    tasks.spawn(serve(listener, tls, handler, options, CancellationToken::new()));
    address
}

async fn refusal_of(mut stream: impl ByteStream, lane: RpcLane) -> String {
    RpcHello::new(lane, None).client_handshake(&mut stream).await.unwrap_err().to_string()
}

#[tokio::test]
async fn caller_verifies_the_server() {
    let ca = authority::create_authority(now()).unwrap();
    let mut tasks = JoinSet::new();
    let server = start_server(enrol(&ca, AgentRole::Server).0, &mut tasks).await;
    let (client, _) = enrol(&ca, client_role());
    let hash = ServerTrust::CaHash(authority::authority_hash(&ca).unwrap());
    for trust in [hash, ServerTrust::Configured(&client)] {
        assert_eq!(
            call_enrolment(server, &TcpDialer::default(), trust, b"hello").await.unwrap(),
            "hello"
        );
    }
    let other =
        call_enrolment(server, &TcpDialer::default(), ServerTrust::CaHash(Digest([0; 32])), b"")
            .await;
    assert_eq!(other, Err(EnrolmentCallError::OtherCluster));
    let not_a_server = start_server(client, &mut tasks).await;
    let error = call_enrolment(not_a_server, &TcpDialer::default(), hash, b"")
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains("not valid for name"), "{error}");
}

#[tokio::test]
async fn peer_without_certificate_can_only_enrol() {
    let ca = authority::create_authority(now()).unwrap();
    let mut tasks = JoinSet::new();
    let server = start_server(enrol(&ca, AgentRole::Server).0, &mut tasks).await;
    let (agent, _) = enrol(&ca, AgentRole::Server);
    for lane in LANES.into_iter().filter(|lane| *lane != RpcLane::Enrolment) {
        let stream = TcpStream::connect(server).await.unwrap();
        let stream = ServerTrust::Configured(&agent).connect(stream, server).await;
        let refusal = refusal_of(stream.unwrap(), lane).await;
        assert_eq!(refusal, "a connection without a client certificate can only enrol");
    }
}

#[tokio::test]
async fn enrolment_needs_tls() {
    let mut tasks = JoinSet::new();
    let server = start_server(AgentTls::default(), &mut tasks).await;
    let stream = TcpStream::connect(server).await.unwrap();
    assert_eq!(refusal_of(stream, RpcLane::Enrolment).await, "enrolment requires TLS");
}

#[tokio::test]
async fn revocation_closes_open_connections() {
    let ca = authority::create_authority(now()).unwrap();
    let mut tasks = JoinSet::new();
    let (tls, server_key) = enrol(&ca, AgentRole::Server);
    let (client, key) = enrol(&ca, client_role());
    let server = start_server(tls.clone(), &mut tasks).await;
    let connect =
        async || client.connect_rpc(TcpStream::connect(server).await.unwrap(), server).await;
    let mut stream = connect().await.unwrap();
    RpcHello::new(RpcLane::Requests, None).client_handshake(&mut stream).await.unwrap();
    tls.set_key_revoked(key, true);
    timeout(Duration::from_secs(30), stream.read_u8()).await.unwrap().unwrap_err();
    let refusal = refusal_of(connect().await.unwrap(), RpcLane::Requests).await;
    assert_eq!(refusal, "this machine was removed from the cluster, and its key is revoked");
    client.set_key_revoked(server_key, true);
    let error = connect().await.err().unwrap();
    assert_eq!(error.to_string(), "the server was removed from the cluster");
}

#[tokio::test]
async fn revocation_closes_outgoing_connections() {
    let ca = authority::create_authority(now()).unwrap();
    let mut tasks = JoinSet::new();
    let (tls, key) = enrol(&ca, AgentRole::Server);
    let (caller, _) = enrol(&ca, AgentRole::Server);
    let server = start_server(tls, &mut tasks).await;
    let stream = TcpStream::connect(server).await.unwrap();
    let mut stream = caller.connect_rpc(stream, server).await.unwrap();
    RpcHello::new(RpcLane::Requests, None).client_handshake(&mut stream).await.unwrap();
    let revoke = async {
        tokio::task::yield_now().await;
        caller.set_key_revoked(key, true);
    };
    let (read, ()) = tokio::join!(timeout(Duration::from_secs(30), stream.read_u8()), revoke);
    let written = tokio::io::AsyncWriteExt::write_u8(&mut stream, 0).await;
    for error in [read.unwrap().unwrap_err(), written.unwrap_err()] {
        assert_eq!(error.to_string(), "the server was removed from the cluster");
    }
}

#[tokio::test]
async fn immediate_rotation_closes_open_connections() {
    let ca = authority::create_authority(now()).unwrap();
    let mut tasks = JoinSet::new();
    let tls = enrol(&ca, AgentRole::Server).0;
    let client = enrol(&ca, client_role()).0;
    let server = start_server(tls.clone(), &mut tasks).await;
    let stream = TcpStream::connect(server).await.unwrap();
    let mut stream = client.connect_rpc(stream, server).await.unwrap();
    RpcHello::new(RpcLane::Requests, None).client_handshake(&mut stream).await.unwrap();
    let rotated = authority::rotate_authority(&ca, now(), None).unwrap();
    tls.set_cluster_roots(authority::trusted_roots(&rotated)).unwrap();
    timeout(Duration::from_secs(30), stream.read_u8()).await.unwrap().unwrap_err();
}
