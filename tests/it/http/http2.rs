//! Sends the requests of `.http` files over HTTP/2.

use std::error::Error;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::sync::Arc;

use hyper::Request;
use lictor_base::tls::AnyCertVerifier;
use rustls::ClientConfig;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::{BLOCKING_TIMEOUT, ParsedResponse};

/// Sends `request`, which is in the syntax of HTTP/1.1, on a new connection.
pub(super) fn send_and_read(address: SocketAddr, request: &[u8]) -> Result<ParsedResponse, String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let exchanging = exchange(address, str::from_utf8(request).unwrap());
    let result =
        runtime.block_on(async { tokio::time::timeout(BLOCKING_TIMEOUT, exchanging).await? });
    result.map_err(|error| error.to_string())
}

async fn exchange(address: SocketAddr, request: &str) -> Result<ParsedResponse, Box<dyn Error>> {
    let mut config =
        ClientConfig::builder_with_provider(Arc::new(lictor_base::tls::ring_provider()))
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(AnyCertVerifier::default()))
            .with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec()];
    let socket = TcpStream::connect(address).await?;
    socket.set_nodelay(true)?;
    let socket = TlsConnector::from(Arc::new(config)).connect(address.ip().into(), socket).await?;
    let (mut sender, connection) = h2::client::handshake(socket).await?;
    let _connection = tokio::task::JoinSet::from_iter([connection]);

    let (head, body) = request.split_once("\r\n\r\n").unwrap();
    let (response, mut upload) = sender.send_request(parse_head(head)?, body.is_empty())?;
    if !body.is_empty() {
        upload.send_data(body.to_owned().into(), true)?;
    }
    let (head, mut chunks) = response.await?.into_parts();
    let mut body = Vec::new();
    while let Some(chunk) = chunks.data().await.transpose()? {
        chunks.flow_control().release_capacity(chunk.len())?;
        body.extend(chunk);
    }
    let to_text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let headers =
        head.headers.iter().map(|(name, value)| (name.to_string(), to_text(value.as_bytes())));
    Ok(ParsedResponse {
        status: head.status.as_str().to_owned(),
        headers: headers.collect(),
        body: to_text(&body),
    })
}

fn parse_head(head: &str) -> hyper::http::Result<Request<()>> {
    let mut lines = head.lines();
    let (method, path) =
        lines.next().unwrap().trim_end_matches(" HTTP/1.1").split_once(' ').unwrap();
    let mut uri = "https://test".to_owned();
    for character in path.chars() {
        match character {
            // `h2` cannot send these as they are.
            '"' | '<' | '>' | '#' | '`' => write!(uri, "%{:02X}", u32::from(character)).unwrap(),
            _ => uri.push(character),
        }
    }
    let headers = lines
        .filter_map(|line| line.split_once(':'))
        .filter(|(name, _)| !matches!(*name, "Host" | "Connection"));
    headers
        .fold(Request::builder().method(method).uri(uri), |request, (name, value)| {
            request.header(name, value.trim())
        })
        .body(())
}
