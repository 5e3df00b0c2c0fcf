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
use crate::gossip::membership::outbox::{Due, Outbox};
use crate::gossip::membership::{Contact, Swim};

/// Tracks liveness checks over TCP, and marks members as suspect or down in SWIM. The caller sends the checks.
pub(super) struct FailureDetector {
    /// The running checks.
    checks: BTreeMap<NodeName, LivenessCheck>,
    hearing: Hearing,
    /// How long a member has to refute a suspicion.
    suspicion: Duration,
}

struct LivenessCheck {
    identity: MemberIdentity,
    /// Since when its ports are closed.
    refused_since: Option<Now>,
}

/// Whether this agent hears others at all.
struct Hearing {
    /// Without a long silence.
    since: Now,
    last: Now,
}

impl Hearing {
    fn new(now: Now) -> Self {
        Self { since: now, last: now }
    }

    /// Notes that a datagram came: after a long silence, hearing begins anew.
    fn note(&mut self, now: Now, patience: Duration) {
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

impl FailureDetector {
    pub(super) fn new(suspicion: Duration, now: Now) -> Self {
        Self { checks: BTreeMap::new(), hearing: Hearing::new(now), suspicion }
    }

    /// Records that a datagram arrived from any member.
    pub(super) fn record_datagram(&mut self, now: Now) {
        self.hearing.note(now, self.suspicion);
    }

    /// Registers a liveness check. Returns `false` if one is already running for this identity.
    pub(super) fn start_check(&mut self, identity: &MemberIdentity) -> bool {
        let known = self.checks.get(&identity.name);
        if known.is_some_and(|check| check.identity == *identity) {
            return false;
        }
        let check = LivenessCheck { identity: identity.clone(), refused_since: None };
        self.checks.insert(identity.name.clone(), check);
        true
    }

    /// Returns the identity to check again. Ends the check if the member is down or has a new identity.
    pub(super) fn recheck(&mut self, name: &NodeName, swim: &Swim) -> Option<MemberIdentity> {
        let identity = self.checks.get(name)?.identity.clone();
        if find_member(swim, &identity).is_some_and(|member| member.state() != State::Down) {
            return Some(identity);
        }
        self.checks.remove(name);
        None
    }

    /// Applies the result of one attempt, and schedules the next one unless the check has ended.
    pub(super) fn note_check(
        &mut self,
        identity: &MemberIdentity,
        contact: Contact,
        swim: &mut Swim,
        outbox: &mut Outbox,
    ) {
        let now = outbox.now;
        let Some(check) = self.checks.get_mut(&identity.name) else { return };
        if check.identity != *identity {
            return;
        }
        match contact {
            Contact::Answered => {
                self.checks.remove(&identity.name);
                return;
            }
            Contact::Replaced => {
                self.checks.remove(&identity.name);
                self.declare(identity, State::Down, swim, outbox);
                return;
            }
            Contact::Refused | Contact::HalfClosed => {
                if contact == Contact::Refused {
                    check.refused_since.get_or_insert(now);
                }
                let gone_for = check.refused_since.map(|since| now.since(since));
                if gone_for.is_some_and(|time| GONE_AFTER <= time) {
                    self.checks.remove(&identity.name);
                    self.declare(identity, State::Down, swim, outbox);
                    return;
                }
                if gone_for.is_none() {
                    self.suspect(identity, swim, outbox);
                }
            }
            Contact::Silent => {
                check.refused_since = None;
                self.suspect(identity, swim, outbox);
            }
        }
        outbox.remind(Due::Recheck(identity.name.clone()), RECHECK_PERIOD);
    }

    /// Suspects a member that SWIM did not find silent yet.
    fn suspect(&self, identity: &MemberIdentity, swim: &mut Swim, outbox: &mut Outbox) {
        if find_member(swim, identity).is_some_and(|member| member.state() == State::Alive) {
            self.declare(identity, State::Suspect, swim, outbox);
            let suspected = find_member(swim, identity).cloned();
            if let Some(member) = suspected {
                outbox.remind(Due::Suspicion(member), self.suspicion);
            }
        }
    }

    /// Declares a member dead that did not refute a suspicion: that would have changed its incarnation. Returns
    /// whether the member was declared dead.
    pub(super) fn end_suspicion(
        &self,
        suspected: &foca::Member<MemberIdentity>,
        swim: &mut Swim,
        outbox: &mut Outbox,
    ) -> bool {
        if find_member(swim, suspected.id()) != Some(suspected) {
            return false;
        }
        let (now, patience) = (outbox.now, self.suspicion);
        let heard_for = now.since(self.hearing.since);
        if !self.hearing.is_over(now, patience) && heard_for < patience {
            // It gets all of its time, from the moment on when it can be heard.
            let rest = patience.saturating_sub(heard_for);
            outbox.remind(Due::Suspicion(suspected.clone()), rest);
            return false;
        }
        self.declare(suspected.id(), State::Down, swim, outbox);
        true
    }

    /// Has SWIM note a state of a member, and spread it. What an agent believes that hears nobody must not be news to the
    /// others once they hear it again: it was cut off itself, as far as it can know.
    fn declare(
        &self,
        identity: &MemberIdentity,
        state: State,
        swim: &mut Swim,
        outbox: &mut Outbox,
    ) {
        let Some(member) = find_member(swim, identity) else { return };
        let member = foca::Member::new(identity.clone(), member.incarnation(), state);
        let is_news = !self.hearing.is_over(outbox.now, self.suspicion);
        // It fails only where the member cannot be encoded, and it was before.
        let _ = swim.apply_many([member].into_iter(), is_news, outbox);
    }
}

fn find_member<'a>(
    swim: &'a Swim,
    identity: &MemberIdentity,
) -> Option<&'a foca::Member<MemberIdentity>> {
    swim.iter_membership_state().find(|member| member.id() == identity)
}

/// How long the ports of a member are closed before it counts as dead.
const GONE_AFTER: Duration = Duration::from_millis(900);

/// Time between two questions to a member that does not answer.
const RECHECK_PERIOD: Duration = Duration::from_millis(250);
