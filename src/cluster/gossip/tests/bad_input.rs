//! Tests how agents handle incompatible peers and invalid input.

use std::net::SocketAddr;

use lictor_base::model::cluster::member::MemberStatus;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};

use crate::gossip::tests::log_capture::LogCapture;
use crate::gossip::tests::sockets::{
    SocketAgent, bind_sockets, expect_members, start_agent, start_agent_on,
};
use crate::gossip::wire::{ENCRYPTED_BYTE, VERSION_BYTE};

/// Sends `bytes` over both UDP and TCP, and returns the TCP response.
async fn send_over_udp_and_tcp(to: SocketAddr, bytes: &[u8]) -> Vec<u8> {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    socket.send_to(bytes, to).await.unwrap();
    let mut stream = TcpStream::connect(to).await.unwrap();
    stream.write_all(bytes).await.unwrap();
    stream.shutdown().await.unwrap();
    let mut answer = Vec::new();
    // A connection reset is treated as the end of the response.
    let _ = stream.read_to_end(&mut answer).await;
    answer
}

/// Starts two agents and joins them into a pool.
async fn start_joined_pair() -> [SocketAgent; 2] {
    let agents = [start_agent("a", "dc1").await, start_agent("b", "dc1").await];
    assert_eq!(agents[1].pool.join(&[agents[0].address]).await.joined.len(), 1);
    agents
}

async fn expect_converged(agents: &[SocketAgent; 2]) {
    for agent in agents {
        expect_members(agent, &["a", "b"].map(|name| (name, MemberStatus::Alive))).await;
    }
}

#[tokio::test]
async fn foreign_traffic_is_rejected_and_logged() {
    let log = LogCapture::start();
    let agents = start_joined_pair().await;
    let refused =
        |reason: &str| format!("rejected a gossip message source=127.0.0.1 reason={reason}");
    for (bytes, reason) in [
        (&b"GET / HTTP/1.1\r\n\r\n"[..], "it is not a gossip message"),
        (
            &[9, 0x83, 1, 2, 3],
            "it appears to come from a Consul agent, which cannot share a pool with lictor",
        ),
    ] {
        assert_eq!(send_over_udp_and_tcp(agents[0].address, bytes).await, b"");
        log.expect_line(&refused(reason)).await;
    }
    expect_converged(&agents).await;
}

#[tokio::test]
async fn oversized_frame_is_rejected_immediately() {
    let log = LogCapture::start();
    let agents = start_joined_pair().await;
    let frame = [VERSION_BYTE, 0xff, 0xff, 0xff, 0xff, 0x81];
    let mut stream = TcpStream::connect(agents[0].address).await.unwrap();
    stream.write_all(&frame).await.unwrap();
    // The agent closes the stream without waiting for the rest of the frame.
    let _ = stream.read(&mut [0]).await;
    log.expect_line("a frame of 4294967295 bytes is too long; 65536 are allowed").await;
    expect_converged(&agents).await;
}

#[tokio::test]
async fn random_bytes_do_not_affect_membership() {
    let agents = start_joined_pair().await;
    let mut rng = fastrand::Rng::with_seed(1);
    for length in 0..400 {
        let mut bytes: Vec<u8> = (0..length).map(|_| rng.u8(..)).collect();
        if let (Some(first), true) = (bytes.first_mut(), rng.bool()) {
            *first = VERSION_BYTE;
        }
        send_over_udp_and_tcp(agents[0].address, &bytes).await;
    }
    expect_converged(&agents).await;
}

#[tokio::test]
async fn unsupported_version_gets_version_reply_without_log() {
    let log = LogCapture::start();
    let agents = start_joined_pair().await;
    expect_converged(&agents).await;
    let before = log.contents();
    assert_eq!(
        send_over_udp_and_tcp(agents[0].address, &[ENCRYPTED_BYTE + 1; 100]).await,
        [VERSION_BYTE]
    );
    assert_eq!(log.contents(), before);
    expect_converged(&agents).await;
}

#[tokio::test]
async fn join_from_other_datacenter_is_rejected() {
    let log = LogCapture::start();
    let [a, b] = [start_agent("a", "dc1").await, start_agent("b", "dc2").await];
    let outcome = b.pool.join(&[a.address]).await;
    let reason = "it belongs to datacenter `dc1`, and `b` to datacenter `dc2`";
    assert_eq!(
        outcome.errors.iter().map(ToString::to_string).collect::<Vec<_>>(),
        [format!("the agent at {} rejected the request: {reason}", a.address)]
    );
    log.expect_line(&format!("source=127.0.0.1 reason={reason}")).await;
}

#[tokio::test]
async fn newcomer_with_duplicate_name_stays_out() {
    let log = LogCapture::start();
    let agents = start_joined_pair().await;
    let [a, old] = &agents;
    let new = start_agent("b", "dc1").await;
    let newer = new.address;
    let older = old.address;
    let outcome = new.pool.join(&[a.address]).await;
    assert_eq!(
        outcome.errors.iter().map(ToString::to_string).collect::<Vec<_>>(),
        [format!("the agent `b` at {older} has the same name or node id as this agent")]
    );
    log.expect_line(&format!(
        "ERROR the agent `b` at {older} has the same name as this agent at {newer}, which \
             stays out of the pool until the other agent is gone. To run both, start this agent \
             with another name (`-node`)"
    ))
    .await;
    log
        .expect_line(&format!(
            "WARN another agent at {newer} has the same name as this agent, `b` at {older}, and stays out of the pool. To \
             run both, start it with another name (`-node`)"
        ))
        .await;
    expect_members(&new, &[("b", MemberStatus::Alive)]).await;
    expect_converged(&agents).await;
}

#[tokio::test]
async fn newcomer_with_duplicate_node_id_stays_out() {
    let log = LogCapture::start();
    let id = "5b1b0aa5-3c5f-4f6c-8d4e-0c2f5b0e6a11";
    let start = async |name| start_agent_on(name, "dc1", bind_sockets().await, None, Some(id));
    let [old, new] = [start("a").await, start("b").await];
    assert_eq!(new.pool.join(&[old.address]).await.joined, []);
    let newer = new.address;
    let older = old.address;
    log.expect_line(&format!(
        "ERROR the agent `a` at {older} has the same node id {id} as this agent at {newer}, \
             which stays out of the pool until the other agent is gone. To run both, start this \
             agent with a name of its own (`-node`) and an empty data dir"
    ))
    .await;
    expect_members(&old, &[("a", MemberStatus::Alive)]).await;
    expect_members(&new, &[("b", MemberStatus::Alive)]).await;
}
