//! Tests gRPC and H2PING checks against fake HTTP/2 servers.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use expect_test::{Expect, expect};
use h2::server::SendResponse;
use h2::{Reason, server};
use hyper::{HeaderMap, Request, Response};
use lictor_base::model::definition::{Probe, ProbeTls};
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_rustls::TlsAcceptor;

use super::{LONG_TIMEOUT, SHORT_TIMEOUT, check, run_probe, timing, unused_address};
use crate::probe::ProbeResult;

/// An HTTP/2 test server. `events` receives a line for each request, and `closed` when a connection
/// closes gracefully.
struct FakeHttp2Server {
    address: SocketAddr,
    events: mpsc::UnboundedReceiver<String>,
}

async fn spawn_http2_server(acceptor: Option<TlsAcceptor>) -> FakeHttp2Server {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (sender, events) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let acceptor = acceptor.clone();
            let sender = sender.clone();
            tokio::spawn(async move {
                match acceptor {
                    None => serve_connection(stream, sender).await,
                    Some(acceptor) => match acceptor.accept(stream).await {
                        Ok(stream) => serve_connection(stream, sender).await,
                        Err(error) => drop(sender.send(error.to_string())),
                    },
                }
            });
        }
    });
    FakeHttp2Server { address, events }
}

async fn serve_connection(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    events: mpsc::UnboundedSender<String>,
) {
    let Ok(mut connection) = server::handshake(stream).await else { return };
    while let Some(request) = connection.accept().await {
        let Ok((request, respond)) = request else {
            let _ = events.send("broken".to_owned());
            return;
        };
        tokio::spawn(handle_health_request(request, respond, events.clone()));
    }
    let _ = events.send("closed".to_owned());
}

/// Implements a gRPC health service in which the requested service name selects the response.
async fn handle_health_request(
    request: Request<h2::RecvStream>,
    mut respond: SendResponse<Bytes>,
    events: mpsc::UnboundedSender<String>,
) {
    let (head, mut body) = request.into_parts();
    let mut bytes = Vec::new();
    while let Some(chunk) = body.data().await {
        bytes.extend_from_slice(&chunk.unwrap());
    }
    let kind = head.headers["content-type"].to_str().unwrap();
    let _ = events.send(format!("{} {} {kind} {}", head.method, head.uri, bytes.escape_ascii()));
    let service = String::from_utf8_lossy(bytes.get(7..).unwrap_or_default()).into_owned();
    let response_head = |code: u16, end| {
        let head = Response::builder().status(code).header("content-type", "application/grpc");
        (head.body(()).unwrap(), end)
    };
    let mut refuse = |headers: &[(&'static str, &'static str)]| {
        let (mut head, end) = response_head(200, true);
        head.headers_mut().extend(header_map(headers));
        respond.send_response(head, end).unwrap();
    };
    match service.as_str() {
        "hang" => return std::future::pending().await,
        "missing" => return refuse(&[("grpc-status", "5"), ("grpc-message", "unknown%20service")]),
        "odd-code" => return refuse(&[("grpc-status", "99")]),
        "no-code" => return refuse(&[]),
        "reset" => return respond.send_reset(Reason::REFUSED_STREAM),
        "plain" => {
            let (head, end) = response_head(404, true);
            respond.send_response(head, end).unwrap();
            return;
        }
        _ => {}
    }
    let (head, end) = response_head(200, false);
    let mut stream = respond.send_response(head, end).unwrap();
    let message: &[u8] = match service.as_str() {
        "down" => b"\0\0\0\0\x02\x08\x02",
        "unknown" => b"\0\0\0\0\0",
        "unheard-of" => b"\0\0\0\0\x02\x08\x03",
        "newer" => b"\0\0\0\0\x02\x08\x07",
        // Unknown fields of every wire type precede the status field.
        "more-fields" => {
            b"\0\0\0\0\x17\x10\xff\x01\x19\0\0\0\0\0\0\0\0\x22\x02hi\x2d\0\0\0\0\x08\x01"
        }
        "cut" => b"\0\0\0\0\x09\x08\x01",
        "compressed" => b"\x01\0\0\0\x02\x08\x01",
        "garbage" => b"\0\0\0\0\x02\xff\xff",
        "endless" => &[0; 8 * 1024],
        _ => b"\0\0\0\0\x02\x08\x01",
    };
    let _ = stream.send_data(Bytes::from_static(message), false);
    let _ = stream.send_trailers(header_map(&[("grpc-status", "0")]));
}

fn header_map(headers: &[(&'static str, &'static str)]) -> HeaderMap {
    headers.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
}

fn tls_acceptor(protocols: &[&[u8]]) -> TlsAcceptor {
    let dir = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/tls/probe.example");
    let certificate = CertificateDer::from_pem_file(format!("{dir}.pem")).unwrap();
    let key = PrivateKeyDer::from_pem_file(format!("{dir}.key")).unwrap();
    let provider = Arc::new(lictor_base::tls::ring_provider());
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate], key)
        .unwrap();
    config.alpn_protocols = protocols.iter().map(|name| name.to_vec()).collect();
    TlsAcceptor::from(Arc::new(config))
}

/// Spawns a server that writes `bytes` to each connection and then closes it.
async fn spawn_raw_server(bytes: &'static [u8]) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let _ = stream.write_all(bytes).await;
            let _ = stream.shutdown().await;
            let _ = stream.read(&mut [0; 1024]).await;
        }
    });
    address
}

fn grpc_probe(address: SocketAddr, service: &str, tls: Option<ProbeTls>) -> Probe {
    let timeout = if service == "hang" { SHORT_TIMEOUT } else { LONG_TIMEOUT };
    let address = address.to_string();
    let service = service.to_owned();
    Probe::Grpc { address, service, tls, timing: timing(timeout) }
}

fn h2ping_probe(address: SocketAddr, tls: Option<ProbeTls>) -> Probe {
    Probe::H2Ping { address: address.to_string(), tls, timing: timing(LONG_TIMEOUT) }
}

fn tls(skip_verify: bool) -> ProbeTls {
    ProbeTls { skip_verify, server_name: None }
}

#[tokio::test]
async fn grpc_passes_only_if_serving() {
    let server = spawn_http2_server(None).await;
    let cases: [(&str, Expect); 16] = [
        ("", expect![[r#"passing "gRPC check TARGET: success""#]]),
        ("up", expect![[r#"passing "gRPC check TARGET/up: success""#]]),
        ("more-fields", expect![[r#"passing "gRPC check TARGET/more-fields: success""#]]),
        (
            "down",
            expect![[
                r#"critical "gRPC application didn't report service healthy: its state is NOT_SERVING""#
            ]],
        ),
        (
            "unknown",
            expect![[
                r#"critical "gRPC application didn't report service healthy: its state is UNKNOWN""#
            ]],
        ),
        (
            "unheard-of",
            expect![[
                r#"critical "gRPC application didn't report service healthy: its state is SERVICE_UNKNOWN""#
            ]],
        ),
        (
            "newer",
            expect![[
                r#"critical "gRPC application didn't report service healthy: its state is unrecognized""#
            ]],
        ),
        ("missing", expect![[r#"critical "rpc error: code = NotFound desc = unknown service""#]]),
        ("odd-code", expect![[r#"critical "rpc error: code = Code(99) desc = ""#]]),
        (
            "no-code",
            expect![[
                r#"critical "rpc error: code = Internal desc = server closed the stream without sending trailers""#
            ]],
        ),
        (
            "plain",
            expect![[
                r#"critical "rpc error: code = Unavailable desc = unexpected HTTP status code received from server: 404""#
            ]],
        ),
        (
            "reset",
            expect![[
                r#"critical "rpc error: code = Unavailable desc = stream error received: refused stream before processing any application logic""#
            ]],
        ),
        (
            "cut",
            expect![[
                r#"critical "rpc error: code = Internal desc = the response is not a valid HealthCheckResponse""#
            ]],
        ),
        (
            "compressed",
            expect![[
                r#"critical "rpc error: code = Internal desc = the response is not a valid HealthCheckResponse""#
            ]],
        ),
        (
            "garbage",
            expect![[
                r#"critical "rpc error: code = Internal desc = the response is not a valid HealthCheckResponse""#
            ]],
        ),
        (
            "hang",
            expect![[
                r#"critical "rpc error: code = DeadlineExceeded desc = context deadline exceeded""#
            ]],
        ),
    ];
    for (service, expected) in cases {
        let result = run_probe(grpc_probe(server.address, service, None), 4096).await;
        check(&result, Some(server.address), &expected);
    }
    let endless = run_probe(grpc_probe(server.address, "endless", None), 4096).await;
    check(
        &endless,
        Some(server.address),
        &expect![[
            r#"critical "rpc error: code = Unavailable desc = the response is larger than 4096 bytes""#
        ]],
    );
    let cut = run_probe(grpc_probe(server.address, "missing", None), 9).await;
    check(
        &cut,
        Some(server.address),
        &expect![[r#"critical "rpc error ... (captured 9 of 49 bytes)""#]],
    );
}

#[tokio::test]
async fn grpc_check_calls_health_service_and_closes_cleanly() {
    let mut server = spawn_http2_server(None).await;
    run_probe(grpc_probe(server.address, "up", None), 4096).await;
    let events = [server.events.recv().await.unwrap(), server.events.recv().await.unwrap()];
    expect![[r#"
        POST http://TARGET/grpc.health.v1.Health/Check application/grpc \x00\x00\x00\x00\x04\n\x02up
        closed"#]]
    .assert_eq(&events.join("\n").replace(&server.address.to_string(), "TARGET"));
    let long = "x".repeat(300);
    run_probe(grpc_probe(server.address, &long, None), 4096).await;
    let request = server.events.recv().await.unwrap();
    // The length 300 is encoded as the two-byte varint 0xac 0x02.
    let message = format!(r"\x00\x00\x00\x01/\n\xac\x02{long}");
    assert!(request.ends_with(&message), "{request}");
}

#[tokio::test]
async fn acknowledged_ping_passes() {
    let mut server = spawn_http2_server(None).await;
    let result = run_probe(h2ping_probe(server.address, None), 4096).await;
    check(
        &result,
        Some(server.address),
        &expect![[r#"passing "HTTP2 ping of TARGET was successful""#]],
    );
    assert_eq!(server.events.recv().await.unwrap(), "closed");
}

#[tokio::test]
async fn certificates_are_verified_unless_skipped() {
    let server = spawn_http2_server(Some(tls_acceptor(&[b"h2"]))).await;
    for probe in [h2ping_probe, |address, tls| grpc_probe(address, "up", tls)] {
        for skip_verify in [true, false] {
            let result = run_probe(probe(server.address, Some(tls(skip_verify))), 4096).await;
            let expected = if skip_verify { "passing" } else { "critical" };
            assert_eq!(result.status.as_str(), expected, "{result:?}");
            assert!(skip_verify || result.output.contains("certificate"), "{result:?}");
        }
    }
    // No certificate can be verified against a syntactically invalid server name.
    let named = Some(ProbeTls { skip_verify: false, server_name: Some("a b".to_owned()) });
    check(
        &run_probe(h2ping_probe(server.address, named), 4096).await,
        Some(server.address),
        &expect![[
            r#"critical "HTTP2 ping of TARGET failed: TLS handshake with TARGET failed: `a b` is not a valid server name""#
        ]],
    );
}

#[tokio::test]
async fn grpc_check_sends_the_server_name_as_its_authority() {
    let mut server = spawn_http2_server(Some(tls_acceptor(&[b"h2"]))).await;
    for (name, authority) in [("api.test", "api.test"), ("2001:db8::1", "[2001:db8::1]")] {
        let tls = ProbeTls { skip_verify: true, server_name: Some(name.to_owned()) };
        run_probe(grpc_probe(server.address, "up", Some(tls)), 4096).await;
        let request = server.events.recv().await.unwrap();
        assert!(request.starts_with(&format!("POST https://{authority}/grpc.health")), "{request}");
        // The server also reports the end of the connection.
        server.events.recv().await;
    }
}

#[tokio::test]
async fn non_http2_servers_are_critical() {
    let old = spawn_http2_server(Some(tls_acceptor(&[b"http/1.1"]))).await;
    let ping = async |address: SocketAddr, tls: Option<ProbeTls>| -> ProbeResult {
        run_probe(h2ping_probe(address, tls), 4096).await
    };
    check(
        &ping(old.address, Some(tls(true))).await,
        Some(old.address),
        &expect![[
            r#"critical "HTTP2 ping of TARGET failed: TLS handshake with TARGET failed: received fatal alert: NoApplicationProtocol""#
        ]],
    );
    let plain = spawn_http2_server(None).await;
    let result = ping(plain.address, Some(tls(true))).await;
    assert_eq!(result.status.as_str(), "critical", "{result:?}");
    let http = spawn_raw_server(b"HTTP/1.1 400 Bad Request\r\n\r\n").await;
    check(
        &ping(http, None).await,
        Some(http),
        &expect![[
            r#"critical "HTTP2 ping of TARGET failed: connection error detected: frame with invalid size""#
        ]],
    );
    let closing = spawn_raw_server(b"").await;
    let result = ping(closing, None).await;
    assert_eq!(result.status.as_str(), "critical", "{result:?}");
    let refusing = unused_address();
    check(
        &ping(refusing, None).await,
        Some(refusing),
        &expect![[
            r#"critical "HTTP2 ping of TARGET failed: dial tcp TARGET: Connection refused (os error 111)""#
        ]],
    );
    let result = run_probe(grpc_probe(refusing, "up", None), 4096).await;
    check(
        &result,
        Some(refusing),
        &expect![[
            r#"critical "rpc error: code = Unavailable desc = dial tcp TARGET: Connection refused (os error 111)""#
        ]],
    );
    let nonsense = Probe::Grpc {
        address: "a b:1".to_owned(),
        service: String::new(),
        tls: None,
        timing: timing(LONG_TIMEOUT),
    };
    check(
        &run_probe(nonsense, 4096).await,
        None,
        &expect![[
            r#"critical "rpc error: code = Internal desc = invalid gRPC address `a b:1`: invalid uri character""#
        ]],
    );
}

#[tokio::test]
async fn response_is_accepted_if_connection_closes_with_it() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut request = Vec::new();
        while !request.ends_with(b"up") {
            stream.read_buf(&mut request).await.unwrap();
        }
        // Send SETTINGS, the headers (`:status 200`), the message and the trailers in one write,
        // then close.
        let chunks: [&[u8]; 4] = [
            b"\0\0\0\x04\0\0\0\0\0",
            b"\0\0\x01\x01\x04\0\0\0\x01\x88",
            b"\0\0\x07\0\0\0\0\0\x01\0\0\0\0\x02\x08\x01",
            b"\0\0\x0f\x01\x05\0\0\0\x01\0\x0bgrpc-status\x010",
        ];
        stream.write_all(&chunks.concat()).await.unwrap();
        stream.shutdown().await.unwrap();
        let _ = stream.read_to_end(&mut request).await;
    });
    let result = run_probe(grpc_probe(address, "up", None), 4096).await;
    check(&result, Some(address), &expect![[r#"passing "gRPC check TARGET/up: success""#]]);
}

#[tokio::test]
async fn unacknowledged_ping_times_out() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (closed, is_closed) = tokio::sync::oneshot::channel();
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        // Send the server preface (an empty SETTINGS frame), then never acknowledge anything.
        stream.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0]).await.unwrap();
        let mut rest = Vec::new();
        let _ = stream.read_to_end(&mut rest).await;
        let _ = closed.send(());
    });
    let address_text = address.to_string();
    let timing = timing(SHORT_TIMEOUT);
    let probe = Probe::H2Ping { address: address_text, tls: None, timing };
    check(
        &run_probe(probe, 4096).await,
        Some(address),
        &expect![[r#"critical "HTTP2 ping of TARGET failed: no answer within 300ms""#]],
    );
    tokio::time::timeout(LONG_TIMEOUT, is_closed)
        .await
        .expect("the probe must close its connection")
        .unwrap();
}
