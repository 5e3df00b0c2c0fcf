//! Messages and updates of foca ⇄ MessagePack.

use bytes::{Buf, BufMut};
use foca::{Codec, Header, Incarnation, Message, ProbeNumber};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::gossip::identity::MemberIdentity;
use crate::gossip::wire::Record;

/// foca's way to bytes and back.
pub(in crate::gossip) struct SwimCodec;

/// Why a message of foca is none, or cannot be written.
#[derive(Debug, thiserror::Error)]
pub(in crate::gossip) enum CodecFault {
    #[error(transparent)]
    Encode(#[from] rmp_serde::encode::Error),
    #[error(transparent)]
    Decode(#[from] rmp_serde::decode::Error),
    #[error("the datagram is full")]
    Full,
    #[error("{0} is no kind of message that this version knows")]
    Kind(u8),
}

/// A [`Header`] as it travels.
#[derive(Serialize, Deserialize)]
struct HeaderFields {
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
    /// Of an indirect probe: the member that is probed, or the one that asked for it.
    #[serde(rename = "o", default, skip_serializing_if = "Option::is_none")]
    other: Option<MemberIdentity>,
}

/// The part of [`HeaderFields`] that says what a message is, which takes little time to read.
#[derive(Deserialize)]
pub(super) struct KindFields {
    #[serde(rename = "k")]
    pub(super) kind: u8,
    #[serde(rename = "p", default)]
    pub(super) probe: Option<ProbeNumber>,
}

impl KindFields {
    pub(super) fn read(message: &[u8]) -> Option<Self> {
        let mut deserializer = rmp_serde::Deserializer::from_read_ref(message);
        Self::deserialize(&mut deserializer).ok()
    }
}

impl Codec<MemberIdentity> for SwimCodec {
    type Error = CodecFault;

    fn encode_header(
        &mut self,
        header: &Header<MemberIdentity>,
        out: impl BufMut,
    ) -> Result<(), CodecFault> {
        let (kind, probe, other) = kind_of(&header.message);
        let fields = HeaderFields {
            source: header.src.clone(),
            source_incarnation: header.src_incarnation,
            target: header.dst.clone(),
            kind,
            probe,
            other: other.cloned(),
        };
        put(&fields, out)
    }

    fn decode_header(&mut self, bytes: impl Buf) -> Result<Header<MemberIdentity>, CodecFault> {
        let fields: HeaderFields = take(bytes)?;
        let message = message_of(fields.kind, fields.probe, fields.other)
            .ok_or(CodecFault::Kind(fields.kind))?;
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
    ) -> Result<(), CodecFault> {
        put(&Record::new(member), out)
    }

    fn decode_member(
        &mut self,
        bytes: impl Buf,
    ) -> Result<foca::Member<MemberIdentity>, CodecFault> {
        Ok(take::<Record>(bytes)?.to_member())
    }
}

/// Writes all of a value, or nothing where there is no room.
fn put<T: Serialize>(value: &T, mut out: impl BufMut) -> Result<(), CodecFault> {
    let bytes = rmp_serde::to_vec_named(value)?;
    if out.remaining_mut() < bytes.len() {
        return Err(CodecFault::Full);
    }
    out.put_slice(&bytes);
    Ok(())
}

/// Reads one value, and leaves what follows it.
fn take<T: DeserializeOwned>(bytes: impl Buf) -> Result<T, CodecFault> {
    Ok(rmp_serde::from_read(bytes.reader())?)
}

type Kind<'a> = (u8, Option<ProbeNumber>, Option<&'a MemberIdentity>);

/// The numbers are never used again for another kind.
fn kind_of(message: &Message<MemberIdentity>) -> Kind<'_> {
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

fn message_of(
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
