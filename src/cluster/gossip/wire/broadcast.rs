//! What spreads through the pool beside who is alive: tags, and who leaves.

use std::convert::Infallible;

use foca::{BroadcastHandler, Invalidates};
use lictor_base::model::limits::EVENT_BROADCASTS_MAX;
use lictor_base::model::name::NodeName;
use serde::{Deserialize, Serialize};

use crate::gossip::identity::MemberIdentity;
use crate::gossip::wire::VersionedTags;

/// News of one member. An agent passes it on a few times, and drops what it does not know.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(in crate::gossip) struct MemberBroadcast {
    #[serde(rename = "n")]
    pub(in crate::gossip) name: NodeName,
    #[serde(rename = "t", default, skip_serializing_if = "Option::is_none")]
    pub(in crate::gossip) tags: Option<VersionedTags>,
    /// The member leaves, or left, if it has this generation or an earlier one.
    #[serde(rename = "l", default, skip_serializing_if = "Option::is_none")]
    pub(in crate::gossip) left: Option<u64>,
    /// It is to vanish from all lists.
    #[serde(rename = "p", default, skip_serializing_if = "std::ops::Not::not")]
    pub(in crate::gossip) is_pruned: bool,
}

impl MemberBroadcast {
    pub(in crate::gossip) fn tags_update(name: &NodeName, tags: VersionedTags) -> Self {
        Self { name: name.clone(), tags: Some(tags), left: None, is_pruned: false }
    }

    pub(in crate::gossip) fn leave_notice(
        name: &NodeName,
        generation: u64,
        is_pruned: bool,
    ) -> Self {
        Self { name: name.clone(), tags: None, left: Some(generation), is_pruned }
    }

    /// The bytes that foca is to spread.
    pub(in crate::gossip) fn encode(&self) -> Vec<u8> {
        // Nothing in it can fail to be written to memory.
        rmp_serde::to_vec_named(self).unwrap_or_default()
    }

    pub(in crate::gossip) fn decode(bytes: &[u8]) -> Result<Self, rmp_serde::decode::Error> {
        rmp_serde::from_slice(bytes)
    }
}

/// Which item replaces which, for foca. It only ever sees what this agent gives it to spread: `Datagram` takes the
/// items out of what arrives.
#[derive(Default)]
pub(in crate::gossip) struct BroadcastClassifier {
    /// User events that were spread until now.
    events: usize,
}

/// What an item is about.
#[derive(PartialEq)]
pub(in crate::gossip) enum BroadcastKey {
    Tags(NodeName),
    Leave(NodeName),
    /// A user event, by its number modulo [`EVENT_BROADCASTS_MAX`]: so many wait at most, and a new one replaces the
    /// oldest.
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
