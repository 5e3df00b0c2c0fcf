//! User events: `/v1/event/*`.

use lictor_base::model::event::UserEvent;
use serde::Serialize;
use uuid::Uuid;

use crate::json::kv::Base64OrNull;

#[derive(Serialize)]
pub(crate) struct EventJson<'a> {
    /// Its UUID.
    #[serde(rename = "ID")]
    id: String,
    /// What it is called.
    #[serde(rename = "Name")]
    name: &'a str,
    /// What it carries, in base64; `null` for nothing.
    #[serde(rename = "Payload")]
    payload: Base64OrNull<'a>,
    /// The nodes that it is for.
    #[serde(rename = "NodeFilter")]
    node_filter: &'a str,
    /// The services that it is for.
    #[serde(rename = "ServiceFilter")]
    service_filter: &'a str,
    /// The tags that it is for.
    #[serde(rename = "TagFilter")]
    tag_filter: &'a str,
    /// The version of the message.
    #[serde(rename = "Version")]
    version: u8,
    /// When it was fired, in Lamport's time.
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
