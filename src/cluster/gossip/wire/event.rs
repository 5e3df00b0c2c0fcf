//! Encodes user events so that they can be piggybacked on gossip datagrams.

use bytes::Bytes;
use lictor_base::model::cluster::event::{EventError, EventFilter, UserEvent};
use serde::{Deserialize, Serialize};

/// The wire format of a `UserEvent`. Filters remain strings, so that agents can forward an event
/// without compiling them.
///
/// Version 0.19.0 may put a translation of a pattern into `node`, `service` or `tag`, and the pattern
/// itself into the `original_…` field.
///
/// It must not have a field named `n`, or it would be mistaken for a `MemberBroadcast`.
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
    #[serde(rename = "on", default, skip_serializing_if = "Option::is_none")]
    original_node: Option<String>,
    #[serde(rename = "os", default, skip_serializing_if = "Option::is_none")]
    original_service: Option<String>,
    #[serde(rename = "ot", default, skip_serializing_if = "Option::is_none")]
    original_tag: Option<String>,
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
            original_node: None,
            original_service: None,
            original_tag: None,
        }
    }

    /// Converts to a `UserEvent`. This compiles the filters, which can take milliseconds.
    pub(in crate::gossip) fn to_event(&self) -> Result<UserEvent, EventError> {
        let filter = EventFilter::new(
            self.original_node.as_ref().unwrap_or(&self.node),
            self.original_service.as_ref().unwrap_or(&self.service),
            self.original_tag.as_ref().unwrap_or(&self.tag),
        )?;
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

#[cfg(test)]
mod tests {
    use lictor_base::model::cluster::event::{EventFilter, UserEvent};
    use lictor_base::model::limits::EVENT_BYTES_MAX;

    use super::WireUserEvent;

    #[test]
    fn original_pattern_takes_precedence_over_its_translation() {
        let filter = EventFilter::new("", "web", "").unwrap();
        let sent = WireUserEvent {
            node: r"(?-u:\b)\{".to_owned(),
            original_node: Some(r"\b{".to_owned()),
            ..WireUserEvent::new(&UserEvent::new(1, "e", Vec::new(), filter).unwrap())
        };
        let filter = WireUserEvent::decode(&sent.encode()).unwrap().to_event().unwrap().filter;
        assert_eq!([filter.node(), filter.service()], [r"\b{", "web"]);
    }

    #[test]
    fn largest_event_can_be_broadcast() {
        let text = "{".repeat(40);
        let filter = EventFilter::new(&text, &text, &text).unwrap();
        let create = |bytes| UserEvent::new(u128::MAX, "e", vec![0; bytes], filter.clone()).ok();
        let largest = (0..EVENT_BYTES_MAX).rev().find_map(create).unwrap();
        let sent = WireUserEvent::new(&UserEvent { lamport_time: u64::MAX, ..largest });
        assert!(sent.encode().len() <= EVENT_BYTES_MAX);
    }
}
