//! Serializes user events for `/v1/event/*`.

use lictor_base::model::cluster::event::UserEvent;
use serde::Serialize;
use uuid::Uuid;

use crate::json::kv::Base64OrNull;

#[derive(Serialize)]
pub(crate) struct EventJson<'a> {
    #[serde(rename = "ID")]
    id: String,
    #[serde(rename = "Name")]
    name: &'a str,
    #[serde(rename = "Payload")]
    payload: Base64OrNull<'a>,
    /// Pattern that selects the target nodes by name.
    #[serde(rename = "NodeFilter")]
    node_filter: &'a str,
    /// Pattern that selects the target nodes by service.
    #[serde(rename = "ServiceFilter")]
    service_filter: &'a str,
    /// Pattern that selects the target nodes by service tag.
    #[serde(rename = "TagFilter")]
    tag_filter: &'a str,
    /// The message format version.
    #[serde(rename = "Version")]
    version: u8,
    /// The Lamport time at which the event was fired.
    #[serde(rename = "LTime")]
    lamport_time: u64,
}

impl<'a> EventJson<'a> {
    pub(crate) fn new(event: &'a UserEvent) -> Self {
        Self {
            id: Uuid::from_u128(event.id).to_string(),
            name: &event.name,
            payload: Base64OrNull(&event.payload),
            node_filter: event.filter.node(),
            service_filter: event.filter.service(),
            tag_filter: event.filter.tag(),
            version: 1,
            lamport_time: event.lamport_time,
        }
    }
}
