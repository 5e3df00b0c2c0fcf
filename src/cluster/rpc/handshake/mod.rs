//! Implements the RPC handshake: the client sends a hello, and the server accepts it or refuses it
//! with a reason.
//!
//! ```text
//! client → server   magic (8)   oldest version   newest version   lane   0   own IPv6 address (16)   own port (2)
//! server → client   magic (8)   version, or 0 for a refusal   length (2)   reason (UTF-8)
//! ```
//! The server chooses the newest version that both sides support. Future versions must keep these
//! bytes as the start of the hello, so that any two versions can decode each other's refusal.
//! Extensions belong after the server's reply.

use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use bytes::{Buf as _, BufMut as _};
use lictor_state::cluster::RpcLane;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// The first message that a client sends on an RPC connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::rpc) struct RpcHello {
    /// The oldest and newest protocol versions that the client supports.
    pub(in crate::rpc) versions: (u8, u8),
    pub(in crate::rpc) lane: RpcLane,
    /// The client's own RPC address, if it has one.
    pub(in crate::rpc) client_addr: Option<SocketAddr>,
}

#[derive(Debug, thiserror::Error)]
pub(in crate::rpc) enum HandshakeError {
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The peer does not use lictor's RPC protocol.
    #[error("{0}")]
    WrongProtocol(&'static str),
    /// The server refused the connection for the given reason.
    #[error("{0}")]
    Refused(String),
}

impl RpcHello {
    pub(in crate::rpc) fn new(lane: RpcLane, client_addr: Option<SocketAddr>) -> Self {
        Self { versions: VERSIONS, lane, client_addr }
    }

    /// Returns the client's address if its protocol version does not prove a supported release.
    pub(in crate::rpc) fn possibly_old_client(self) -> Option<SocketAddr> {
        self.client_addr.filter(|_| self.versions.1 < VERSIONS.1)
    }

    /// Sends this hello and waits for the server to accept it.
    pub(in crate::rpc) async fn client_handshake(
        self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    ) -> Result<(), HandshakeError> {
        stream.write_all(&self.to_bytes()).await?;
        stream.flush().await?;
        let mut reply = [0; REPLY_BYTES];
        stream.read_exact(&mut reply).await?;
        let mut reply = &reply[..];
        if reply.get_u64() != SERVER_MAGIC {
            return Err(HandshakeError::WrongProtocol("the peer is not a lictor agent"));
        }
        let version = reply.get_u8();
        let length = reply.get_u16();
        if version != REFUSED {
            return Ok(());
        }
        let mut reason = Vec::new();
        stream.take(length.into()).read_to_end(&mut reason).await?;
        Err(HandshakeError::Refused(String::from_utf8_lossy(&reason).into_owned()))
    }

    /// Reads a client's hello and replies to it. Refuses the client if it uses another protocol,
    /// has no version in common, or `refusal` returns a reason.
    pub(in crate::rpc) async fn server_handshake(
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        refusal: impl FnOnce(Self) -> Option<String>,
    ) -> Result<Self, HandshakeError> {
        // Read the 8-byte magic number first and check it. A client of another protocol may send
        // fewer bytes than a full hello and then wait, so reading the whole hello would block.
        let magic = stream.read_u64().await?;
        if magic != CLIENT_MAGIC {
            return Err(refuse_wrong_protocol(stream, magic.to_be_bytes()).await);
        }
        let mut rest = [0; HELLO_BYTES - MAGIC_BYTES];
        stream.read_exact(&mut rest).await?;
        let hello = Self::parse(&rest);
        let (version, refusal) = match hello {
            Ok(hello) => match refusal(hello) {
                Some(reason) => (REFUSED, reason),
                None => negotiate_version(hello.versions),
            },
            Err(lane) => (REFUSED, format!("this agent knows no lane {lane}: update it")),
        };
        send_reply(stream, version, &refusal).await?;
        match hello {
            Ok(hello) if version != REFUSED => Ok(hello),
            _ => Err(HandshakeError::Refused(refusal)),
        }
    }

    fn to_bytes(self) -> Vec<u8> {
        let (oldest, newest) = self.versions;
        let lane = LANES.iter().position(|lane| *lane == self.lane).unwrap_or_default();
        let client_addr =
            self.client_addr.unwrap_or_else(|| SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0)));
        let address = match client_addr.ip() {
            IpAddr::V4(address) => address.to_ipv6_mapped(),
            IpAddr::V6(address) => address,
        };
        let mut bytes = Vec::with_capacity(HELLO_BYTES);
        bytes.put_u64(CLIENT_MAGIC);
        bytes.put_slice(&[oldest, newest, u8::try_from(lane).unwrap_or_default(), 0]);
        bytes.put_u128(address.to_bits());
        bytes.put_u16(client_addr.port());
        bytes
    }

    /// Parses the bytes after the magic number. If the number of the traffic class is unknown,
    /// returns that number as the error.
    fn parse(bytes: &[u8; HELLO_BYTES - MAGIC_BYTES]) -> Result<Self, u8> {
        let mut bytes = &bytes[..];
        let versions = (bytes.get_u8(), bytes.get_u8());
        let lane = bytes.get_u8();
        let lane = *LANES.get(usize::from(lane)).ok_or(lane)?;
        bytes.advance(1);
        let address = Ipv6Addr::from_bits(bytes.get_u128()).to_canonical();
        let port = bytes.get_u16();
        let client_addr = (port != 0).then_some(SocketAddr::from((address, port)));
        Ok(Self { versions, lane, client_addr })
    }
}

/// Refuses a client without reading its hello.
pub(in crate::rpc) async fn send_refusal(
    stream: &mut (impl AsyncWrite + Unpin),
    reason: &str,
) -> io::Result<()> {
    send_reply(stream, REFUSED, reason).await
}

async fn send_reply(
    stream: &mut (impl AsyncWrite + Unpin),
    version: u8,
    reason: &str,
) -> io::Result<()> {
    let mut bytes = Vec::with_capacity(REPLY_BYTES + reason.len());
    bytes.put_u64(SERVER_MAGIC);
    bytes.put_u8(version);
    bytes.put_u16(u16::try_from(reason.len()).unwrap_or(u16::MAX));
    bytes.put_slice(reason.as_bytes());
    stream.write_all(&bytes).await?;
    stream.flush().await
}

/// Returns the newest version that both sides support, or [`REFUSED`] and the reason.
fn negotiate_version((oldest, newest): (u8, u8)) -> (u8, String) {
    let (local_oldest, local_newest) = VERSIONS;
    let version = newest.min(local_newest);
    if local_oldest.max(oldest) <= version {
        return (version, String::new());
    }
    let advice =
        if newest < local_oldest { "update the connecting agent" } else { "update this agent" };
    let versions = format!(
        "this agent supports RPC version {local_newest}, the connecting agent version {newest}"
    );
    (REFUSED, format!("{versions}: {advice}"))
}

/// Identifies a foreign protocol by its first bytes and returns the matching error. An HTTP client
/// also gets an HTTP response.
async fn refuse_wrong_protocol(
    stream: &mut (impl AsyncWrite + Unpin),
    prefix: [u8; MAGIC_BYTES],
) -> HandshakeError {
    let is_http = HTTP_METHODS.iter().any(|method| prefix.starts_with(method.as_bytes()));
    HandshakeError::WrongProtocol(match prefix {
        _ if is_http => {
            // Ignore write errors: the HTTP client may have disconnected, and the server logs the
            // refusal in either case.
            let _ = stream.write_all(HTTP_RESPONSE.as_bytes()).await;
            "this port is for agents; the HTTP API has port 8500"
        }
        [0x16, 3, ..] => "the client uses TLS, but this agent's RPC port has no TLS configured",
        // Consul uses a first byte in this range to select the protocol on its RPC port.
        [0..=8, ..] => "a Consul agent cannot join lictor's servers; start lictor in its place",
        _ => "the client uses an unknown protocol; this port is for agents",
    })
}

/// The oldest and newest protocol versions that this agent supports. They are the same
/// protocol: all releases up to 0.19.0 offer only the first, so the next release can refuse them by it.
const VERSIONS: (u8, u8) = (1, 2);

/// The version byte of a reply that refuses the connection.
const REFUSED: u8 = 0;

/// All RPC traffic classes, indexed by the number that identifies them in the handshake.
pub(in crate::rpc) const LANES: [RpcLane; 6] = [
    RpcLane::Urgent,
    RpcLane::Log,
    RpcLane::State,
    RpcLane::Requests,
    RpcLane::Http,
    RpcLane::Enrolment,
];

/// The first bytes that a client sends. They cannot be confused with text, TLS or any Consul
/// protocol.
const CLIENT_MAGIC: u64 = u64::from_be_bytes(*b"\xFFlictor>");

/// The first bytes of the server's reply. They differ from `CLIENT_MAGIC`, because a client that
/// dials an unused local port can get connected to itself.
const SERVER_MAGIC: u64 = u64::from_be_bytes(*b"\xFFlictor<");

const MAGIC_BYTES: usize = 8;

const HELLO_BYTES: usize = MAGIC_BYTES + 4 + 16 + 2;

/// The length of the server's reply, excluding the reason.
const REPLY_BYTES: usize = MAGIC_BYTES + 1 + 2;

const HTTP_METHODS: &[&str] =
    &["GET ", "HEAD ", "PUT ", "POST ", "DELETE ", "OPTIONS ", "PATCH ", "CONNECT ", "PRI * "];

const HTTP_RESPONSE: &str = "HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n\
    this port is for agents; the HTTP API has port 8500\n";

#[cfg(test)]
mod tests;
