//! User events from this agent and others → each of them once.
//!
//! Agents repeat an event to each other until all have it. Each agent therefore remembers the latest events by Lamport
//! time and id, and takes all that are older for events that it has seen.

use std::collections::BTreeSet;
use std::time::Duration;

use lictor_base::model::limits::{EVENT_BYTES_MAX, EVENTS_SEEN_MAX};
use lictor_base::model::time::Now;

use crate::gossip::membership::outbox::Outbox;
use crate::gossip::membership::{Action, Swim};
use crate::gossip::wire::EventItem;

/// The user events that went through this agent.
pub(super) struct EventHistory {
    /// Lamport's clock: later than every event that was seen.
    clock: u64,
    /// Times and ids of the latest events.
    seen: BTreeSet<(u64, u128)>,
    /// Events up to this time count as seen: they were forgotten, or fired before this agent joined.
    seen_until: u64,
    /// When another agent first said what time it is. Before that, nobody knows which events are old.
    joined_at: Option<Now>,
}

impl Default for EventHistory {
    fn default() -> Self {
        Self { clock: 1, seen: BTreeSet::new(), seen_until: 0, joined_at: None }
    }
}

impl EventHistory {
    /// What the next event of this agent gets.
    pub(super) fn time(&self) -> u64 {
        self.clock
    }

    /// Takes over the time of another agent.
    pub(super) fn hear_time(&mut self, time: u64, now: Now) {
        if !self.is_possible(time) {
            return;
        }
        self.clock = self.clock.max(time);
        // Where several agents start at one time, the first that one of them hears of may know as little.
        if now.since(*self.joined_at.get_or_insert(now)) <= JOIN_TIME {
            self.seen_until = self.seen_until.max(time.saturating_sub(1));
        }
    }

    /// Broadcasts an event of this agent, and returns the Lamport time assigned to it.
    pub(super) fn fire(&mut self, mut event: EventItem, swim: &mut Swim) -> u64 {
        event.lamport_time = self.time();
        self.remember(event.lamport_time, event.id);
        broadcast(&event, swim);
        event.lamport_time
    }

    /// Delivers and rebroadcasts an event from another agent, unless it is a duplicate.
    pub(super) fn receive(&mut self, event: EventItem, swim: &mut Swim, outbox: &mut Outbox) {
        if self.note(event.lamport_time, event.id) {
            broadcast(&event, swim);
            outbox.actions.push(Action::Deliver(event));
        }
    }

    /// Notes an event of another agent; whether it is a new one.
    fn note(&mut self, time: u64, id: u128) -> bool {
        self.joined_at.is_some()
            && self.seen_until < time
            && self.is_possible(time)
            && self.remember(time, id)
    }

    fn remember(&mut self, time: u64, id: u128) -> bool {
        self.clock = self.clock.max(time.saturating_add(1));
        let is_new = self.seen.insert((time, id));
        if EVENTS_SEEN_MAX < self.seen.len()
            && let Some((time, _)) = self.seen.pop_first()
        {
            self.seen_until = time;
        }
        is_new
    }

    /// Whether so many events may have been fired. A time near the end would leave none for later events.
    fn is_possible(&self, time: u64) -> bool {
        time < self.clock.saturating_add(TIME_JUMP_MAX)
    }
}

fn broadcast(event: &EventItem, swim: &mut Swim) {
    let bytes = event.encode();
    // An event that is fired in an empty pool must not reach agents that join later.
    if bytes.len() <= EVENT_BYTES_MAX && 0 < swim.num_members() {
        // It fails only for items that are too long for any datagram.
        let _ = swim.add_broadcast(&bytes);
    }
}

/// How long an agent that joins takes all events for old that others have seen. It covers the answer of the agent that
/// was asked first, and ends before `TAGS_WAIT`, after which more of them speak of events that are still under way.
const JOIN_TIME: Duration = Duration::from_millis(200);

/// How far the time of another agent may be ahead.
const TIME_JUMP_MAX: u64 = 1 << 40;
