//! What agents meet that do not belong together, and what strangers send.

use std::net::SocketAddr;

use lictor_base::model::member::MemberStatus;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};

use crate::gossip::tests::lines::Lines;
use crate::gossip::tests::sockets::{Agent, bind, expect, start, start_with};
use crate::gossip::wire::{SEALED_BYTE, VERSION_BYTE};

/// Sends bytes as a datagram, and over a stream; what the stream answers.
async fn send(to: SocketAddr, bytes: &[u8]) -> Vec<u8> {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    socket.send_to(bytes, to).await.unwrap();
    let mut stream = TcpStream::connect(to).await.unwrap();
    stream.write_all(bytes).await.unwrap();
    stream.shutdown().await.unwrap();
    let mut answer = Vec::new();
    // A reset is an answer too.
    let _ = stream.read_to_end(&mut answer).await;
    answer
}

/// A pool of two, whose agents still find each other when the test is over.
async fn pool() -> [Agent; 2] {
    let agents = [start("a", "dc1").await, start("b", "dc1").await];
    assert_eq!(agents[1].pool.join(&[agents[0].address]).await.answered.len(), 1);
    agents
}

async fn expect_whole(agents: &[Agent; 2]) {
    for agent in agents {
        expect(agent, &["a", "b"].map(|name| (name, MemberStatus::Alive))).await;
    }
}

#[tokio::test]
async fn what_strangers_send_costs_a_line_of_the_log() {
    let lines = Lines::begin();
    let agents = pool().await;
    let refused = |reason: &str| {
        format!("refused a message for the pool of agents source=127.0.0.1 reason={reason}")
    };
    for (bytes, reason) in [
        (&b"GET / HTTP/1.1\r\n\r\n"[..], "it is no message between agents"),
        (
            &[9, 0x83, 1, 2, 3],
            "it seems to come from an agent of Consul, which cannot be in one pool with this one",
        ),
    ] {
        assert_eq!(send(agents[0].address, bytes).await, b"");
        lines.expect(&refused(reason)).await;
    }
    expect_whole(&agents).await;
}

#[tokio::test]
async fn a_frame_that_announces_four_gibibytes_is_refused_at_once() {
    let lines = Lines::begin();
    let agents = pool().await;
    let frame = [VERSION_BYTE, 0xff, 0xff, 0xff, 0xff, 0x81];
    let mut stream = TcpStream::connect(agents[0].address).await.unwrap();
    stream.write_all(&frame).await.unwrap();
    // The agent closes, whatever this side does.
    let _ = stream.read(&mut [0]).await;
    lines.expect("a frame of 4294967295 bytes is too long; 65536 are allowed").await;
    expect_whole(&agents).await;
}

#[tokio::test]
async fn random_bytes_change_nothing() {
    let agents = pool().await;
    let mut rng = fastrand::Rng::with_seed(1);
    for length in 0..400 {
        let mut bytes: Vec<u8> = (0..length).map(|_| rng.u8(..)).collect();
        if let (Some(first), true) = (bytes.first_mut(), rng.bool()) {
            *first = VERSION_BYTE;
        }
        send(agents[0].address, &bytes).await;
    }
    expect_whole(&agents).await;
}

#[tokio::test]
async fn another_version_is_told_ours_and_the_log_is_quiet() {
    let lines = Lines::begin();
    let agents = pool().await;
    expect_whole(&agents).await;
    let before = lines.all();
    assert_eq!(send(agents[0].address, &[SEALED_BYTE + 1; 100]).await, [VERSION_BYTE]);
    assert_eq!(lines.all(), before);
    expect_whole(&agents).await;
}

#[tokio::test]
async fn another_datacenter_is_refused_by_name() {
    let lines = Lines::begin();
    let [a, b] = [start("a", "dc1").await, start("b", "dc2").await];
    let joined = b.pool.join(&[a.address]).await;
    let reason = "it belongs to datacenter `dc1`, and `b` to datacenter `dc2`";
    assert_eq!(
        joined.faults.iter().map(ToString::to_string).collect::<Vec<_>>(),
        [format!("the agent at {} refuses: {reason}", a.address)]
    );
    lines.expect(&format!("source=127.0.0.1 reason={reason}")).await;
}

#[tokio::test]
async fn the_newer_of_two_agents_with_one_name_does_not_take_part() {
    let lines = Lines::begin();
    let agents = pool().await;
    let [a, old] = &agents;
    let new = start("b", "dc1").await;
    let (newer, older) = (new.address, old.address);
    let joined = new.pool.join(&[a.address]).await;
    assert_eq!(
        joined.faults.iter().map(ToString::to_string).collect::<Vec<_>>(),
        [format!("the agent `b` at {older} has the name or the node id of this one")]
    );
    lines
        .expect(&format!(
            "ERROR the agent `b` at {older} has the same name as this agent at {newer}, which stays out of the pool until \
             that one is gone. To run both, start this agent with another name (`-node`)"
        ))
        .await;
    lines
        .expect(&format!(
            "WARN another agent at {newer} has the same name as this agent, `b` at {older}, and stays out of the pool. To \
             run both, start it with another name (`-node`)"
        ))
        .await;
    expect(&new, &[("b", MemberStatus::Alive)]).await;
    expect_whole(&agents).await;
}

#[tokio::test]
async fn the_newer_of_two_agents_with_one_node_id_does_not_take_part() {
    let lines = Lines::begin();
    let id = "5b1b0aa5-3c5f-4f6c-8d4e-0c2f5b0e6a11";
    let start = async |name| start_with(name, "dc1", bind().await, None, Some(id));
    let [old, new] = [start("a").await, start("b").await];
    assert_eq!(new.pool.join(&[old.address]).await.answered, []);
    let (newer, older) = (new.address, old.address);
    lines
        .expect(&format!(
            "ERROR the agent `a` at {older} has the same node id {id} as this agent at {newer}, which stays out of the pool \
             until that one is gone. To run both, start this agent with another node id: delete the file `node-id` in its \
             data dir, or set `-node-id`"
        ))
        .await;
    expect(&old, &[("a", MemberStatus::Alive)]).await;
    expect(&new, &[("b", MemberStatus::Alive)]).await;
}
