//! Reads and writes the frames that agents exchange over streams.

use std::io;
use std::net::SocketAddr;

use bytes::Bytes;
use futures_util::FutureExt as _;
use lictor_base::model::cluster::gossip_key::{KeyringOperation, KeyringReport};
use lictor_base::model::limits::{
    GOSSIP_DATAGRAM_BYTES_MAX, GOSSIP_FALLBACK_REPLIES_MAX, GOSSIP_FRAME_BYTES_MAX,
};
use lictor_base::model::name::{Datacenter, NodeName};
use lictor_base::model::report::agent_problem::ProblemReport;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::gossip::identity::MemberIdentity;
use crate::gossip::keyring::Keyring;
use crate::gossip::wire::MemberRecord;
use crate::gossip::wire::version::{self, ENCRYPTED_BYTE, VERSION_BYTE, WireFormatError};

/// One frame of a request or response on a gossip stream.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(in crate::gossip) struct StreamFrame {
    #[serde(rename = "m")]
    pub(in crate::gossip) sender: MemberIdentity,
    #[serde(rename = "d")]
    pub(in crate::gossip) datacenter: Datacenter,
    #[serde(rename = "w", default, skip_serializing_if = "MemberFilter::is_all")]
    pub(in crate::gossip) filter: MemberFilter,
    #[serde(rename = "r", default)]
    pub(in crate::gossip) records: Vec<MemberRecord>,
    #[serde(rename = "c", default, skip_serializing_if = "std::ops::Not::not")]
    pub(in crate::gossip) continues: bool,
    /// The reason why the request was rejected.
    #[serde(rename = "x", default, skip_serializing_if = "Option::is_none")]
    pub(in crate::gossip) refusal: Option<String>,
    /// A keyring request. If set, the frame carries no member state.
    #[serde(rename = "k", default, skip_serializing_if = "Option::is_none")]
    pub(in crate::gossip) keyring_operation: Option<KeyringOperation>,
    /// The response to a keyring request.
    #[serde(rename = "y", default, skip_serializing_if = "Option::is_none")]
    pub(in crate::gossip) key_report: Option<KeyringReport>,
    /// In a request, a gossip datagram that is sent over TCP because UDP is blocked; the receiver
    /// then exchanges no member records. In the response, the replies to that datagram. Older
    /// versions ignore this field.
    #[serde(rename = "u", default, skip_serializing_if = "Option::is_none")]
    pub(in crate::gossip) datagrams: Option<Vec<Bytes>>,
    /// In a request, an empty report that asks for the receiver's. In the response, that report.
    #[serde(rename = "p", default, skip_serializing_if = "Option::is_none")]
    pub(in crate::gossip) problems: Option<ProblemReport>,
    #[serde(rename = "b", default, skip_serializing_if = "Option::is_none")]
    pub(in crate::gossip) callback: Option<CallbackMessage>,
}

/// A step of the test whether other agents reach the sender at an address.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(in crate::gossip) enum CallbackMessage {
    /// Asks the receiver to send `Identify` to this address, and to relay the response.
    Request(SocketAddr),
    Identify,
    /// The ID of the process that has responded, if any.
    Response(Option<u64>),
}

impl StreamFrame {
    /// Creates a frame that only identifies the sender.
    pub(in crate::gossip) fn new(sender: MemberIdentity, datacenter: Datacenter) -> Self {
        Self {
            sender,
            datacenter,
            filter: MemberFilter::All,
            records: Vec::new(),
            continues: false,
            refusal: None,
            keyring_operation: None,
            key_report: None,
            datagrams: None,
            problems: None,
            callback: None,
        }
    }
}

/// Selects the members to include in a response, in addition to the responder itself.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "WireMemberFilter", into = "WireMemberFilter")]
pub(in crate::gossip) enum MemberFilter {
    #[default]
    All,
    One(NodeName),
    /// Selects only the responder. If it has this name, it learns that the sender stays out of the
    /// pool because both have the same name or node ID.
    Rival(NodeName),
    /// Selects all members if the responder's member list has a different checksum than this one,
    /// and no other members if the checksums match.
    Changes(u32),
}

/// The wire format of a `MemberFilter`. An agent that does not recognize a field responds with all
/// members.
#[derive(Serialize, Deserialize)]
struct WireMemberFilter {
    #[serde(rename = "n", default, skip_serializing_if = "Option::is_none")]
    name: Option<NodeName>,
    #[serde(rename = "c", default, skip_serializing_if = "Option::is_none")]
    checksum: Option<u32>,
    #[serde(rename = "r", default, skip_serializing_if = "std::ops::Not::not")]
    is_rival: bool,
}

impl MemberFilter {
    fn is_all(&self) -> bool {
        matches!(self, Self::All)
    }
}

impl From<WireMemberFilter> for MemberFilter {
    fn from(fields: WireMemberFilter) -> Self {
        match (fields.name, fields.checksum) {
            (Some(name), _) if fields.is_rival => Self::Rival(name),
            (Some(name), _) => Self::One(name),
            (None, Some(checksum)) => Self::Changes(checksum),
            (None, None) => Self::All,
        }
    }
}

impl From<MemberFilter> for WireMemberFilter {
    fn from(filter: MemberFilter) -> Self {
        let is_rival = matches!(filter, MemberFilter::Rival(_));
        let (name, checksum) = match filter {
            MemberFilter::All => (None, None),
            MemberFilter::One(name) | MemberFilter::Rival(name) => (Some(name), None),
            MemberFilter::Changes(checksum) => (None, Some(checksum)),
        };
        Self { name, checksum, is_rival }
    }
}

#[derive(Debug, thiserror::Error)]
pub(in crate::gossip) enum FrameError {
    #[error("the connection broke")]
    Io(#[from] io::Error),
    #[error(transparent)]
    Version(#[from] WireFormatError),
    #[error("a frame of {0} bytes is too long; {GOSSIP_FRAME_BYTES_MAX} are allowed")]
    TooLong(usize),
    #[error("a frame carries too many or too long datagrams")]
    DatagramLimit,
    #[error("a frame is malformed")]
    Malformed(#[from] rmp_serde::decode::Error),
    #[error("a frame cannot be written")]
    Encode(#[from] rmp_serde::encode::Error),
}

/// Reads the next frame, allocating at most `GOSSIP_FRAME_BYTES_MAX` bytes for its body. A keyring
/// operation is dropped unless the frame was encrypted.
pub(in crate::gossip) async fn read_frame(
    stream: &mut (impl AsyncRead + Unpin),
    keyring: &Keyring,
) -> Result<StreamFrame, FrameError> {
    let is_encrypted = match stream.read_u8().await? {
        ENCRYPTED_BYTE => true,
        byte => {
            version::check_version_byte(byte)?;
            keyring.check_plaintext_allowed()?;
            false
        }
    };
    let length = usize::try_from(stream.read_u32().await?).unwrap_or(usize::MAX);
    if GOSSIP_FRAME_BYTES_MAX < length {
        return Err(FrameError::TooLong(length));
    }
    let mut bytes = vec![0; length];
    stream.read_exact(&mut bytes).await?;
    if is_encrypted {
        bytes = keyring.decrypt_body(&bytes)?;
    }
    let frame: StreamFrame = rmp_serde::from_slice(&bytes)?;
    let datagrams = frame.datagrams.as_deref().unwrap_or_default();
    if GOSSIP_FALLBACK_REPLIES_MAX < datagrams.len()
        || datagrams.iter().any(|datagram| GOSSIP_DATAGRAM_BYTES_MAX < datagram.len())
    {
        return Err(FrameError::DatagramLimit);
    }
    let keyring_operation = if is_encrypted { frame.keyring_operation } else { None };
    Ok(StreamFrame { keyring_operation, ..frame })
}

pub(in crate::gossip) async fn write_frame(
    stream: &mut (impl AsyncWrite + Unpin),
    frame: &StreamFrame,
    keyring: &Keyring,
) -> Result<(), FrameError> {
    Ok(stream.write_all(&encode_frame(frame, keyring)?).await?)
}

pub(in crate::gossip) fn encode_frame(
    frame: &StreamFrame,
    keyring: &Keyring,
) -> Result<Vec<u8>, FrameError> {
    let plain = rmp_serde::to_vec_named(frame)?;
    let is_secret = frame.keyring_operation.is_some() || frame.key_report.is_some();
    let encrypted =
        if is_secret { keyring.encrypt_body(&plain) } else { keyring.encrypt_if_enabled(&plain) };
    let (first, bytes) = match encrypted {
        Some(encrypted) => (ENCRYPTED_BYTE, encrypted),
        None => (VERSION_BYTE, plain),
    };
    let length = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
    let mut encoded = Vec::with_capacity(5 + bytes.len());
    encoded.push(first);
    encoded.extend_from_slice(&length.to_be_bytes());
    encoded.extend_from_slice(&bytes);
    Ok(encoded)
}

/// Decodes the frame at the start of `bytes` and encodes it again. Returns `None` if it is invalid.
#[doc(hidden)]
#[must_use]
pub fn reencode_frame(mut bytes: &[u8]) -> Option<Vec<u8>> {
    let keyring = Keyring::default();
    let frame = read_frame(&mut bytes, &keyring).now_or_never()?.ok()?;
    let mut written = Vec::new();
    write_frame(&mut written, &frame, &keyring).now_or_never()?.ok()?;
    Some(written)
}
