//! The first messages of a connection: the client says who it is, the server accepts or says why not.
//!
//! ```text
//! client → server   magic (8)   oldest version   newest version   lane   0   own IPv6 address (16)   own port (2)
//! server → client   magic (8)   version, or 0 for a refusal   length (2)   reason (UTF-8)
//! ```
//! The server chooses the newest version that both speak. The hello of all later versions begins with these bytes, so that
//! agents of any two versions understand each other's refusal; what a later version has to add follows the answer.

use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use bytes::{Buf as _, BufMut as _};
use lictor_state::cluster::RpcLane;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// What a client says of itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::rpc) struct RpcHello {
    /// The oldest and the newest version that it speaks.
    pub(in crate::rpc) versions: (u8, u8),
    pub(in crate::rpc) lane: RpcLane,
    /// Where the client's own RPC is reached, if it serves one.
    pub(in crate::rpc) client_addr: Option<SocketAddr>,
}

/// Why a connection was not opened.
#[derive(Debug, thiserror::Error)]
pub(in crate::rpc) enum HandshakeError {
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The client speaks another protocol.
    #[error("{0}")]
    WrongProtocol(&'static str),
    /// The server refused, for this reason.
    #[error("{0}")]
    Refused(String),
}

impl RpcHello {
    pub(in crate::rpc) fn new(lane: RpcLane, client_addr: Option<SocketAddr>) -> Self {
        Self { versions: VERSIONS, lane, client_addr }
    }

    /// The client's part: introduces it, and waits until the server accepts.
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
            return Err(HandshakeError::WrongProtocol("no lictor agent answers there"));
        }
        let (version, length) = (reply.get_u8(), reply.get_u16());
        if version != REFUSED {
            return Ok(());
        }
        let mut reason = Vec::new();
        stream.take(length.into()).read_to_end(&mut reason).await?;
        Err(HandshakeError::Refused(String::from_utf8_lossy(&reason).into_owned()))
    }

    /// The server's part: what the client says of itself. Refuses a client that speaks no common version, that is no
    /// lictor agent, or whose lane is refused.
    pub(in crate::rpc) async fn server_handshake(
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        refusal: impl FnOnce(RpcLane) -> Option<String>,
    ) -> Result<Self, HandshakeError> {
        // Read on its own: other protocols may begin with less than a whole hello, and wait for an answer.
        let magic = stream.read_u64().await?;
        if magic != CLIENT_MAGIC {
            return Err(refuse_wrong_protocol(stream, magic.to_be_bytes()).await);
        }
        let mut rest = [0; HELLO_BYTES - MAGIC_BYTES];
        stream.read_exact(&mut rest).await?;
        let hello = Self::parse(&rest);
        let (version, refusal) = match hello {
            Ok(hello) => match refusal(hello.lane) {
                Some(reason) => (REFUSED, reason),
                None => negotiate_version(hello.versions),
            },
            Err(lane) => (REFUSED, format!("this agent knows no lane {lane}: update it")),
        };
        send_reply(stream, version, &refusal).await?;
        hello.ok().filter(|_| version != REFUSED).ok_or(HandshakeError::Refused(refusal))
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

    /// Reads what follows the magic; the number of the lane, if this version does not know it.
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

/// Refuses a client whose hello is not read at all.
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

/// The newest version that both sides speak, or [`REFUSED`] and the reason.
fn negotiate_version((oldest, newest): (u8, u8)) -> (u8, String) {
    let (local_oldest, local_newest) = VERSIONS;
    let version = newest.min(local_newest);
    if local_oldest.max(oldest) <= version {
        return (version, String::new());
    }
    let advice =
        if newest < local_oldest { "update the one that connects" } else { "update this one" };
    let versions = format!("this agent speaks version {local_newest} of the RPC, you {newest}");
    (REFUSED, format!("{versions}: {advice}"))
}

/// Names the protocol that begins so, and answers in HTTP where that is what the client speaks.
async fn refuse_wrong_protocol(
    stream: &mut (impl AsyncWrite + Unpin),
    prefix: [u8; MAGIC_BYTES],
) -> HandshakeError {
    let is_http = HTTP_METHODS.iter().any(|method| prefix.starts_with(method.as_bytes()));
    HandshakeError::WrongProtocol(match prefix {
        _ if is_http => {
            // The client may be gone, and the log says it too.
            let _ = stream.write_all(HTTP_RESPONSE.as_bytes()).await;
            "this port is for agents; the HTTP API has port 8500"
        }
        [0x16, 3, ..] => "the client speaks TLS, and this agent has none on its RPC port",
        // The first byte by which Consul tells its protocols on this port apart.
        [0..=8, ..] => "a Consul agent cannot join lictor's servers; start lictor in its place",
        _ => "the client speaks an unknown protocol; this port is for agents",
    })
}

/// The oldest and the newest version of the protocol that this agent speaks.
const VERSIONS: (u8, u8) = (1, 1);

/// The refusal of a client that exceeds a connection limit. Clients recognize it by its text, so it must not change.
pub(in crate::rpc) const TOO_MANY_CONNECTIONS: &str =
    "this address has too many open connections (limits.rpc_max_conns_per_client)";

/// Stands where the version would.
const REFUSED: u8 = 0;

/// Lanes by their numbers in a hello.
pub(in crate::rpc) const LANES: [RpcLane; 5] =
    [RpcLane::Urgent, RpcLane::Log, RpcLane::State, RpcLane::Requests, RpcLane::Http];

/// How a client begins. No text, no TLS and none of Consul's protocols does so.
const CLIENT_MAGIC: u64 = u64::from_be_bytes(*b"\xFFlictor>");

/// How a server answers. Another value, because a client that dials a free port of its own machine can be
/// connected to itself.
const SERVER_MAGIC: u64 = u64::from_be_bytes(*b"\xFFlictor<");

const MAGIC_BYTES: usize = 8;

const HELLO_BYTES: usize = MAGIC_BYTES + 4 + 16 + 2;

/// Without the reason.
const REPLY_BYTES: usize = MAGIC_BYTES + 1 + 2;

const HTTP_METHODS: &[&str] =
    &["GET ", "HEAD ", "PUT ", "POST ", "DELETE ", "OPTIONS ", "PATCH ", "CONNECT ", "PRI * "];

const HTTP_RESPONSE: &str = "HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n\
    this port is for agents; the HTTP API has port 8500\n";

#[cfg(test)]
mod tests;
