use tokio::io::duplex;

use super::*;

/// Sends `sent` as a handshake, and asserts that the server fails with `expected` and that its
/// reply contains `reply`.
async fn assert_refused(sent: &[u8], expected: &str, reply: &str) {
    let (mut client, mut server) = duplex(1024);
    client.write_all(sent).await.unwrap();
    client.shutdown().await.unwrap();
    let error = RpcHello::server_handshake(&mut server, |_| None).await.unwrap_err();
    drop(server);
    assert_eq!(error.to_string(), expected, "{sent:?}");
    let mut received = Vec::new();
    client.read_to_end(&mut received).await.unwrap();
    let received = String::from_utf8_lossy(&received).into_owned();
    assert!(received.contains(reply), "{received}");
}

fn sample_hello() -> RpcHello {
    RpcHello::new(RpcLane::Log, Some(SocketAddr::from(([10, 0, 0, 1], 8300))))
}

#[tokio::test]
async fn server_receives_client_hello() {
    for client_addr in
        [None, Some("10.0.0.1:8300".parse().unwrap()), Some("[fd00::1]:1".parse().unwrap())]
    {
        for lane in LANES {
            let (mut client, mut server) = duplex(1024);
            let hello = RpcHello::new(lane, client_addr);
            let (offered, accepted) = tokio::join!(
                hello.client_handshake(&mut client),
                RpcHello::server_handshake(&mut server, |_| None)
            );
            offered.unwrap();
            assert_eq!(accepted.unwrap(), hello);
        }
    }
}

#[tokio::test]
async fn refusal_includes_reason() {
    let unknown_lane = {
        let mut bytes = sample_hello().to_bytes();
        bytes[10] = 9;
        bytes
    };
    let newer = RpcHello { versions: (3, 4), ..sample_hello() }.to_bytes();
    let older = RpcHello { versions: (0, 0), ..sample_hello() }.to_bytes();
    let cases = [
        (unknown_lane, "this agent knows no lane 9: update it"),
        (
            newer,
            "this agent supports RPC version 2, the connecting agent version 4: update this agent",
        ),
        (
            older,
            "this agent supports RPC version 2, the connecting agent version 0: update the connecting agent",
        ),
    ];
    for (sent, reason) in cases {
        assert_refused(&sent, reason, reason).await;
    }
}

#[tokio::test]
async fn other_protocols_are_identified() {
    let http = "this port is for agents; the HTTP API has port 8500";
    let tls = "the client uses TLS, but this agent's RPC port has no TLS configured";
    let consul = "a Consul agent cannot join lictor's servers; start lictor in its place";
    let unknown = "the client uses an unknown protocol; this port is for agents";
    let cases: [(&[u8], &str, &str); 6] = [
        (b"GET / HTTP/1.1\r\n\r\n", http, http),
        (b"PRI * HTTP/2.0\r\n\r\n", http, http),
        (b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc", tls, ""),
        (b"\x04\x00\x01\x00\x01\x00\x00\x00\x01", consul, ""),
        (b"SSH-2.0-OpenSSH", unknown, ""),
        (&SERVER_MAGIC.to_be_bytes(), unknown, ""),
    ];
    for (sent, expected, reply) in cases {
        assert_refused(sent, expected, reply).await;
    }
    assert_refused(b"GET", "unexpected end of file", "").await;
}

#[tokio::test]
async fn client_reports_invalid_or_refusing_server() {
    let cases: [(&[u8], &str); 3] = [
        (b"HTTP/1.1 400 Bad Request\r\n", "the peer is not a lictor agent"),
        (b"", "early eof"),
        (b"\xFFlictor<\x00\x00\x05later", "later"),
    ];
    for (reply, expected) in cases {
        let (mut client, mut server) = duplex(1024);
        server.write_all(reply).await.unwrap();
        server.shutdown().await.unwrap();
        let error = sample_hello().client_handshake(&mut client).await.unwrap_err();
        assert_eq!(error.to_string(), expected);
    }
}
