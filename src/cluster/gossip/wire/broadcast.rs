//! Defines the broadcasts that are piggybacked on SWIM datagrams: tag updates and leave
//! announcements.

use std::convert::Infallible;

use foca::{BroadcastHandler, Invalidates};
use lictor_base::model::limits::EVENT_BROADCASTS_MAX;
use lictor_base::model::name::NodeName;
use serde::{Deserialize, Serialize};

use crate::gossip::identity::MemberIdentity;
use crate::gossip::wire::VersionedTags;

/// A tag update or leave announcement for one member. Each agent rebroadcasts it a few times. It
/// does so by encoding it again, so fields added by a newer version are lost there.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(in crate::gossip) struct MemberBroadcast {
    #[serde(rename = "n")]
    pub(in crate::gossip) name: NodeName,
    #[serde(rename = "t", default, skip_serializing_if = "Option::is_none")]
    pub(in crate::gossip) tags: Option<VersionedTags>,
    /// Announces that the member is leaving or has left. Applies only to identities with a
    /// generation number up to this value, so not to a member that has since rejoined.
    #[serde(rename = "l", default, skip_serializing_if = "Option::is_none")]
    pub(in crate::gossip) left: Option<u64>,
    /// Whether to remove the member from all member lists.
    #[serde(rename = "p", default, skip_serializing_if = "std::ops::Not::not")]
    pub(in crate::gossip) is_pruned: bool,
}

impl MemberBroadcast {
    pub(in crate::gossip) fn tags_update(name: &NodeName, tags: VersionedTags) -> Self {
        Self { name: name.clone(), tags: Some(tags), left: None, is_pruned: false }
    }

    pub(in crate::gossip) fn leave_announcement(
        name: &NodeName,
        generation: u64,
        is_pruned: bool,
    ) -> Self {
        Self { name: name.clone(), tags: None, left: Some(generation), is_pruned }
    }

    pub(in crate::gossip) fn encode(&self) -> Vec<u8> {
        // Serializing into a `Vec` cannot fail.
        rmp_serde::to_vec_named(self).unwrap_or_default()
    }

    pub(in crate::gossip) fn decode(bytes: &[u8]) -> Result<Self, rmp_serde::decode::Error> {
        rmp_serde::from_slice(bytes)
    }
}

/// Assigns a key to each broadcast, so that foca can replace a queued broadcast with a newer one
/// that has the same key. Only broadcasts that this agent queues arrive here: received ones are
/// decoded by `GossipDatagram` and never passed to foca.
#[derive(Default)]
pub(in crate::gossip) struct BroadcastClassifier {
    /// Sequence number of the last user event queued, modulo `EVENT_BROADCASTS_MAX`.
    events: usize,
}

/// The subject of a broadcast. A new broadcast replaces a queued one with the same key.
#[derive(PartialEq)]
pub(in crate::gossip) enum BroadcastKey {
    Tags(NodeName),
    Leave(NodeName),
    /// A user event's sequence number modulo [`EVENT_BROADCASTS_MAX`]. This bounds the queue: a new
    /// event replaces the oldest.
    Event(usize),
}

impl Invalidates for BroadcastKey {
    fn invalidates(&self, other: &Self) -> bool {
        self == other
    }
}

impl BroadcastHandler<MemberIdentity> for BroadcastClassifier {
    type Key = BroadcastKey;
    type Error = Infallible;

    fn receive_item(
        &mut self,
        bytes: &[u8],
        _: Option<&MemberIdentity>,
    ) -> Result<Option<BroadcastKey>, Infallible> {
        Ok(Some(match MemberBroadcast::decode(bytes) {
            Ok(MemberBroadcast { name, tags: Some(_), .. }) => BroadcastKey::Tags(name),
            Ok(MemberBroadcast { name, tags: None, .. }) => BroadcastKey::Leave(name),
            Err(_) => {
                self.events = (self.events + 1) % EVENT_BROADCASTS_MAX;
                BroadcastKey::Event(self.events)
            }
        }))
    }
}
