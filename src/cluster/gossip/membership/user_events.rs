//! Deduplicates user events, so that each is delivered once.
//!
//! Agents rebroadcast an event until all of them have it. Each agent therefore records the Lamport
//! times and IDs of recent events, and treats all older events as already seen.

use std::collections::BTreeSet;
use std::time::Duration;

use lictor_base::model::limits::{EVENT_BYTES_MAX, EVENTS_SEEN_MAX};
use lictor_base::model::time::Now;

use crate::gossip::membership::outbox::SwimOutbox;
use crate::gossip::membership::{GossipAction, Swim};
use crate::gossip::wire::WireUserEvent;

/// The recent user events that this agent has fired or received, for deduplication.
pub(super) struct EventHistory {
    /// The Lamport clock, which is later than every event seen.
    clock: u64,
    /// The Lamport times and IDs of recent events.
    seen: BTreeSet<(u64, u128)>,
    /// Events up to this Lamport time are treated as seen: they were evicted from the history, or
    /// fired before this agent joined.
    seen_until: u64,
    /// When this agent first received another agent's Lamport time. Until then it accepts no user
    /// events, because it cannot recognize those that were fired before it joined.
    joined_at: Option<Now>,
}

impl Default for EventHistory {
    fn default() -> Self {
        Self { clock: 1, seen: BTreeSet::new(), seen_until: 0, joined_at: None }
    }
}

impl EventHistory {
    /// Returns the Lamport time for this agent's next event.
    pub(super) fn lamport_time(&self) -> u64 {
        self.clock
    }

    /// Advances the clock to the Lamport time reported by another agent.
    pub(super) fn observe_lamport_time(&mut self, time: u64, now: Now) {
        if !self.is_plausible_lamport_time(time) {
            return;
        }
        self.clock = self.clock.max(time);
        // Just after joining, treat events older than the reported Lamport time as fired before the
        // join. Do so for every report within `JOIN_WINDOW` of the first one, because the first may
        // come from an agent that has also just started and whose clock is behind.
        if now.since(*self.joined_at.get_or_insert(now)) <= JOIN_WINDOW {
            self.seen_until = self.seen_until.max(time.saturating_sub(1));
        }
    }

    /// Broadcasts an event of this agent, and returns the Lamport time assigned to it.
    pub(super) fn broadcast_local_event(
        &mut self,
        mut event: WireUserEvent,
        swim: &mut Swim,
    ) -> u64 {
        event.lamport_time = self.lamport_time();
        self.mark_event_seen_if_new(event.lamport_time, event.id);
        broadcast_event(&event, swim);
        event.lamport_time
    }

    /// Delivers and rebroadcasts an event from another agent, unless it is a duplicate.
    pub(super) fn deliver_and_rebroadcast_if_new(
        &mut self,
        event: WireUserEvent,
        swim: &mut Swim,
        outbox: &mut SwimOutbox,
    ) {
        if self.record_event_if_new(event.lamport_time, event.id) {
            broadcast_event(&event, swim);
            outbox.actions.push(GossipAction::DeliverEvent(event));
        }
    }

    /// Records an event from another agent. Returns `true` if it is new.
    fn record_event_if_new(&mut self, time: u64, id: u128) -> bool {
        self.joined_at.is_some()
            && self.seen_until < time
            && self.is_plausible_lamport_time(time)
            && self.mark_event_seen_if_new(time, id)
    }

    fn mark_event_seen_if_new(&mut self, time: u64, id: u128) -> bool {
        self.clock = self.clock.max(time.saturating_add(1));
        let is_new = self.seen.insert((time, id));
        if EVENTS_SEEN_MAX < self.seen.len()
            && let Some((time, _)) = self.seen.pop_first()
        {
            self.seen_until = time;
        }
        is_new
    }

    /// Returns whether a received Lamport time is realistic. A value near `u64::MAX` would exhaust
    /// the clock.
    fn is_plausible_lamport_time(&self, time: u64) -> bool {
        time < self.clock.saturating_add(TIME_JUMP_MAX)
    }
}

fn broadcast_event(event: &WireUserEvent, swim: &mut Swim) {
    let bytes = event.encode();
    // An event fired while this agent is alone must not reach agents that join later.
    if bytes.len() <= EVENT_BYTES_MAX && 0 < swim.num_members() {
        // Fails only if the event does not fit in a datagram.
        let _ = swim.add_broadcast(&bytes);
    }
}

/// For this long after joining, a Lamport time reported by another agent marks all earlier user
/// events as fired before the join, so they are not delivered. It must be shorter than `TAGS_WAIT`,
/// after which this agent requests missing tags: those responses also report Lamport times, and
/// would suppress new events that are still propagating.
const JOIN_WINDOW: Duration = Duration::from_millis(200);
const _: () = assert!(JOIN_WINDOW.as_millis() < super::TAGS_WAIT.as_millis());

/// Maximum amount by which another agent's Lamport time may exceed the local clock.
const TIME_JUMP_MAX: u64 = 1 << 40;
