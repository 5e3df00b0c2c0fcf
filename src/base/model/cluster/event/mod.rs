//! Defines user events: a name, a small payload, and a filter that selects the receiving agents.

use std::fmt;

use crate::model::limits::{EVENT_BYTES_MAX, EVENT_REGEX_BYTES_MAX};
use crate::util::pattern::{Pattern, PatternError};

#[derive(Clone, Debug)]
pub struct UserEvent {
    /// The event's UUID.
    pub id: u128,
    pub name: String,
    /// Arbitrary bytes; may be empty.
    pub payload: Vec<u8>,
    pub filter: EventFilter,
    /// Lamport timestamp, or 0 if the event has not been fired yet. An agent that has seen this
    /// event gives its own later events a greater timestamp.
    pub lamport_time: u64,
}

/// Selects the agents that receive an event. All patterns that are set must match; they are
/// unanchored.
#[derive(Clone, Debug, Default)]
pub struct EventFilter {
    node: Option<Pattern>,
    /// Must match one of the agent's services.
    service: Option<Pattern>,
    /// Must match one of the tags of the matching service.
    tag: Option<Pattern>,
}

/// An error that prevents an event from being fired. The messages match Consul's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EventError {
    NoName,
    /// The event has a tag filter but no service filter.
    TagWithoutService,
    /// A filter is not a valid regular expression.
    InvalidPattern {
        /// Name of the invalid filter, such as `node`.
        field: &'static str,
        error: PatternError,
    },
    /// The event does not fit in a gossip datagram alongside other messages.
    TooLarge,
}

impl fmt::Display for EventError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoName => out.write_str("Missing name"),
            Self::TagWithoutService => {
                out.write_str("Cannot provide tag filter without service filter")
            }
            Self::InvalidPattern { field, error } => {
                write!(out, "Invalid {field} filter: {error}")
            }
            Self::TooLarge => write!(
                out,
                "user event exceeds configured limit of {EVENT_BYTES_MAX} bytes before encoding"
            ),
        }
    }
}

impl std::error::Error for EventError {}

impl EventFilter {
    /// Compiles the filter patterns. An empty string means no filter.
    ///
    /// # Errors
    /// Returns an error if a pattern is invalid, or if `tag` is set without `service`.
    pub fn new(node: &str, service: &str, tag: &str) -> Result<Self, EventError> {
        if !tag.is_empty() && service.is_empty() {
            return Err(EventError::TagWithoutService);
        }
        let node = compile_pattern("node", node)?;
        let service = compile_pattern("service", service)?;
        Ok(Self { node, service, tag: compile_pattern("tag", tag)? })
    }

    /// Returns the node pattern, or an empty string if there is none.
    #[must_use]
    pub fn node(&self) -> &str {
        pattern_str(self.node.as_ref())
    }

    /// Returns the service pattern, or an empty string if there is none.
    #[must_use]
    pub fn service(&self) -> &str {
        pattern_str(self.service.as_ref())
    }

    /// Returns the tag pattern, or an empty string if there is none.
    #[must_use]
    pub fn tag(&self) -> &str {
        pattern_str(self.tag.as_ref())
    }

    #[must_use]
    pub fn matches_node(&self, name: &str) -> bool {
        self.node.as_ref().is_none_or(|pattern| pattern.is_match(name))
    }

    /// Returns whether the event is only for agents that have a matching service.
    #[must_use]
    pub fn has_service_filter(&self) -> bool {
        self.service.is_some()
    }

    pub fn matches_service<'a>(&self, name: &str, tags: impl IntoIterator<Item = &'a str>) -> bool {
        self.service.as_ref().is_none_or(|pattern| pattern.is_match(name))
            && self
                .tag
                .as_ref()
                .is_none_or(|tag| tags.into_iter().any(|candidate| tag.is_match(candidate)))
    }
}

impl UserEvent {
    /// Creates an event that has not been fired yet.
    ///
    /// # Errors
    /// Returns an error if the name is empty or the event is too large.
    pub fn new(
        id: u128,
        name: &str,
        payload: Vec<u8>,
        filter: EventFilter,
    ) -> Result<Self, EventError> {
        if name.is_empty() {
            return Err(EventError::NoName);
        }
        let event = Self { id, name: name.to_owned(), payload, filter, lamport_time: 0 };
        if EVENT_BYTES_MAX < event.serf_message_size() {
            return Err(EventError::TooLarge);
        }
        Ok(event)
    }

    /// Returns the value that blocking queries on the event list use as their index: the XOR of the
    /// two halves of the event's UUID. It is never 0, and a later event may have a lower value.
    #[must_use]
    pub fn blocking_query_index(&self) -> u64 {
        let bytes = self.id.to_be_bytes();
        let halves = bytes.as_chunks::<8>().0.iter().map(|half| u64::from_be_bytes(*half));
        halves.fold(0, |index, half| index ^ half).max(1)
    }

    /// Returns the size in bytes that the event would have in Consul's gossip (Serf). There the
    /// name is encoded twice, in Serf's envelope and in Consul's payload, and the other fields add
    /// `FRAME_BYTES`.
    fn serf_message_size(&self) -> usize {
        let filter = [self.filter.node(), self.filter.service(), self.filter.tag()];
        let non_empty = filter.into_iter().filter(|text| !text.is_empty());
        let filters: usize = non_empty.map(|text| text.len() + FILTER_FRAME_BYTES).sum();
        self.name.len() * 2 + self.payload.len() + filters + FRAME_BYTES
    }
}

fn compile_pattern(field: &'static str, text: &str) -> Result<Option<Pattern>, EventError> {
    let pattern = (!text.is_empty()).then(|| Pattern::new(text, EVENT_REGEX_BYTES_MAX));
    pattern.transpose().map_err(|error| EventError::InvalidPattern { field, error })
}

fn pattern_str(pattern: Option<&Pattern>) -> &str {
    pattern.map_or("", Pattern::as_str)
}

/// Size of an event message without its name, payload and filters, as measured on Consul 1.8.7.
const FRAME_BYTES: usize = 96;

/// Encoding overhead of each filter pattern.
const FILTER_FRAME_BYTES: usize = 4;

#[cfg(test)]
mod tests;
