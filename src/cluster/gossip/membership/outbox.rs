//! What foca asks of its surroundings → actions and timers of the pool.

use std::collections::BTreeMap;
use std::time::Duration;

use foca::{Notification, Runtime, Timer};
use lictor_base::model::name::NodeName;
use lictor_base::model::time::Now;

use crate::gossip::identity::MemberIdentity;
use crate::gossip::membership::GossipAction;
use crate::gossip::wire::DatacenterHash;

/// What is to be done, now or later.
pub(super) struct SwimOutbox {
    datacenter_hash: DatacenterHash,
    /// The moment of the call that foca answers.
    pub(super) now: Now,
    pub(super) actions: Vec<GossipAction>,
    pub(super) timers: TimerQueue,
    /// Members that foca suspects since the last look.
    pub(super) suspects: Vec<MemberIdentity>,
    /// Members that came, went or changed since the last look.
    pub(super) changed: Vec<MemberIdentity>,
    /// So may have all others.
    pub(super) needs_full_refresh: bool,
    /// foca heard that this agent counts as dead.
    pub(super) is_defunct: bool,
}

/// What is due later.
pub(super) enum TimerEvent {
    Swim(Timer<MemberIdentity>),
    /// Exchange states with any member.
    Sync,
    /// The same once, after this agent joined.
    CatchUp,
    /// Try a failed member.
    Reconnect,
    /// Ask a member that did not answer again.
    Recheck(NodeName),
    /// Declare a member dead, if it is still suspected in this incarnation.
    SuspicionTimeout(foca::Member<MemberIdentity>),
    /// Probe the members that reply only over TCP.
    TestUdp,
    /// Ask for the tags of new members, if they did not come.
    FetchTags,
    /// See whether the agent is there that has the name or node id of this one.
    PollRival,
    /// Tell those that did not confirm it that this agent leaves.
    AnnounceLeave,
    /// Look for members of an earlier run.
    Rejoin,
    /// Write the members down.
    SaveMembers,
    /// Forget members that are gone for long.
    Reap,
}

/// Moments and what is due at them, in that order.
#[derive(Default)]
pub(super) struct TimerQueue {
    queue: BTreeMap<(Now, u64), TimerEvent>,
    /// Keeps those of one moment in the order in which they were set.
    next_sequence: u64,
}

impl SwimOutbox {
    pub(super) fn new(datacenter_hash: DatacenterHash, now: Now) -> Self {
        Self {
            datacenter_hash,
            now,
            actions: Vec::new(),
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
        self.actions.push(GossipAction::Send {
            to: to.address,
            datagram: self.datacenter_hash.wrap_message(message),
        });
    }

    fn submit_after(&mut self, timer: Timer<MemberIdentity>, delay: Duration) {
        if let Timer::ChangeSuspectToDown { member_id, .. } = &timer {
            self.suspects.push(member_id.clone());
        }
        self.schedule(TimerEvent::Swim(timer), delay);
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

    /// Moves all timers, where the process did not run for a while: others had no chance to be heard meanwhile, so the
    /// time does not count against them.
    pub(super) fn compensate_for_pause(&mut self, now: Now) {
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

/// A timer that is this late means that the process was stopped, or the machine overloaded.
const PAUSE_MIN: Duration = Duration::from_millis(250);
