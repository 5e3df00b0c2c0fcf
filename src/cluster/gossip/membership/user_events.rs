//! User events from this agent and others → each of them once.
//!
//! Agents repeat an event to each other until all have it. Each agent therefore remembers the latest events by Lamport
//! time and id, and takes all that are older for events that it has seen.

use std::collections::BTreeSet;
use std::time::Duration;

use lictor_base::model::limits::{EVENT_BYTES_MAX, EVENTS_SEEN_MAX};
use lictor_base::model::time::Now;

use crate::gossip::membership::outbox::SwimOutbox;
use crate::gossip::membership::{GossipAction, Swim};
use crate::gossip::wire::WireUserEvent;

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
    pub(super) fn lamport_time(&self) -> u64 {
        self.clock
    }

    /// Takes over the time of another agent.
    pub(super) fn witness_time(&mut self, time: u64, now: Now) {
        if !self.is_plausible_time(time) {
            return;
        }
        self.clock = self.clock.max(time);
        // Where several agents start at one time, the first that one of them hears of may know as little.
        if now.since(*self.joined_at.get_or_insert(now)) <= JOIN_WINDOW {
            self.seen_until = self.seen_until.max(time.saturating_sub(1));
        }
    }

    /// Broadcasts an event of this agent, and returns the Lamport time assigned to it.
    pub(super) fn fire(&mut self, mut event: WireUserEvent, swim: &mut Swim) -> u64 {
        event.lamport_time = self.lamport_time();
        self.mark_seen(event.lamport_time, event.id);
        broadcast_event(&event, swim);
        event.lamport_time
    }

    /// Delivers and rebroadcasts an event from another agent, unless it is a duplicate.
    pub(super) fn receive(
        &mut self,
        event: WireUserEvent,
        swim: &mut Swim,
        outbox: &mut SwimOutbox,
    ) {
        if self.accept_event(event.lamport_time, event.id) {
            broadcast_event(&event, swim);
            outbox.actions.push(GossipAction::DeliverEvent(event));
        }
    }

    /// Notes an event of another agent; whether it is a new one.
    fn accept_event(&mut self, time: u64, id: u128) -> bool {
        self.joined_at.is_some()
            && self.seen_until < time
            && self.is_plausible_time(time)
            && self.mark_seen(time, id)
    }

    fn mark_seen(&mut self, time: u64, id: u128) -> bool {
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
    fn is_plausible_time(&self, time: u64) -> bool {
        time < self.clock.saturating_add(TIME_JUMP_MAX)
    }
}

fn broadcast_event(event: &WireUserEvent, swim: &mut Swim) {
    let bytes = event.encode();
    // An event that is fired in an empty pool must not reach agents that join later.
    if bytes.len() <= EVENT_BYTES_MAX && 0 < swim.num_members() {
        // It fails only for items that are too long for any datagram.
        let _ = swim.add_broadcast(&bytes);
    }
}

/// How long an agent that joins takes all events for old that others have seen. It covers the answer of the agent that
/// was asked first, and ends before `TAGS_WAIT`, after which more of them speak of events that are still under way.
const JOIN_WINDOW: Duration = Duration::from_millis(200);

/// How far the time of another agent may be ahead.
const TIME_JUMP_MAX: u64 = 1 << 40;
