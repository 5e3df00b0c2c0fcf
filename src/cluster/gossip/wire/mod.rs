//! Defines the wire format of gossip messages.
//!
//! Datagrams and stream frames begin with a version byte (`version.rs`). Encrypted messages have
//! their own version byte, followed by the encrypted body (`gossip/keyring.rs`). Everything else is
//! MessagePack with field names, so an agent can ignore unknown fields and unknown kinds of items.
//!
//! ```text
//! datagram  version u8 · datacenter hash u32 · foca message (`codec.rs`) · items
//! item      length u16 · MemberBroadcast, WireUserEvent or WireCoordinate
//! frame     version u8 · length u32 · StreamFrame (`frame.rs`)
//! ```

mod version;

mod codec;

mod datagram;

mod frame;

mod broadcast;

mod event;

mod coordinate;

use std::sync::Arc;

use foca::{Incarnation, State};
use lictor_base::model::cluster::member::MemberTags;
use serde::{Deserialize, Serialize};

use crate::gossip::identity::MemberIdentity;
pub(in crate::gossip) use crate::gossip::wire::broadcast::{BroadcastClassifier, MemberBroadcast};
pub(in crate::gossip) use crate::gossip::wire::codec::SwimCodec;
pub(in crate::gossip) use crate::gossip::wire::coordinate::WireCoordinate;
#[doc(hidden)]
pub use crate::gossip::wire::datagram::is_valid_datagram;
pub(in crate::gossip) use crate::gossip::wire::datagram::{
    DatacenterHash, DatagramError, GossipDatagram, MESSAGE_BYTES_MAX, ProbeMessage,
};
pub(in crate::gossip) use crate::gossip::wire::event::WireUserEvent;
#[doc(hidden)]
pub use crate::gossip::wire::frame::reencode_frame;
pub(in crate::gossip) use crate::gossip::wire::frame::{
    CallbackMessage, FrameError, MemberFilter, StreamFrame, encode_frame, read_frame, write_frame,
};
pub(in crate::gossip) use crate::gossip::wire::version::{
    ENCRYPTED_BYTE, VERSION_BYTE, WireFormatError,
};

/// One agent's view of a member. Datagrams carry only the identity, incarnation and SWIM state;
/// state exchanges carry all fields.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(in crate::gossip) struct MemberRecord {
    #[serde(rename = "m")]
    pub(in crate::gossip) identity: MemberIdentity,
    #[serde(rename = "i")]
    pub(in crate::gossip) incarnation: Incarnation,
    #[serde(rename = "s", with = "state_number")]
    pub(in crate::gossip) state: State,
    #[serde(rename = "t", default, skip_serializing_if = "Option::is_none")]
    pub(in crate::gossip) tags: Option<VersionedTags>,
    /// The highest generation number of this member's identity for which a leave was announced. A
    /// later generation means that the member has rejoined.
    #[serde(rename = "l", default, skip_serializing_if = "Option::is_none")]
    pub(in crate::gossip) left: Option<u64>,
    /// Seconds until a member that is down is removed from the list.
    #[serde(rename = "f", default, skip_serializing_if = "Option::is_none")]
    pub(in crate::gossip) reap_in_secs: Option<u64>,
    /// The sender's Lamport time for user events. Set only in the sender's own record.
    #[serde(rename = "e", default, skip_serializing_if = "Option::is_none")]
    pub(in crate::gossip) event_time: Option<u64>,
}

/// A member's tags. The highest version wins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::gossip) struct VersionedTags {
    #[serde(rename = "v")]
    pub(in crate::gossip) version: u64,
    #[serde(rename = "t")]
    pub(in crate::gossip) values: Arc<MemberTags>,
}

impl MemberRecord {
    /// Creates a record that contains only the SWIM state.
    pub(in crate::gossip) fn new(member: &foca::Member<MemberIdentity>) -> Self {
        let identity = member.id().clone();
        let incarnation = member.incarnation();
        let state = member.state();
        Self {
            identity,
            incarnation,
            state,
            tags: None,
            left: None,
            reap_in_secs: None,
            event_time: None,
        }
    }

    pub(in crate::gossip) fn is_alive(&self) -> bool {
        self.state != State::Down && self.left < Some(self.identity.generation)
    }

    pub(in crate::gossip) fn to_swim_member(&self) -> foca::Member<MemberIdentity> {
        foca::Member::new(self.identity.clone(), self.incarnation, self.state)
    }
}

/// Serializes SWIM states as numbers.
mod state_number {
    use foca::State;
    use serde::{Deserialize, Deserializer, Serializer, de};

    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde requires this signature")]
    pub(super) fn serialize<S: Serializer>(
        state: &State,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.serialize_u8(match state {
            State::Alive => 1,
            State::Suspect => 2,
            State::Down => 3,
        })
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<State, D::Error> {
        match u8::deserialize(deserializer)? {
            1 => Ok(State::Alive),
            2 => Ok(State::Suspect),
            3 => Ok(State::Down),
            number => Err(de::Error::custom(format_args!("{number} is not a valid member state"))),
        }
    }
}
