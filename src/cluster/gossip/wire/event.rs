//! Encodes user events so that they can be piggybacked on gossip datagrams.

use bytes::Bytes;
use lictor_base::model::cluster::event::{EventError, EventFilter, UserEvent};
use serde::{Deserialize, Serialize};

/// The wire format of a `UserEvent`. Filters remain strings, so that agents can forward an event
/// without compiling them.
///
/// It must not have a field named `n`: versions that predate user events would then mistake it for
/// a `MemberBroadcast` instead of dropping it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::gossip) struct WireUserEvent {
    #[serde(rename = "e")]
    pub(in crate::gossip) id: u128,
    #[serde(rename = "c")]
    pub(in crate::gossip) lamport_time: u64,
    #[serde(rename = "w")]
    name: String,
    #[serde(rename = "b", default, skip_serializing_if = "Bytes::is_empty")]
    payload: Bytes,
    #[serde(rename = "fn", default, skip_serializing_if = "String::is_empty")]
    node: String,
    #[serde(rename = "fs", default, skip_serializing_if = "String::is_empty")]
    service: String,
    #[serde(rename = "ft", default, skip_serializing_if = "String::is_empty")]
    tag: String,
}

impl WireUserEvent {
    pub(in crate::gossip) fn new(event: &UserEvent) -> Self {
        let UserEvent { id, name, payload, filter, lamport_time } = event;
        Self {
            id: *id,
            lamport_time: *lamport_time,
            name: name.clone(),
            payload: Bytes::copy_from_slice(payload),
            node: filter.node().to_owned(),
            service: filter.service().to_owned(),
            tag: filter.tag().to_owned(),
        }
    }

    /// Converts to a `UserEvent`. This compiles the filters, which can take milliseconds.
    pub(in crate::gossip) fn to_event(&self) -> Result<UserEvent, EventError> {
        let filter = EventFilter::new(&self.node, &self.service, &self.tag)?;
        let event = UserEvent::new(self.id, &self.name, self.payload.to_vec(), filter)?;
        Ok(UserEvent { lamport_time: self.lamport_time, ..event })
    }

    pub(in crate::gossip) fn encode(&self) -> Vec<u8> {
        // Serializing into a `Vec` cannot fail.
        rmp_serde::to_vec_named(self).unwrap_or_default()
    }

    pub(in crate::gossip) fn decode(bytes: &[u8]) -> Result<Self, rmp_serde::decode::Error> {
        rmp_serde::from_slice(bytes)
    }
}
