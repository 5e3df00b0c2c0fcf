//! Tests that a client that violates the protocol loses its own connection without affecting
//! others.

use std::time::Duration;

use lictor_state::cluster::RpcLane;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::Instant;

use crate::rpc::fixture::RpcTestNetwork;
use crate::rpc::frame::RpcFrame;
use crate::rpc::framed::FramedStream;
use crate::rpc::handshake::RpcHello;

/// Builds a frame header with the given length, kind and method, a one-second timeout and call ID 1.
fn raw_frame_header(length: u32, kind: u8, method: u8) -> Vec<u8> {
    let mut bytes = length.to_be_bytes().to_vec();
    bytes.extend([kind, method, 0, 0, 3, 232, 0, 0, 0, 0, 0, 0, 0, 1]);
    bytes
}

#[tokio::test(start_paused = true)]
async fn protocol_violation_closes_connection() {
    let network = RpcTestNetwork::default();
    let server = network.start_server(1);
    let half = |length| [raw_frame_header(length, 1, 8), b"half".to_vec()].concat();
    // Each case has a name, the bytes sent after a valid handshake, and the seconds until the
    // server closes the connection.
    let cases = [
        ("garbage", b"GET / HTTP/1.1\r\n\r\n".to_vec(), 0..=0),
        ("4 GiB", raw_frame_header(u32::MAX, 1, 8), 0..=0),
        ("an unknown kind", raw_frame_header(0, 9, 0), 0..=0),
        ("an answer", raw_frame_header(0, 3, 0), 0..=0),
        ("half a header", vec![0, 0], 10..=11),
        ("half a small frame", half(100), 10..=11),
        ("half a large frame", half(8_000_000), 10..=11),
    ];
    for (name, bytes, seconds) in cases {
        let mut stream = network.connect(&server).await;
        RpcHello::new(RpcLane::Requests, None).client_handshake(&mut stream).await.unwrap();
        let started = Instant::now();
        stream.write_all(&bytes).await.unwrap();
        assert_eq!(server.request("echo").await, "echo", "{name}");
        let _ = stream.read_to_end(&mut Vec::new()).await;
        assert!(seconds.contains(&started.elapsed().as_secs()), "{name}: {:?}", started.elapsed());
    }
    assert_eq!(network.dial_count(), 1 + 7);
}

#[tokio::test(start_paused = true)]
async fn missing_handshake_closes_connection() {
    let network = RpcTestNetwork::default();
    let server = network.start_server(1);
    for (bytes, seconds) in [(&b""[..], 5), (b"\xFFlictor>\x01", 5), (b"something else", 0)] {
        let mut stream = network.connect(&server).await;
        let started = Instant::now();
        stream.write_all(bytes).await.unwrap();
        let _ = stream.read_to_end(&mut Vec::new()).await;
        assert_eq!(started.elapsed().as_secs(), seconds, "{bytes:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn connection_over_limit_is_refused_with_reason() {
    let network = RpcTestNetwork::default();
    let server = network.start_server(1);
    let mut open = Vec::new();
    for _ in 0..3 {
        let mut stream = network.connect(&server).await;
        RpcHello::new(RpcLane::Log, None).client_handshake(&mut stream).await.unwrap();
        open.push(stream);
    }
    let reason = "this address has too many open connections (limits.rpc_max_conns_per_client), \
                  or the server has reached its open file limit";
    assert_eq!(server.request("echo").await, format!("cannot reach 10.0.0.1:8300: {reason}"));
    drop(open);
    assert_eq!(server.request("echo").await, "echo");
}

#[tokio::test(start_paused = true)]
async fn invalid_calls_are_refused_individually() {
    let network = RpcTestNetwork::default();
    let server = network.start_server(1);
    let mut stream = network.connect(&server).await;
    RpcHello::new(RpcLane::Requests, None).client_handshake(&mut stream).await.unwrap();
    let mut framed = FramedStream::new(stream);
    let call = |id, method, body: &'static str| {
        let timeout = Duration::from_secs(30);
        RpcFrame::Call { id, method, timeout, body: body.into() }
    };
    framed.queue_frame(call(1, 8, "wait 1000"));
    framed.queue_frame(call(1, 8, "echo"));
    framed.queue_frame(call(2, 99, "echo"));
    framed.queue_frame(RpcFrame::Cancel { id: 7 });
    let mut responses = Vec::new();
    while responses.len() < 3 {
        match framed.next_frame().unwrap() {
            Some(RpcFrame::Alive) => {}
            Some(frame) => responses.push(frame),
            None => assert!(framed.drive_io(true).await.is_ok()),
        }
    }
    let expected = [
        RpcFrame::Refusal { id: 1, reason: "the id of this call is in use".into() },
        RpcFrame::Refusal { id: 2, reason: "this agent knows no method 99: update it".into() },
        RpcFrame::Answer { id: 1, body: "wait 1000".into() },
    ];
    assert_eq!(responses, expected);
}

#[tokio::test(start_paused = true)]
async fn server_enforces_call_timeout_without_cancel() {
    let network = RpcTestNetwork::default();
    let server = network.start_server(1);
    let mut stream = network.connect(&server).await;
    RpcHello::new(RpcLane::Requests, None).client_handshake(&mut stream).await.unwrap();
    let started = Instant::now();
    stream.write_all(&[raw_frame_header(10, 1, 8), b"wait 90000".to_vec()].concat()).await.unwrap();
    server.wait_until_finished(1).await;
    assert!((1_000..1_600).contains(&started.elapsed().as_millis()), "{:?}", started.elapsed());
}
