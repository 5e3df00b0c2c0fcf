//! Encodes and decodes foca's messages and member updates as MessagePack.

use bytes::{Buf, BufMut};
use foca::{Codec, Header, Incarnation, Message, ProbeNumber};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::gossip::identity::MemberIdentity;
use crate::gossip::wire::MemberRecord;

/// The MessagePack codec for foca's messages.
pub(in crate::gossip) struct SwimCodec;

#[derive(Debug, thiserror::Error)]
pub(in crate::gossip) enum SwimCodecError {
    #[error(transparent)]
    Encode(#[from] rmp_serde::encode::Error),
    #[error(transparent)]
    Decode(#[from] rmp_serde::decode::Error),
    #[error("the datagram is full")]
    DatagramFull,
    #[error("unknown gossip message type {0}")]
    UnknownType(u8),
}

/// The wire format of a [`Header`].
#[derive(Serialize, Deserialize)]
struct WireHeader {
    #[serde(rename = "f")]
    source: MemberIdentity,
    #[serde(rename = "i")]
    source_incarnation: Incarnation,
    #[serde(rename = "t")]
    target: MemberIdentity,
    #[serde(rename = "k")]
    kind: u8,
    #[serde(rename = "p", default, skip_serializing_if = "Option::is_none")]
    probe: Option<ProbeNumber>,
    /// For an indirect probe, the member being probed or the member that requested the probe.
    #[serde(rename = "o", default, skip_serializing_if = "Option::is_none")]
    other: Option<MemberIdentity>,
}

/// The subset of [`WireHeader`] that identifies the message type, and is cheap to decode.
#[derive(Deserialize)]
pub(super) struct WireHeaderKind {
    #[serde(rename = "k")]
    pub(super) kind: u8,
    #[serde(rename = "p", default)]
    pub(super) probe: Option<ProbeNumber>,
}

impl WireHeaderKind {
    pub(super) fn decode(message: &[u8]) -> Option<Self> {
        let mut deserializer = rmp_serde::Deserializer::from_read_ref(message);
        Self::deserialize(&mut deserializer).ok()
    }
}

impl Codec<MemberIdentity> for SwimCodec {
    type Error = SwimCodecError;

    fn encode_header(
        &mut self,
        header: &Header<MemberIdentity>,
        out: impl BufMut,
    ) -> Result<(), SwimCodecError> {
        let (kind, probe, other) = message_to_wire_fields(&header.message);
        let fields = WireHeader {
            source: header.src.clone(),
            source_incarnation: header.src_incarnation,
            target: header.dst.clone(),
            kind,
            probe,
            other: other.cloned(),
        };
        encode_value(&fields, out)
    }

    fn decode_header(&mut self, bytes: impl Buf) -> Result<Header<MemberIdentity>, SwimCodecError> {
        let fields: WireHeader = decode_value(bytes)?;
        let message = message_from_wire_fields(fields.kind, fields.probe, fields.other)
            .ok_or(SwimCodecError::UnknownType(fields.kind))?;
        Ok(Header {
            src: fields.source,
            src_incarnation: fields.source_incarnation,
            dst: fields.target,
            message,
        })
    }

    fn encode_member(
        &mut self,
        member: &foca::Member<MemberIdentity>,
        out: impl BufMut,
    ) -> Result<(), SwimCodecError> {
        encode_value(&MemberRecord::new(member), out)
    }

    fn decode_member(
        &mut self,
        bytes: impl Buf,
    ) -> Result<foca::Member<MemberIdentity>, SwimCodecError> {
        Ok(decode_value::<MemberRecord>(bytes)?.to_swim_member())
    }
}

/// Encodes a value. Writes nothing and returns an error if it does not fit.
fn encode_value<T: Serialize>(value: &T, mut out: impl BufMut) -> Result<(), SwimCodecError> {
    let bytes = rmp_serde::to_vec_named(value)?;
    if out.remaining_mut() < bytes.len() {
        return Err(SwimCodecError::DatagramFull);
    }
    out.put_slice(&bytes);
    Ok(())
}

/// Decodes one value, leaving the remaining bytes in the buffer.
fn decode_value<T: DeserializeOwned>(bytes: impl Buf) -> Result<T, SwimCodecError> {
    Ok(rmp_serde::from_read(bytes.reader())?)
}

type MessageParts<'a> = (u8, Option<ProbeNumber>, Option<&'a MemberIdentity>);

/// Maps a message to its wire fields. Message type numbers must never be reused.
fn message_to_wire_fields(message: &Message<MemberIdentity>) -> MessageParts<'_> {
    match message {
        Message::Ping(probe) => (PING, Some(*probe), None),
        Message::Ack(probe) => (ACK, Some(*probe), None),
        Message::PingReq { target, probe_number } => (3, Some(*probe_number), Some(target)),
        Message::IndirectPing { origin, probe_number } => (4, Some(*probe_number), Some(origin)),
        Message::IndirectAck { target, probe_number } => (5, Some(*probe_number), Some(target)),
        Message::ForwardedAck { origin, probe_number } => (6, Some(*probe_number), Some(origin)),
        Message::Announce => (7, None, None),
        Message::Feed => (8, None, None),
        Message::Gossip => (9, None, None),
        Message::Broadcast => (10, None, None),
        Message::TurnUndead => (11, None, None),
    }
}

fn message_from_wire_fields(
    kind: u8,
    probe: Option<ProbeNumber>,
    other: Option<MemberIdentity>,
) -> Option<Message<MemberIdentity>> {
    Some(match kind {
        PING => Message::Ping(probe?),
        ACK => Message::Ack(probe?),
        3 => Message::PingReq { target: other?, probe_number: probe? },
        4 => Message::IndirectPing { origin: other?, probe_number: probe? },
        5 => Message::IndirectAck { target: other?, probe_number: probe? },
        6 => Message::ForwardedAck { origin: other?, probe_number: probe? },
        7 => Message::Announce,
        8 => Message::Feed,
        9 => Message::Gossip,
        10 => Message::Broadcast,
        11 => Message::TurnUndead,
        _ => return None,
    })
}

pub(super) const PING: u8 = 1;

pub(super) const ACK: u8 = 2;
