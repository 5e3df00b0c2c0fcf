//! Tests DNS over QUIC with clients that violate the protocol or stall. `tests/compat/names` tests
//! it with kdig.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use lictor_base::tls::{TrustRoots, client_config};
use lictor_dns::responder::{QueryOptions, build_query, text};
use quinn::crypto::rustls::QuicClientConfig;
use quinn::{ClientConfig, Connection, ConnectionError, Endpoint, ReadError};
use tokio::net::UdpSocket;

use crate::harness::TestAgent;

fn start_agent_and_endpoint() -> (TestAgent, SocketAddr, Endpoint) {
    let agent = TestAgent::dev().args(["-hcl", "ports { dns_quic = 0 }"]).start();
    let line = agent.wait_for_line("network=quic");
    let address = line.split_whitespace().find_map(|word| word.strip_prefix("address="));
    let mut tls = client_config(TrustRoots::SkipVerify, None).unwrap();
    tls.alpn_protocols = vec![b"doq".to_vec()];
    let mut endpoint = Endpoint::client(([127, 0, 0, 1], 0).into()).unwrap();
    let crypto = Arc::new(QuicClientConfig::try_from(tls).unwrap());
    endpoint.set_default_client_config(ClientConfig::new(crypto));
    (agent, address.unwrap().parse().unwrap(), endpoint)
}

async fn connect(endpoint: &Endpoint, server: SocketAddr) -> Connection {
    endpoint.connect(server, "localhost").unwrap().await.unwrap()
}

/// Builds a length-prefixed query whose OPT record contains `options`.
fn framed_query(id: u16, options: &[u8]) -> Vec<u8> {
    let mut bytes =
        build_query("consul.service.consul", "A", &QueryOptions::default(), id).unwrap();
    *bytes.last_mut().unwrap() = options.len().try_into().unwrap();
    bytes.extend(options);
    [&u16::try_from(bytes.len()).unwrap().to_be_bytes()[..], &bytes].concat()
}

async fn exchange(connection: &Connection, bytes: &[u8]) -> Option<String> {
    let (mut sending, mut receiving) = connection.open_bi().await.ok()?;
    sending.write_all(bytes).await.ok()?;
    sending.finish().ok()?;
    Some(text::format_message(&receiving.read_to_end(1 << 17).await.ok()?[2..]))
}

async fn assert_answers(connection: &Connection) {
    let answer = exchange(connection, &framed_query(0, &[])).await.unwrap();
    assert!(answer.starts_with("status NOERROR, flags qr aa rd, 468 bytes"), "{answer}");
}

#[tokio::test]
async fn protocol_violation_closes_connection() {
    let (_agent, server, endpoint) = start_agent_and_endpoint();
    let good = framed_query(0, &[]);
    for (case, bytes) in [
        ("nonzero ID", framed_query(7, &[])),
        ("keepalive", framed_query(0, &[0, 11, 0, 0])),
        ("half a query", good[..20].to_vec()),
        ("two queries", good.repeat(2)),
        ("oversized stream", vec![255; 100_000]),
    ] {
        let connection = connect(&endpoint, server).await;
        assert_answers(&connection).await;
        assert_eq!(exchange(&connection, &bytes).await, None, "{case}");
        let end = connection.closed().await;
        let is_protocol_error = |code| code == quinn::VarInt::from_u32(2);
        assert!(
            matches!(&end, ConnectionError::ApplicationClosed(it) if is_protocol_error(it.error_code)),
            "{case}: {end}"
        );
    }
}

#[tokio::test]
async fn stalled_handshakes_and_reset_streams_do_not_block() {
    let (agent, server, endpoint) = start_agent_and_endpoint();
    // If the server handled handshakes serially, these would outlast the next client's connection
    // timeout.
    let mut stalled = Vec::new();
    for _ in 0..20 {
        stalled.push(stall_handshake(&endpoint, server).await);
    }
    let connection = connect(&endpoint, server).await;
    for _ in 0..200 {
        let (mut sending, mut receiving) = connection.open_bi().await.unwrap();
        sending.write_all(&[0]).await.unwrap();
        sending.reset(3_u8.into()).unwrap();
        // The server resets its side too, because a regular end would look like an empty reply.
        assert_eq!(receiving.read(&mut [0]).await, Err(ReadError::Reset(1_u8.into())));
        assert_answers(&connection).await;
    }
    agent.wait_for_line("the handshake timed out");
}

/// Starts a handshake through a relay that stops forwarding packets once the client has passed the
/// Retry and the server has responded.
async fn stall_handshake(endpoint: &Endpoint, server: SocketAddr) -> UdpSocket {
    let relay = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let _connecting = endpoint.connect(relay.local_addr().unwrap(), "localhost").unwrap();
    let client = endpoint.local_addr().unwrap();
    let mut packet = [0; 2_000];
    let mut has_retried = false;
    loop {
        let received = tokio::time::timeout(Duration::from_secs(60), relay.recv_from(&mut packet));
        let (length, from) = received.await.expect("the handshake continues").unwrap();
        // Detect a Retry packet (RFC 9000 §17.2.5), ignoring the second bit, which may be greased.
        let is_retry = packet[0] & 0xB0 == 0xB0;
        if from == server && !is_retry {
            assert!(has_retried, "the server did not validate the client's address");
            return relay;
        }
        has_retried |= is_retry;
        relay
            .send_to(&packet[..length], if from == server { client } else { server })
            .await
            .unwrap();
    }
}
