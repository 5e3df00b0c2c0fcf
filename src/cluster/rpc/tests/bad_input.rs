//! Clients that do not keep to the protocol: each loses its own connection, and nobody else anything.

use std::time::Duration;

use lictor_state::cluster::RpcLane;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::Instant;

use crate::rpc::fixture::Network;
use crate::rpc::frame::Frame;
use crate::rpc::hello::Hello;
use crate::rpc::wire::Wire;

/// The head of a frame: length, kind, method; then a timeout of a second and the id 1.
fn head(length: u32, kind: u8, method: u8) -> Vec<u8> {
    let mut bytes = length.to_be_bytes().to_vec();
    bytes.extend([kind, method, 0, 0, 3, 232, 0, 0, 0, 0, 0, 0, 0, 1]);
    bytes
}

#[tokio::test(start_paused = true)]
async fn a_client_that_breaks_the_protocol_is_cut_off() {
    let network = Network::default();
    let agent = network.agent(1);
    let half = |length| [head(length, 1, 8), b"half".to_vec()].concat();
    // What follows a proper hello, and the seconds until the connection is closed.
    let cases = [
        ("garbage", b"GET / HTTP/1.1\r\n\r\n".to_vec(), 0..=0),
        ("4 GiB", head(u32::MAX, 1, 8), 0..=0),
        ("an unknown kind", head(0, 9, 0), 0..=0),
        ("an answer", head(0, 3, 0), 0..=0),
        ("half a head", vec![0, 0], 10..=11),
        ("half a small frame", half(100), 10..=11),
        ("half a large frame", half(8_000_000), 10..=11),
    ];
    for (name, bytes, seconds) in cases {
        let mut stream = network.connect(&agent).await;
        Hello::new(RpcLane::Requests, None).offer(&mut stream).await.unwrap();
        let begun = Instant::now();
        stream.write_all(&bytes).await.unwrap();
        assert_eq!(agent.ask("echo").await, "echo", "{name}");
        let _ = stream.read_to_end(&mut Vec::new()).await;
        assert!(seconds.contains(&begun.elapsed().as_secs()), "{name}: {:?}", begun.elapsed());
    }
    assert_eq!(network.dialled(), 1 + 7);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_does_not_introduce_itself_is_cut_off() {
    let network = Network::default();
    let agent = network.agent(1);
    for (bytes, seconds) in [(&b""[..], 5), (b"\xFFlictor>\x01", 5), (b"something else", 0)] {
        let mut stream = network.connect(&agent).await;
        let begun = Instant::now();
        stream.write_all(bytes).await.unwrap();
        let _ = stream.read_to_end(&mut Vec::new()).await;
        assert_eq!(begun.elapsed().as_secs(), seconds, "{bytes:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn one_connection_too_many_is_refused_with_a_reason() {
    let network = Network::default();
    let agent = network.agent(1);
    let mut open = Vec::new();
    for _ in 0..3 {
        let mut stream = network.connect(&agent).await;
        Hello::new(RpcLane::Log, None).offer(&mut stream).await.unwrap();
        open.push(stream);
    }
    let reason = "this address has too many open connections (limits.rpc_max_conns_per_client)";
    assert_eq!(agent.ask("echo").await, format!("cannot reach 10.0.0.1:8300: {reason}"));
    drop(open);
    assert_eq!(agent.ask("echo").await, "echo");
}

#[tokio::test(start_paused = true)]
async fn calls_that_make_no_sense_are_refused_one_by_one() {
    let network = Network::default();
    let agent = network.agent(1);
    let mut stream = network.connect(&agent).await;
    Hello::new(RpcLane::Requests, None).offer(&mut stream).await.unwrap();
    let mut wire = Wire::new(stream);
    let call = |id, method, body: &'static str| {
        let timeout = Duration::from_secs(30);
        Frame::Call { id, method, timeout, body: body.into() }
    };
    wire.push(call(1, 8, "wait 1000"));
    wire.push(call(1, 8, "echo"));
    wire.push(call(2, 99, "echo"));
    wire.push(Frame::Cancel { id: 7 });
    let mut answers = Vec::new();
    while answers.len() < 3 {
        match wire.next().unwrap() {
            Some(Frame::Alive) => {}
            Some(frame) => answers.push(frame),
            None => assert!(wire.exchange(true).await.is_ok()),
        }
    }
    let expected = [
        Frame::Refusal { id: 1, reason: "the id of this call is in use".into() },
        Frame::Refusal { id: 2, reason: "this agent knows no method 99: update it".into() },
        Frame::Answer { id: 1, body: "wait 1000".into() },
    ];
    assert_eq!(answers, expected);
}

#[tokio::test(start_paused = true)]
async fn a_call_ends_with_its_time_even_if_nobody_cancels_it() {
    let network = Network::default();
    let agent = network.agent(1);
    let mut stream = network.connect(&agent).await;
    Hello::new(RpcLane::Requests, None).offer(&mut stream).await.unwrap();
    let begun = Instant::now();
    stream.write_all(&[head(10, 1, 8), b"wait 90000".to_vec()].concat()).await.unwrap();
    agent.ended(1).await;
    assert!((1_000..1_600).contains(&begun.elapsed().as_millis()), "{:?}", begun.elapsed());
}
