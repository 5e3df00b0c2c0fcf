use tokio::io::duplex;

use super::*;

/// What becomes of a client that begins so: what the server says of it, and what the client is sent.
async fn check(sent: &[u8], expected: &str, answer: &str) {
    let (mut client, mut server) = duplex(1024);
    client.write_all(sent).await.unwrap();
    client.shutdown().await.unwrap();
    let fault = Hello::accept(&mut server, |_| None).await.unwrap_err();
    drop(server);
    assert_eq!(fault.to_string(), expected, "{sent:?}");
    let mut answered = Vec::new();
    client.read_to_end(&mut answered).await.unwrap();
    let answered = String::from_utf8_lossy(&answered).into_owned();
    assert!(answered.contains(answer), "{answered}");
}

fn hello() -> Hello {
    Hello::new(RpcLane::Log, Some(SocketAddr::from(([10, 0, 0, 1], 8300))))
}

#[tokio::test]
async fn the_server_learns_who_connects() {
    for own in [None, Some("10.0.0.1:8300".parse().unwrap()), Some("[fd00::1]:1".parse().unwrap())]
    {
        for lane in LANES {
            let (mut client, mut server) = duplex(1024);
            let hello = Hello::new(lane, own);
            let (offered, accepted) =
                tokio::join!(hello.offer(&mut client), Hello::accept(&mut server, |_| None));
            offered.unwrap();
            assert_eq!(accepted.unwrap(), hello);
        }
    }
}

#[tokio::test]
async fn a_client_that_is_refused_is_told_why() {
    let unknown_lane = {
        let mut bytes = hello().bytes();
        bytes[10] = 9;
        bytes
    };
    let newer = Hello { versions: (3, 4), ..hello() }.bytes();
    let older = Hello { versions: (0, 0), ..hello() }.bytes();
    let cases = [
        (unknown_lane, "this agent knows no lane 9: update it"),
        (newer, "this agent speaks version 1 of the RPC, you 4: update this one"),
        (older, "this agent speaks version 1 of the RPC, you 0: update the one that connects"),
    ];
    for (sent, reason) in cases {
        check(&sent, reason, reason).await;
    }
}

#[tokio::test]
async fn other_protocols_are_called_by_their_names() {
    let http = "this port is for agents; the HTTP API has port 8500";
    let tls = "the client speaks TLS, and this agent has none on its RPC port";
    let consul = "a Consul agent cannot join lictor's servers; start lictor in its place";
    let unknown = "the client speaks an unknown protocol; this port is for agents";
    let cases: [(&[u8], &str, &str); 6] = [
        (b"GET / HTTP/1.1\r\n\r\n", http, http),
        (b"PRI * HTTP/2.0\r\n\r\n", http, http),
        (b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc", tls, ""),
        (b"\x04\x00\x01\x00\x01\x00\x00\x00\x01", consul, ""),
        (b"SSH-2.0-OpenSSH", unknown, ""),
        (&SERVER_MAGIC.to_be_bytes(), unknown, ""),
    ];
    for (sent, expected, answer) in cases {
        check(sent, expected, answer).await;
    }
    check(b"GET", "unexpected end of file", "").await;
}

#[tokio::test]
async fn a_client_sees_who_is_no_agent() {
    let cases: [(&[u8], &str); 3] = [
        (b"HTTP/1.1 400 Bad Request\r\n", "no lictor agent answers there"),
        (b"", "early eof"),
        (b"\xFFlictor<\x00\x00\x05later", "later"),
    ];
    for (answer, expected) in cases {
        let (mut client, mut server) = duplex(1024);
        server.write_all(answer).await.unwrap();
        server.shutdown().await.unwrap();
        let fault = hello().offer(&mut client).await.unwrap_err();
        assert_eq!(fault.to_string(), expected);
    }
}
