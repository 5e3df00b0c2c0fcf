//! Parses and validates untrusted gossip datagrams.

use bytes::Buf;
use foca::{Codec, Message, ProbeNumber};
use lictor_base::model::limits::GOSSIP_DATAGRAM_BYTES_MAX;
use lictor_base::model::name::Datacenter;

use crate::gossip::identity::MemberIdentity;
use crate::gossip::wire::MemberRecord;
use crate::gossip::wire::broadcast::MemberBroadcast;
use crate::gossip::wire::codec::{ACK, PING, SwimCodec, SwimCodecError, WireHeaderKind};
use crate::gossip::wire::coordinate::WireCoordinate;
use crate::gossip::wire::event::WireUserEvent;
use crate::gossip::wire::version::{self, VERSION_BYTE, WireFormatError};

/// A fully decoded gossip datagram.
pub(in crate::gossip) struct GossipDatagram<'a> {
    pub(in crate::gossip) source: MemberIdentity,
    /// SWIM updates about other members.
    pub(in crate::gossip) updates: Vec<MemberRecord>,
    pub(in crate::gossip) broadcasts: Vec<MemberBroadcast>,
    pub(in crate::gossip) events: Vec<WireUserEvent>,
    /// Whether this is foca's `TurnUndead` message, by which the sender reports that it considers
    /// this agent dead.
    pub(in crate::gossip) is_turn_undead: bool,
    /// Whether this is the reply to a direct probe.
    pub(in crate::gossip) is_ack: bool,
    /// The member whose reply to an indirect probe this datagram forwards.
    pub(in crate::gossip) forwarded_ack: Option<MemberIdentity>,
    /// The sender's network coordinate.
    pub(in crate::gossip) coordinate: Option<WireCoordinate>,
    /// The bytes to pass to foca: the header and SWIM updates, without the broadcasts, user events
    /// and coordinate that follow them.
    pub(in crate::gossip) message: &'a [u8],
}

/// Identifies the datacenter of a pool. A checksum is used instead of the name because every
/// datagram carries it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::gossip) struct DatacenterHash(u32);

/// The reason for rejecting a datagram.
#[derive(Debug, thiserror::Error)]
pub(in crate::gossip) enum DatagramError {
    #[error(transparent)]
    Version(#[from] WireFormatError),
    #[error("its sender belongs to another datacenter")]
    WrongDatacenter,
    #[error("it is malformed")]
    Malformed(#[from] SwimCodecError),
    #[error("this agent's member list is full")]
    TooManyMembers,
    #[error("it is not a valid SWIM message for this agent")]
    Rejected(#[from] foca::Error),
}

impl DatacenterHash {
    pub(in crate::gossip) fn new(datacenter: &Datacenter) -> Self {
        Self(crc32fast::hash(datacenter.folded().as_bytes()))
    }

    /// Builds a datagram by prefixing a foca message with the version byte and the datacenter hash.
    pub(in crate::gossip) fn build_datagram(self, message: &[u8]) -> Vec<u8> {
        let mut datagram = Vec::with_capacity(HEADER_BYTES + message.len());
        datagram.push(VERSION_BYTE);
        datagram.extend_from_slice(&self.0.to_be_bytes());
        datagram.extend_from_slice(message);
        datagram
    }
}

impl<'a> GossipDatagram<'a> {
    pub(in crate::gossip) fn decode(
        bytes: &'a [u8],
        datacenter_hash: DatacenterHash,
    ) -> Result<Self, DatagramError> {
        let (version, bytes) = bytes.split_first().ok_or(WireFormatError::UnknownProtocol)?;
        version::check_version_byte(*version)?;
        let (sender_hash, message) =
            bytes.split_first_chunk().ok_or(WireFormatError::UnknownProtocol)?;
        if *sender_hash != datacenter_hash.0.to_be_bytes() {
            return Err(DatagramError::WrongDatacenter);
        }
        let mut rest = message;
        let header = SwimCodec.decode_header(&mut rest)?;
        let mut updates = Vec::new();
        if header.message != Message::Broadcast {
            let count = rest.try_get_u16().unwrap_or(0);
            for _ in 0..count {
                updates.push(MemberRecord::new(&SwimCodec.decode_member(&mut rest)?));
            }
        }
        let message = message.get(..message.len() - rest.len()).unwrap_or_default();
        let mut datagram = Self {
            is_turn_undead: header.message == Message::TurnUndead,
            is_ack: matches!(header.message, Message::Ack(_)),
            forwarded_ack: match header.message {
                Message::ForwardedAck { origin, .. } => Some(origin),
                _ => None,
            },
            source: header.src,
            updates,
            broadcasts: Vec::new(),
            events: Vec::new(),
            coordinate: None,
            message,
        };
        datagram.decode_piggybacked_items(rest);
        Ok(datagram)
    }

    /// Decodes the length-prefixed broadcasts, user events and coordinate that follow the foca
    /// message. Items of unknown type are skipped.
    fn decode_piggybacked_items(&mut self, mut bytes: &[u8]) {
        while let Ok(length) = bytes.try_get_u16() {
            let Some((item, rest)) = bytes.split_at_checked(usize::from(length)) else { break };
            if let Ok(item) = MemberBroadcast::decode(item) {
                self.broadcasts.push(item);
            } else if let Ok(item) = WireUserEvent::decode(item) {
                self.events.push(item);
            } else if let Ok(item) = WireCoordinate::decode(item) {
                self.coordinate = Some(item);
            }
            bytes = rest;
        }
    }
}

/// A direct probe or its ack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::gossip) enum ProbeMessage {
    Ping(ProbeNumber),
    Ack(ProbeNumber),
}

impl ProbeMessage {
    /// Returns the ping or ack in `datagram`, or `None` for any other message.
    pub(in crate::gossip) fn from_datagram(datagram: &[u8]) -> Option<Self> {
        match WireHeaderKind::decode(datagram.get(HEADER_BYTES..)?)? {
            WireHeaderKind { kind: PING, probe: Some(number) } => Some(Self::Ping(number)),
            WireHeaderKind { kind: ACK, probe: Some(number) } => Some(Self::Ack(number)),
            WireHeaderKind { .. } => None,
        }
    }
}

/// Returns whether `bytes` decode as a datagram, for any datacenter.
#[doc(hidden)]
#[must_use]
pub fn is_valid_datagram(bytes: &[u8]) -> bool {
    let datacenter_hash = bytes.get(1..).and_then(|rest| rest.first_chunk());
    datacenter_hash.is_some_and(|datacenter_hash| {
        GossipDatagram::decode(bytes, DatacenterHash(u32::from_be_bytes(*datacenter_hash))).is_ok()
    })
}

/// Size of the version byte and datacenter hash that precede foca's message.
const HEADER_BYTES: usize = 5;

/// Bytes that encryption adds to a datagram: a nonce and an authentication tag.
const ENCRYPTION_OVERHEAD_BYTES: usize = 28;

/// Maximum size of a datagram before encryption.
pub(super) const DATAGRAM_BYTES_MAX: usize = GOSSIP_DATAGRAM_BYTES_MAX - ENCRYPTION_OVERHEAD_BYTES;

/// Maximum size of a foca message.
pub(in crate::gossip) const MESSAGE_BYTES_MAX: usize = DATAGRAM_BYTES_MAX - HEADER_BYTES;
