//! Members that do not answer × what a stream to them says → alive or dead.
//!
//! A process that was stopped, or hangs, still has open ports: the kernel takes the connection, and the member gets its
//! time to prove that it is alive. Closed ports mean that no agent is there. They have to stay closed for a moment, in
//! which an agent that restarts opens them again.

use std::collections::BTreeMap;
use std::time::Duration;

use foca::State;
use lictor_base::model::name::NodeName;
use lictor_base::model::time::Now;

use crate::gossip::identity::MemberIdentity;
use crate::gossip::membership::outbox::Due;
use crate::gossip::membership::{Contact, Membership, Purpose};
use crate::gossip::wire::Wanted;

/// Members that are being asked over a stream.
#[derive(Default)]
pub(super) struct LivenessChecks(BTreeMap<NodeName, LivenessCheck>);

struct LivenessCheck {
    identity: MemberIdentity,
    /// Since when its ports are closed.
    refused_since: Option<Now>,
}

/// Whether this agent hears others at all.
pub(super) struct Hearing {
    /// Without a long silence.
    since: Now,
    last: Now,
}

impl Hearing {
    pub(super) fn new(now: Now) -> Self {
        Self { since: now, last: now }
    }

    /// Notes that a datagram came: after a long silence, hearing begins anew.
    pub(super) fn note(&mut self, now: Now, patience: Duration) {
        if self.is_over(now, patience) {
            self.since = now;
        }
        self.last = now;
    }

    /// Whether it was silent for longer than it is in any pool without a fault, and shorter than a member is suspected.
    fn is_over(&self, now: Now, patience: Duration) -> bool {
        patience.mul_f32(0.6) <= now.since(self.last)
    }
}

impl Membership {
    /// Asks a member at once whether it is alive: a connection to it broke.
    pub(in crate::gossip) fn probe(&mut self, name: &NodeName, now: Now) {
        self.outbox.now = now;
        let entry = self.roster.get(name).filter(|entry| entry.is_active());
        if let Some(identity) = entry.and_then(|entry| Some(entry.swim.as_ref()?.id().clone())) {
            self.check(&identity);
        }
    }

    /// Starts to ask a member, unless that is under way.
    pub(super) fn check(&mut self, identity: &MemberIdentity) {
        let known = self.checks.0.get(&identity.name);
        if known.is_some_and(|check| check.identity == *identity) {
            return;
        }
        let check = LivenessCheck { identity: identity.clone(), refused_since: None };
        self.checks.0.insert(identity.name.clone(), check);
        self.ask(identity);
    }

    fn ask(&mut self, identity: &MemberIdentity) {
        // foca does not notify of suspicions, and the member can only refute one that the check includes.
        self.roster.refresh(
            self.swim.iter_membership_state().filter(|it| it.id() == identity),
            self.outbox.now,
        );
        let purpose = Purpose::Check(identity.clone());
        self.exchange(identity.address, Wanted::One(identity.name.clone()), purpose);
    }

    pub(super) fn recheck(&mut self, name: &NodeName) {
        let Some(identity) = self.checks.0.get(name).map(|check| check.identity.clone()) else {
            return;
        };
        match self.swim_member(&identity) {
            Some(member) if member.state() != State::Down => self.ask(&identity),
            _ => drop(self.checks.0.remove(name)),
        }
    }

    pub(super) fn note_check(&mut self, identity: &MemberIdentity, contact: Contact) {
        let now = self.outbox.now;
        let Some(check) = self.checks.0.get_mut(&identity.name) else { return };
        if check.identity != *identity {
            return;
        }
        match contact {
            Contact::Answered => {
                self.checks.0.remove(&identity.name);
                return;
            }
            Contact::Replaced => {
                self.checks.0.remove(&identity.name);
                self.declare(identity, State::Down);
                return;
            }
            Contact::Refused | Contact::HalfClosed => {
                if contact == Contact::Refused {
                    check.refused_since.get_or_insert(now);
                }
                let gone_for = check.refused_since.map(|since| now.since(since));
                if gone_for.is_some_and(|time| GONE_AFTER <= time) {
                    self.checks.0.remove(&identity.name);
                    self.declare(identity, State::Down);
                    return;
                }
                if gone_for.is_none() {
                    self.suspect(identity);
                }
            }
            Contact::Silent => {
                check.refused_since = None;
                self.suspect(identity);
            }
        }
        self.outbox.remind(Due::Recheck(identity.name.clone()), RECHECK_PERIOD);
    }

    /// Suspects a member that SWIM did not find silent yet.
    fn suspect(&mut self, identity: &MemberIdentity) {
        if self.swim_member(identity).is_some_and(|member| member.state() == State::Alive) {
            self.declare(identity, State::Suspect);
            let suspected = self.swim_member(identity).cloned();
            if let Some(member) = suspected {
                self.outbox.remind(Due::Suspicion(member), self.timing.suspicion);
            }
        }
    }

    /// Declares a member dead that did not refute a suspicion: that would have changed its incarnation.
    pub(super) fn end_suspicion(&mut self, suspected: &foca::Member<MemberIdentity>) {
        if self.swim_member(suspected.id()) != Some(suspected) {
            return;
        }
        let (now, patience) = (self.outbox.now, self.timing.suspicion);
        let heard_for = now.since(self.hearing.since);
        if !self.hearing.is_over(now, patience) && heard_for < patience {
            // It gets all of its time, from the moment on when it can be heard.
            let rest = patience.saturating_sub(heard_for);
            return self.outbox.remind(Due::Suspicion(suspected.clone()), rest);
        }
        self.declare(suspected.id(), State::Down);
        // If it hears that, it refutes it.
        self.tell_accused(std::slice::from_ref(suspected.id()));
    }

    /// Has SWIM note a state of a member, and spread it. What an agent believes that hears nobody must not be news to the
    /// others once they hear it again: it was cut off itself, as far as it can know.
    fn declare(&mut self, identity: &MemberIdentity, state: State) {
        let Some(member) = self.swim_member(identity) else { return };
        let member = foca::Member::new(identity.clone(), member.incarnation(), state);
        let is_news = !self.hearing.is_over(self.outbox.now, self.timing.suspicion);
        // It fails only where the member cannot be encoded, and it was before.
        let _ = self.swim.apply_many([member].into_iter(), is_news, &mut self.outbox);
    }

    fn swim_member(&self, identity: &MemberIdentity) -> Option<&foca::Member<MemberIdentity>> {
        self.swim.iter_membership_state().find(|member| member.id() == identity)
    }
}

/// How long the ports of a member are closed before it counts as dead.
const GONE_AFTER: Duration = Duration::from_millis(900);

/// Time between two questions to a member that does not answer.
const RECHECK_PERIOD: Duration = Duration::from_millis(250);
