//! Bytes of a stranger → a datagram of the pool, or why it is none.

use bytes::Buf;
use foca::{Codec, Message, ProbeNumber};
use lictor_base::model::limits::GOSSIP_DATAGRAM_BYTES_MAX;
use lictor_base::model::name::Datacenter;

use crate::gossip::identity::MemberIdentity;
use crate::gossip::wire::Record;
use crate::gossip::wire::codec::{ACK, CodecFault, KindFields, PING, SwimCodec};
use crate::gossip::wire::coordinate::CoordinateItem;
use crate::gossip::wire::event::EventItem;
use crate::gossip::wire::news::News;
use crate::gossip::wire::version::{self, VERSION_BYTE, VersionFault};

/// A datagram that was read whole.
pub(in crate::gossip) struct Datagram<'a> {
    pub(in crate::gossip) source: MemberIdentity,
    /// What it says of other members.
    pub(in crate::gossip) updates: Vec<Record>,
    pub(in crate::gossip) news: Vec<News>,
    pub(in crate::gossip) events: Vec<EventItem>,
    /// Its sender takes this agent for dead.
    pub(in crate::gossip) is_refusal: bool,
    /// It is the reply to a direct probe.
    pub(in crate::gossip) is_ack: bool,
    /// Where its sender is.
    pub(in crate::gossip) coordinate: Option<CoordinateItem>,
    /// The part that foca reads: all but the items.
    pub(in crate::gossip) message: &'a [u8],
}

/// Tells the pools of datacenters apart: the checksum of the name, since each datagram carries it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::gossip) struct Mark(u32);

/// Why a datagram does not count.
#[derive(Debug, thiserror::Error)]
pub(in crate::gossip) enum DatagramFault {
    #[error(transparent)]
    Version(#[from] VersionFault),
    #[error("its sender belongs to another datacenter")]
    Datacenter,
    #[error("it is damaged")]
    Damaged(#[from] CodecFault),
    #[error("this agent knows as many members as it can")]
    TooManyMembers,
    #[error("it makes no sense here")]
    Rejected(#[from] foca::Error),
}

impl Mark {
    pub(in crate::gossip) fn new(datacenter: &Datacenter) -> Self {
        Self(crc32fast::hash(datacenter.folded().as_bytes()))
    }

    /// A message of foca as a datagram.
    pub(in crate::gossip) fn wrap(self, message: &[u8]) -> Vec<u8> {
        let mut datagram = Vec::with_capacity(HEAD_BYTES + message.len());
        datagram.push(VERSION_BYTE);
        datagram.extend_from_slice(&self.0.to_be_bytes());
        datagram.extend_from_slice(message);
        datagram
    }
}

impl<'a> Datagram<'a> {
    pub(in crate::gossip) fn read(bytes: &'a [u8], mark: Mark) -> Result<Self, DatagramFault> {
        let (version, bytes) = bytes.split_first().ok_or(VersionFault::Foreign)?;
        version::check(*version)?;
        let (theirs, message) = bytes.split_first_chunk().ok_or(VersionFault::Foreign)?;
        if *theirs != mark.0.to_be_bytes() {
            return Err(DatagramFault::Datacenter);
        }
        let mut rest = message;
        let header = SwimCodec.decode_header(&mut rest)?;
        let mut updates = Vec::new();
        if header.message != Message::Broadcast {
            let count = rest.try_get_u16().unwrap_or(0);
            for _ in 0..count {
                updates.push(Record::new(&SwimCodec.decode_member(&mut rest)?));
            }
        }
        let message = message.get(..message.len() - rest.len()).unwrap_or_default();
        let mut datagram = Self {
            is_refusal: header.message == Message::TurnUndead,
            is_ack: matches!(header.message, Message::Ack(_)),
            source: header.src,
            updates,
            news: Vec::new(),
            events: Vec::new(),
            coordinate: None,
            message,
        };
        datagram.read_items(rest);
        Ok(datagram)
    }

    /// Reads what follows a message: items behind their length. One that this version cannot read is left out.
    fn read_items(&mut self, mut bytes: &[u8]) {
        while let Ok(length) = bytes.try_get_u16() {
            let Some((item, rest)) = bytes.split_at_checked(usize::from(length)) else { break };
            if let Ok(item) = News::decode(item) {
                self.news.push(item);
            } else if let Ok(item) = EventItem::decode(item) {
                self.events.push(item);
            } else if let Ok(item) = CoordinateItem::decode(item) {
                self.coordinate = Some(item);
            }
            bytes = rest;
        }
    }
}

/// A direct probe, or the answer to one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::gossip) enum ProbeStep {
    Ping(ProbeNumber),
    Ack(ProbeNumber),
}

impl ProbeStep {
    /// What a datagram of the pool is, if it is one of these.
    pub(in crate::gossip) fn of(datagram: &[u8]) -> Option<Self> {
        match KindFields::read(datagram.get(HEAD_BYTES..)?)? {
            KindFields { kind: PING, probe: Some(number) } => Some(Self::Ping(number)),
            KindFields { kind: ACK, probe: Some(number) } => Some(Self::Ack(number)),
            KindFields { .. } => None,
        }
    }
}

/// Reads a datagram of whatever datacenter it names; whether it is one.
#[doc(hidden)]
#[must_use]
pub fn read_datagram(bytes: &[u8]) -> bool {
    let mark = bytes.get(1..).and_then(|rest| rest.first_chunk());
    mark.is_some_and(|mark| Datagram::read(bytes, Mark(u32::from_be_bytes(*mark))).is_ok())
}

/// Bytes before foca's message.
const HEAD_BYTES: usize = 5;

/// Bytes that encryption adds to a datagram: a nonce and an authentication tag.
const SEAL_BYTES: usize = 28;

/// A datagram before it is encrypted, in bytes.
pub(super) const DATAGRAM_BYTES_MAX: usize = GOSSIP_DATAGRAM_BYTES_MAX - SEAL_BYTES;

/// What foca may put into one message, in bytes.
pub(in crate::gossip) const MESSAGE_BYTES_MAX: usize = DATAGRAM_BYTES_MAX - HEAD_BYTES;
