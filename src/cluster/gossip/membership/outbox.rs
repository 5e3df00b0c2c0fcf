//! What foca asks of its surroundings → actions and timers of the pool.

use std::collections::BTreeMap;
use std::time::Duration;

use foca::{Notification, Runtime, Timer};
use lictor_base::model::name::NodeName;
use lictor_base::model::time::Now;

use crate::gossip::identity::MemberIdentity;
use crate::gossip::membership::Action;
use crate::gossip::wire::Mark;

/// What is to be done, now or later.
pub(super) struct Outbox {
    mark: Mark,
    /// The moment of the call that foca answers.
    pub(super) now: Now,
    pub(super) actions: Vec<Action>,
    pub(super) timers: Timers,
    /// Members that foca suspects since the last look.
    pub(super) suspects: Vec<MemberIdentity>,
    /// Members that came, went or changed since the last look.
    pub(super) changed: Vec<MemberIdentity>,
    /// So may have all others.
    pub(super) has_changed: bool,
    /// foca heard that this agent counts as dead.
    pub(super) is_defunct: bool,
}

/// What is due later.
pub(super) enum Due {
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
    Suspicion(foca::Member<MemberIdentity>),
    /// Probe the members that reply only over TCP.
    TestUdp,
    /// Ask for the tags of new members, if they did not come.
    FetchTags,
    /// See whether the agent is there that has the name or node id of this one.
    Look,
    /// Tell those that did not confirm it that this agent leaves.
    Goodbye,
    /// Look for members of an earlier run.
    Rejoin,
    /// Write the members down.
    Remember,
    /// Forget members that are gone for long.
    Forget,
}

/// Moments and what is due at them, in that order.
#[derive(Default)]
pub(super) struct Timers {
    queue: BTreeMap<(Now, u64), Due>,
    /// Keeps those of one moment in the order in which they were set.
    count: u64,
}

impl Outbox {
    pub(super) fn new(mark: Mark, now: Now) -> Self {
        Self {
            mark,
            now,
            actions: Vec::new(),
            timers: Timers::default(),
            suspects: Vec::new(),
            changed: Vec::new(),
            has_changed: true,
            is_defunct: false,
        }
    }

    pub(super) fn mark(&self) -> Mark {
        self.mark
    }

    pub(super) fn remind(&mut self, due: Due, after: Duration) {
        self.timers.put(self.now.after(after), due);
    }
}

impl Runtime<MemberIdentity> for Outbox {
    fn notify(&mut self, notification: Notification<'_, MemberIdentity>) {
        match notification {
            Notification::MemberUp(member)
            | Notification::MemberDown(member)
            | Notification::Rename(_, member) => self.changed.push(member.clone()),
            Notification::Defunct => (self.is_defunct, self.has_changed) = (true, true),
            _ => self.has_changed = true,
        }
    }

    fn send_to(&mut self, to: MemberIdentity, message: &[u8]) {
        self.actions.push(Action::Send { to: to.address, datagram: self.mark.wrap(message) });
    }

    fn submit_after(&mut self, timer: Timer<MemberIdentity>, after: Duration) {
        if let Timer::ChangeSuspectToDown { member_id, .. } = &timer {
            self.suspects.push(member_id.clone());
        }
        self.remind(Due::Swim(timer), after);
    }
}

impl Timers {
    fn put(&mut self, moment: Now, due: Due) {
        self.queue.insert((moment, self.count), due);
        self.count += 1;
    }

    pub(super) fn next(&self) -> Option<Now> {
        self.queue.first_key_value().map(|((moment, _), _)| *moment)
    }

    pub(super) fn pop(&mut self, now: Now) -> Option<Due> {
        let first = self.queue.first_entry()?;
        (first.key().0 <= now).then(|| first.remove())
    }

    pub(super) fn clear(&mut self) {
        self.queue.clear();
    }

    /// Moves all timers, where the process did not run for a while: others had no chance to be heard meanwhile, so the
    /// time does not count against them.
    pub(super) fn forgive_pause(&mut self, now: Now) {
        let Some(late) = self.next().map(|moment| now.since(moment)) else { return };
        if late < PAUSE_MIN {
            return;
        }
        let queue = std::mem::take(&mut self.queue).into_iter();
        self.queue =
            queue.map(|((moment, number), due)| ((moment.after(late), number), due)).collect();
    }
}

/// A timer that is this late means that the process was stopped, or the machine overloaded.
const PAUSE_MIN: Duration = Duration::from_millis(250);
