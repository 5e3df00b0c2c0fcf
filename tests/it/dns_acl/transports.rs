//! Sends one DNS message over each transport, from a chosen loopback address.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use lictor_base::tls::{TrustRoots, client_config};
use quinn::crypto::rustls::QuicClientConfig;
use quinn::{ClientConfig, Endpoint};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream, UdpSocket};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::harness::TestAgent;

#[derive(Clone, Copy, Debug)]
pub(super) enum TestTransport {
    Udp,
    Tcp,
    Tls,
    Https,
    Quic,
}

impl TestTransport {
    pub(super) const ALL: [Self; 5] = [Self::Udp, Self::Tcp, Self::Tls, Self::Https, Self::Quic];

    /// Sends `message` from the address `from` and returns the reply. The message ID must be 0, as
    /// DNS over QUIC requires.
    pub(super) async fn exchange(self, agent: &TestAgent, from: IpAddr, message: &[u8]) -> Vec<u8> {
        let to = self.address(agent);
        match self {
            Self::Udp => {
                let socket = UdpSocket::bind((from, 0)).await.unwrap();
                let mut reply = vec![0; 4_096];
                socket.send_to(message, to).await.unwrap();
                let length = socket.recv(&mut reply).await.unwrap();
                reply.truncate(length);
                reply
            }
            Self::Tcp => exchange_over_stream(connect(from, to).await, message).await,
            Self::Tls => exchange_over_stream(connect_tls(from, to).await, message).await,
            Self::Https => exchange_over_https(connect_tls(from, to).await, message).await,
            Self::Quic => exchange_over_quic(from, to, message).await,
        }
    }

    fn address(self, agent: &TestAgent) -> SocketAddr {
        let (line, prefix) = match self {
            Self::Udp | Self::Tcp => return agent.dns,
            Self::Tls => ("network=tls", "address="),
            Self::Quic => ("network=quic", "address="),
            Self::Https => ("==> ready:", "https://"),
        };
        let line = agent.wait_for_line(line);
        line.split_once(prefix).unwrap().1.split_whitespace().next().unwrap().parse().unwrap()
    }
}

async fn connect(from: IpAddr, to: SocketAddr) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind((from, 0).into()).unwrap();
    socket.set_nodelay(true).unwrap();
    socket.connect(to).await.unwrap()
}

async fn connect_tls(from: IpAddr, to: SocketAddr) -> TlsStream<TcpStream> {
    let connector =
        TlsConnector::from(Arc::new(client_config(TrustRoots::SkipVerify, None).unwrap()));
    connector.connect("localhost".try_into().unwrap(), connect(from, to).await).await.unwrap()
}

fn with_length_prefix(message: &[u8]) -> Vec<u8> {
    [&u16::try_from(message.len()).unwrap().to_be_bytes()[..], message].concat()
}

async fn exchange_over_stream(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    message: &[u8],
) -> Vec<u8> {
    stream.write_all(&with_length_prefix(message)).await.unwrap();
    let mut reply = vec![0; stream.read_u16().await.unwrap().into()];
    stream.read_exact(&mut reply).await.unwrap();
    reply
}

/// Sends a DoH query over HTTP/1.1 and over HTTP/2, and returns both status codes.
pub(super) async fn https_statuses(agent: &TestAgent, from: IpAddr, message: &[u8]) -> [u16; 2] {
    let to = TestTransport::Https.address(agent);
    let response = post_dns_query(connect_tls(from, to).await, message).await;
    let mut tls = client_config(TrustRoots::SkipVerify, None).unwrap();
    tls.alpn_protocols = vec![b"h2".to_vec()];
    let connector = TlsConnector::from(Arc::new(tls));
    let stream = connector.connect("localhost".try_into().unwrap(), connect(from, to).await);
    let (mut sender, connection) = h2::client::handshake(stream.await.unwrap()).await.unwrap();
    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn(connection);
    let request = axum::http::Request::post("https://localhost/dns-query");
    let request = request.header("content-type", "application/dns-message").body(()).unwrap();
    let (answer, mut body) = sender.send_request(request, false).unwrap();
    body.send_data(message.to_vec().into(), true).unwrap();
    [
        str::from_utf8(&response[9..12]).unwrap().parse().unwrap(),
        answer.await.unwrap().status().as_u16(),
    ]
}

async fn post_dns_query(mut stream: TlsStream<TcpStream>, message: &[u8]) -> Vec<u8> {
    let head = format!(
        "POST /dns-query HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\
         Content-Type: application/dns-message\r\nContent-Length: {}\r\n\r\n",
        message.len()
    );
    stream.write_all(&[head.as_bytes(), message].concat()).await.unwrap();
    let mut response = Vec::new();
    // The server may close the connection without a TLS alert.
    let _ = stream.read_to_end(&mut response).await;
    response
}

async fn exchange_over_https(stream: TlsStream<TcpStream>, message: &[u8]) -> Vec<u8> {
    let mut response = post_dns_query(stream, message).await;
    assert!(response.starts_with(b"HTTP/1.1 200"), "{}", response.escape_ascii());
    let head_end = response.windows(4).position(|four| four == b"\r\n\r\n").unwrap();
    response.split_off(head_end + 4)
}

async fn exchange_over_quic(from: IpAddr, to: SocketAddr, message: &[u8]) -> Vec<u8> {
    let mut tls = client_config(TrustRoots::SkipVerify, None).unwrap();
    tls.alpn_protocols = vec![b"doq".to_vec()];
    let config = ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls).unwrap()));
    let endpoint = Endpoint::client((from, 0).into()).unwrap();
    let connection = endpoint.connect_with(config, to, "localhost").unwrap().await.unwrap();
    let (mut sending, mut receiving) = connection.open_bi().await.unwrap();
    sending.write_all(&with_length_prefix(message)).await.unwrap();
    sending.finish().unwrap();
    receiving.read_to_end(1 << 17).await.unwrap().split_off(2)
}
