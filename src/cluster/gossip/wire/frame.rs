//! States of members ⇄ frames on a stream.

use std::io;

use bytes::Bytes;
use futures_util::FutureExt as _;
use lictor_base::model::gossip_key::{KeyringOperation, KeyringReport};
use lictor_base::model::limits::{
    GOSSIP_DATAGRAM_BYTES_MAX, GOSSIP_FALLBACK_REPLIES_MAX, GOSSIP_FRAME_BYTES_MAX,
};
use lictor_base::model::name::{Datacenter, NodeName};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::gossip::identity::MemberIdentity;
use crate::gossip::seal::Seal;
use crate::gossip::wire::Record;
use crate::gossip::wire::version::{self, SEALED_BYTE, VERSION_BYTE, VersionFault};

/// A part of what one agent tells another over a stream.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(in crate::gossip) struct StatePart {
    #[serde(rename = "m")]
    pub(in crate::gossip) sender: MemberIdentity,
    #[serde(rename = "d")]
    pub(in crate::gossip) datacenter: Datacenter,
    #[serde(rename = "w", default, skip_serializing_if = "Wanted::is_all")]
    pub(in crate::gossip) wanted: Wanted,
    #[serde(rename = "r", default)]
    pub(in crate::gossip) records: Vec<Record>,
    #[serde(rename = "c", default, skip_serializing_if = "std::ops::Not::not")]
    pub(in crate::gossip) continues: bool,
    /// Why there is no answer.
    #[serde(rename = "x", default, skip_serializing_if = "Option::is_none")]
    pub(in crate::gossip) refusal: Option<String>,
    /// What to do with the keys; the part says nothing else then.
    #[serde(rename = "k", default, skip_serializing_if = "Option::is_none")]
    pub(in crate::gossip) key_order: Option<KeyringOperation>,
    /// The answer to that.
    #[serde(rename = "y", default, skip_serializing_if = "Option::is_none")]
    pub(in crate::gossip) key_report: Option<KeyringReport>,
    /// A datagram of the TCP fallback, or the replies to it. An agent that supports the fallback ignores the other fields
    /// then, and always sets this one in its response.
    #[serde(rename = "u", default, skip_serializing_if = "Option::is_none")]
    pub(in crate::gossip) datagrams: Option<Vec<Bytes>>,
}

impl StatePart {
    /// A part that says who speaks, and nothing yet.
    pub(in crate::gossip) fn of(sender: MemberIdentity, datacenter: Datacenter) -> Self {
        Self {
            sender,
            datacenter,
            wanted: Wanted::All,
            records: Vec::new(),
            continues: false,
            refusal: None,
            key_order: None,
            key_report: None,
            datagrams: None,
        }
    }
}

/// Which members the answer is to name, beside the agent that answers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "WantedFields", into = "WantedFields")]
pub(in crate::gossip) enum Wanted {
    #[default]
    All,
    One(NodeName),
    /// All, unless the list of the agent that answers has this checksum.
    Changes(u32),
}

/// The form that travels. An agent that does not know a field names all members.
#[derive(Serialize, Deserialize)]
struct WantedFields {
    #[serde(rename = "n", default, skip_serializing_if = "Option::is_none")]
    name: Option<NodeName>,
    #[serde(rename = "c", default, skip_serializing_if = "Option::is_none")]
    checksum: Option<u32>,
}

impl Wanted {
    fn is_all(&self) -> bool {
        matches!(self, Self::All)
    }
}

impl From<WantedFields> for Wanted {
    fn from(fields: WantedFields) -> Self {
        match (fields.name, fields.checksum) {
            (Some(name), _) => Self::One(name),
            (None, Some(checksum)) => Self::Changes(checksum),
            (None, None) => Self::All,
        }
    }
}

impl From<Wanted> for WantedFields {
    fn from(wanted: Wanted) -> Self {
        let (name, checksum) = match wanted {
            Wanted::All => (None, None),
            Wanted::One(name) => (Some(name), None),
            Wanted::Changes(checksum) => (None, Some(checksum)),
        };
        Self { name, checksum }
    }
}

/// Why a frame cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub(in crate::gossip) enum FrameFault {
    #[error("the connection broke")]
    Broken(#[from] io::Error),
    #[error(transparent)]
    Version(#[from] VersionFault),
    #[error("a frame of {0} bytes is too long; {GOSSIP_FRAME_BYTES_MAX} are allowed")]
    TooLong(usize),
    #[error("a frame carries too many or too long datagrams")]
    DatagramLimit,
    #[error("a frame cannot be understood")]
    Damaged(#[from] rmp_serde::decode::Error),
    #[error("a frame cannot be written")]
    Encode(#[from] rmp_serde::encode::Error),
}

/// Reads the next part. Takes no more memory than the other side sent bytes. Orders about keys count only from who has one.
pub(in crate::gossip) async fn read(
    stream: &mut (impl AsyncRead + Unpin),
    seal: &Seal,
) -> Result<StatePart, FrameFault> {
    let is_sealed = match stream.read_u8().await? {
        SEALED_BYTE => true,
        byte => {
            version::check(byte)?;
            seal.accept_plain()?;
            false
        }
    };
    let length = usize::try_from(stream.read_u32().await?).unwrap_or(usize::MAX);
    if GOSSIP_FRAME_BYTES_MAX < length {
        return Err(FrameFault::TooLong(length));
    }
    let mut bytes = vec![0; length];
    stream.read_exact(&mut bytes).await?;
    if is_sealed {
        bytes = seal.open_body(&bytes)?;
    }
    let part: StatePart = rmp_serde::from_slice(&bytes)?;
    let datagrams = part.datagrams.as_deref().unwrap_or_default();
    if GOSSIP_FALLBACK_REPLIES_MAX < datagrams.len()
        || datagrams.iter().any(|datagram| GOSSIP_DATAGRAM_BYTES_MAX < datagram.len())
    {
        return Err(FrameFault::DatagramLimit);
    }
    Ok(StatePart { key_order: part.key_order.filter(|_| is_sealed), ..part })
}

pub(in crate::gossip) async fn write(
    stream: &mut (impl AsyncWrite + Unpin),
    part: &StatePart,
    seal: &Seal,
) -> Result<(), FrameFault> {
    let plain = rmp_serde::to_vec_named(part)?;
    let is_secret = part.key_order.is_some() || part.key_report.is_some();
    let sealed = if is_secret { seal.close_secret(&plain) } else { seal.close_body(&plain) };
    let (first, bytes) = match sealed {
        Some(sealed) => (SEALED_BYTE, sealed),
        None => (VERSION_BYTE, plain),
    };
    let length = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
    let mut frame = Vec::with_capacity(5 + bytes.len());
    frame.push(first);
    frame.extend_from_slice(&length.to_be_bytes());
    frame.extend_from_slice(&bytes);
    Ok(stream.write_all(&frame).await?)
}

/// The frame that these bytes begin with, as this version writes it.
#[doc(hidden)]
#[must_use]
pub fn rewrite_frame(mut bytes: &[u8]) -> Option<Vec<u8>> {
    let seal = Seal::default();
    let part = read(&mut bytes, &seal).now_or_never()?.ok()?;
    let mut written = Vec::new();
    write(&mut written, &part, &seal).now_or_never()?.ok()?;
    Some(written)
}
