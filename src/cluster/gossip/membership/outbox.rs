//! Implements foca's `Runtime` by collecting its output as actions and timers.

use std::collections::BTreeMap;
use std::time::Duration;

use foca::{Codec as _, Message, Notification, Runtime, Timer};
use lictor_base::model::name::NodeName;
use lictor_base::model::time::Now;

use crate::gossip::identity::MemberIdentity;
use crate::gossip::membership::GossipAction;
use crate::gossip::membership::budget::{INDIRECT_PROBE_BYTES, TrafficBudget, Urgency};
use crate::gossip::wire::{DatacenterHash, SwimCodec};

/// Collects the actions, timers and notifications produced by foca and the membership state
/// machine.
pub(super) struct SwimOutbox {
    datacenter_hash: DatacenterHash,
    /// The current time, as passed to the `Membership` method that is running.
    pub(super) now: Now,
    pub(super) actions: Vec<GossipAction>,
    pub(super) budget: TrafficBudget,
    pub(super) timers: TimerQueue,
    /// Members that foca has started to suspect since this list was last drained.
    pub(super) suspects: Vec<MemberIdentity>,
    /// Members that have joined, gone down or changed since this list was last drained.
    pub(super) changed: Vec<MemberIdentity>,
    /// Set if any member may have changed, so that the whole member list must be rebuilt from
    /// foca's SWIM state.
    pub(super) needs_full_refresh: bool,
    /// Set when foca learns that this agent was declared dead.
    pub(super) is_defunct: bool,
}

pub(super) enum TimerEvent {
    Swim(Timer<MemberIdentity>),
    /// Exchange state with a random member.
    Sync,
    /// Exchange member lists with a random member once, shortly after joining or rejoining, to
    /// recover any missed broadcasts.
    CatchUp,
    /// Look for missed updates, shortly after failed members have returned.
    Merged,
    /// Try to reach a failed member.
    Reconnect,
    /// Run the next round of the liveness check with this number.
    Check(NodeName, u64),
    /// Ping the live members that have answered neither over UDP nor over TCP.
    TestUnreachable,
    /// Ping the members that reply only over TCP, to test whether UDP to them is blocked.
    TestUdp,
    /// Request the tags of new members, if no broadcast has delivered them.
    FetchTags,
    /// Send this agent's tags directly to the servers.
    DeliverTags,
    /// Check whether the agent with this agent's name or node ID is alive.
    PollRival,
    /// Resend the leave notice to members that have not acknowledged it.
    AnnounceLeave,
    /// Contact the members saved by the previous run of this agent.
    Rejoin,
    /// Persist the member list.
    SaveMembers,
    /// Remove failed and left members whose retention period has expired.
    Reap,
}

/// Pending timers, ordered by deadline.
#[derive(Default)]
pub(super) struct TimerQueue {
    queue: BTreeMap<(Now, u64), TimerEvent>,
    /// Tie-breaker that keeps timers with the same deadline in insertion order.
    next_sequence: u64,
}

impl SwimOutbox {
    pub(super) fn new(datacenter_hash: DatacenterHash, probe_period: Duration, now: Now) -> Self {
        Self {
            datacenter_hash,
            now,
            actions: Vec::new(),
            budget: TrafficBudget::new(probe_period, now),
            timers: TimerQueue::default(),
            suspects: Vec::new(),
            changed: Vec::new(),
            needs_full_refresh: true,
            is_defunct: false,
        }
    }

    pub(super) fn datacenter_hash(&self) -> DatacenterHash {
        self.datacenter_hash
    }

    pub(super) fn can_afford(&self, urgency: Urgency) -> bool {
        self.budget.allows(urgency, self.now)
    }

    pub(super) fn charge(&mut self, bytes: usize) {
        self.budget.charge(bytes, self.now);
    }

    /// Sends a message regardless of the budget.
    pub(super) fn send(&mut self, to: &MemberIdentity, message: &[u8]) {
        let datagram = self.datacenter_hash.build_datagram(message);
        self.actions.push(GossipAction::Send { to: to.address, datagram });
    }

    pub(super) fn schedule(&mut self, event: TimerEvent, delay: Duration) {
        self.timers.insert(self.now.after(delay), event);
    }
}

impl Runtime<MemberIdentity> for SwimOutbox {
    fn notify(&mut self, notification: Notification<'_, MemberIdentity>) {
        match notification {
            Notification::MemberUp(member)
            | Notification::MemberDown(member)
            | Notification::Rename(_, member) => self.changed.push(member.clone()),
            Notification::Defunct => (self.is_defunct, self.needs_full_refresh) = (true, true),
            _ => self.needs_full_refresh = true,
        }
    }

    fn send_to(&mut self, to: MemberIdentity, message: &[u8]) {
        let mut updates = message;
        let Ok(header) = SwimCodec.decode_header(&mut updates) else { return };
        let is_affordable = self.can_afford(Urgency::Normal);
        let header_bytes = message.len() - updates.len();
        match header.message {
            // foca gossips whenever it hears a suspicion of this agent, even a refuted one.
            Message::Gossip if !is_affordable => return,
            Message::Gossip => self.charge(header_bytes),
            Message::Ping(_) => self.budget.record_probe(self.now),
            Message::PingReq { .. } => self.charge(INDIRECT_PROBE_BYTES),
            _ => {}
        }
        if is_affordable || updates.is_empty() {
            self.charge(updates.len());
            self.send(&to, message);
        } else {
            // The count of updates stays, because a coordinate may be appended after it.
            self.send(&to, &[message.split_at(header_bytes).0, &0_u16.to_be_bytes()].concat());
        }
    }

    fn submit_after(&mut self, timer: Timer<MemberIdentity>, delay: Duration) {
        match timer {
            // The liveness check decides when a suspicion times out.
            Timer::ChangeSuspectToDown { member_id, .. } => self.suspects.push(member_id),
            Timer::ProbeRandomMember(_) | Timer::SendIndirectProbe { .. } => {
                self.schedule(TimerEvent::Swim(timer), delay * self.budget.probe_slowdown());
            }
            timer => self.schedule(TimerEvent::Swim(timer), delay),
        }
    }
}

impl TimerQueue {
    fn insert(&mut self, deadline: Now, event: TimerEvent) {
        self.queue.insert((deadline, self.next_sequence), event);
        self.next_sequence += 1;
    }

    pub(super) fn next_deadline(&self) -> Option<Now> {
        self.queue.first_key_value().map(|((deadline, _), _)| *deadline)
    }

    pub(super) fn pop_expired(&mut self, now: Now) -> Option<TimerEvent> {
        let first = self.queue.first_entry()?;
        (first.key().0 <= now).then(|| first.remove())
    }

    pub(super) fn clear(&mut self) {
        self.queue.clear();
    }

    /// Postpones all timers if the process was paused. Replies could not be received during the
    /// pause, so it must not count towards timeouts.
    pub(super) fn postpone_after_process_pause(&mut self, now: Now) {
        let Some(late) = self.next_deadline().map(|deadline| now.since(deadline)) else { return };
        if late < PAUSE_MIN {
            return;
        }
        let queue = std::mem::take(&mut self.queue).into_iter();
        self.queue = queue
            .map(|((deadline, sequence), event)| ((deadline.after(late), sequence), event))
            .collect();
    }
}

/// A timer that fires this late indicates that the process was stopped or the host overloaded.
const PAUSE_MIN: Duration = Duration::from_millis(250);
