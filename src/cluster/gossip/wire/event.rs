//! Encodes user events so that they can be piggybacked on gossip datagrams.

use bytes::Bytes;
use lictor_base::model::cluster::event::{EventError, EventFilter, UserEvent};
use serde::{Deserialize, Serialize};

/// The wire format of a `UserEvent`. Filters remain strings, so that agents can forward an event
/// without compiling them.
///
/// The fields `node`, `service` and `tag` hold a pattern's translation if it has one, because
/// agents older than 0.19.0 drop an event with a pattern that they cannot compile. Those agents
/// omit the `original_…` fields when they forward an event, which changes only how it is listed.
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
        let [node, service, tag] = filter.translations();
        Self {
            id: *id,
            lamport_time: *lamport_time,
            name: name.clone(),
            payload: Bytes::copy_from_slice(payload),
            node: node.unwrap_or(filter.node()).to_owned(),
            service: service.unwrap_or(filter.service()).to_owned(),
            tag: tag.unwrap_or(filter.tag()).to_owned(),
            original_node: node.map(|_| filter.node().to_owned()),
            original_service: service.map(|_| filter.service().to_owned()),
            original_tag: tag.map(|_| filter.tag().to_owned()),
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
    fn older_agents_receive_patterns_that_they_can_compile() {
        let filter = EventFilter::new(r"^[\w-.]+$", "web", "{id}").unwrap();
        let sent = WireUserEvent::new(&UserEvent::new(1, "e", Vec::new(), filter).unwrap());
        assert_eq!(
            [&sent.node, &sent.service, &sent.tag],
            [r"^[[:word:]\-\.]+$", "web", r"\{id\}"]
        );
        let filter = WireUserEvent::decode(&sent.encode()).unwrap().to_event().unwrap().filter;
        assert_eq!([filter.node(), filter.service(), filter.tag()], [r"^[\w-.]+$", "web", "{id}"]);
    }

    #[test]
    fn largest_event_with_translations_can_be_broadcast() {
        let text = "{".repeat(40);
        let filter = EventFilter::new(&text, &text, &text).unwrap();
        let create = |bytes| UserEvent::new(u128::MAX, "e", vec![0; bytes], filter.clone()).ok();
        let largest = (0..EVENT_BYTES_MAX).rev().find_map(create).unwrap();
        let sent = WireUserEvent::new(&UserEvent { lamport_time: u64::MAX, ..largest });
        assert!(sent.encode().len() <= EVENT_BYTES_MAX);
    }
}
