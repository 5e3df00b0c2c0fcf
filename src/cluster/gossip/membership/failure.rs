//! Decides from TCP liveness checks whether an unresponsive member is alive or dead.
//!
//! A stopped or hung process still has open ports, so the kernel accepts the connection and the
//! member gets the full suspicion timeout to respond. Closed ports mean that no agent is running.
//! They must stay closed for a short grace period, in which a restarting agent can reopen them.

use std::collections::BTreeMap;
use std::time::Duration;

use foca::State;
use lictor_base::model::name::NodeName;
use lictor_base::model::time::Now;

use crate::gossip::identity::MemberIdentity;
use crate::gossip::membership::outbox::{SwimOutbox, TimerEvent};
use crate::gossip::membership::{ExchangeOutcome, Swim};

/// Tracks liveness checks over TCP, and marks members as suspect or down in SWIM. The caller sends
/// the checks.
pub(super) struct FailureDetector {
    checks: BTreeMap<NodeName, LivenessCheck>,
    inbound: InboundActivity,
    /// How long a member has to refute a suspicion.
    suspicion_timeout: Duration,
}

struct LivenessCheck {
    identity: MemberIdentity,
    /// When the member's ports were first found closed.
    refused_since: Option<Now>,
}

/// Tracks whether this agent is receiving datagrams from any member.
struct InboundActivity {
    /// The start of the current period in which datagrams have arrived without a long gap.
    /// Initially the start time of the pool.
    since: Now,
    last: Now,
}

impl InboundActivity {
    fn new(now: Now) -> Self {
        Self { since: now, last: now }
    }

    /// Records a received datagram. After a long gap, this starts a new period of activity.
    fn record_datagram(&mut self, now: Now, suspicion_timeout: Duration) {
        if self.has_no_recent_datagrams(now, suspicion_timeout) {
            self.since = now;
        }
        self.last = now;
    }

    /// Returns whether this agent has received no datagram for longer than is normal in a healthy
    /// pool, which suggests that it is itself cut off. The threshold is shorter than the suspicion
    /// timeout.
    fn has_no_recent_datagrams(&self, now: Now, suspicion_timeout: Duration) -> bool {
        suspicion_timeout.mul_f32(0.6) <= now.since(self.last)
    }
}

impl FailureDetector {
    pub(super) fn new(suspicion_timeout: Duration, now: Now) -> Self {
        Self { checks: BTreeMap::new(), inbound: InboundActivity::new(now), suspicion_timeout }
    }

    /// Records that a datagram arrived from any member.
    pub(super) fn record_datagram(&mut self, now: Now) {
        self.inbound.record_datagram(now, self.suspicion_timeout);
    }

    /// Registers a liveness check. Returns `false` if one is already running for this identity.
    pub(super) fn try_register_liveness_check(&mut self, identity: &MemberIdentity) -> bool {
        let running = self.checks.get(&identity.name);
        if running.is_some_and(|check| check.identity == *identity) {
            return false;
        }
        let check = LivenessCheck { identity: identity.clone(), refused_since: None };
        self.checks.insert(identity.name.clone(), check);
        true
    }

    /// Returns the identity of the member whose liveness check must be repeated. If the member is
    /// down or has a new identity, ends the check and returns `None`.
    pub(super) fn next_member_to_recheck(
        &mut self,
        name: &NodeName,
        swim: &Swim,
    ) -> Option<MemberIdentity> {
        let identity = self.checks.get(name)?.identity.clone();
        if find_member(swim, &identity).is_some_and(|member| member.state() != State::Down) {
            return Some(identity);
        }
        self.checks.remove(name);
        None
    }

    /// Applies the result of one liveness check attempt, and schedules a retry unless the check has
    /// finished.
    pub(super) fn apply_liveness_check_outcome(
        &mut self,
        identity: &MemberIdentity,
        outcome: ExchangeOutcome,
        swim: &mut Swim,
        outbox: &mut SwimOutbox,
    ) {
        let now = outbox.now;
        let Some(check) = self.checks.get_mut(&identity.name) else { return };
        if check.identity != *identity {
            return;
        }
        match outcome {
            ExchangeOutcome::Answered => {
                self.checks.remove(&identity.name);
                return;
            }
            ExchangeOutcome::Replaced => {
                self.checks.remove(&identity.name);
                self.set_member_state(identity, State::Down, swim, outbox);
                return;
            }
            ExchangeOutcome::Refused | ExchangeOutcome::HalfClosed => {
                if outcome == ExchangeOutcome::Refused {
                    check.refused_since.get_or_insert(now);
                }
                let refused_for = check.refused_since.map(|since| now.since(since));
                if refused_for.is_some_and(|time| GONE_AFTER <= time) {
                    self.checks.remove(&identity.name);
                    self.set_member_state(identity, State::Down, swim, outbox);
                    return;
                }
                if refused_for.is_none() {
                    self.mark_suspect(identity, swim, outbox);
                }
            }
            ExchangeOutcome::Silent => {
                check.refused_since = None;
                self.mark_suspect(identity, swim, outbox);
            }
        }
        outbox.schedule(TimerEvent::Recheck(identity.name.clone()), RECHECK_PERIOD);
    }

    /// Marks a member as suspect, unless SWIM has already done so.
    fn mark_suspect(&self, identity: &MemberIdentity, swim: &mut Swim, outbox: &mut SwimOutbox) {
        if find_member(swim, identity).is_some_and(|member| member.state() == State::Alive) {
            self.set_member_state(identity, State::Suspect, swim, outbox);
            let suspected = find_member(swim, identity).cloned();
            if let Some(member) = suspected {
                outbox.schedule(TimerEvent::SuspicionTimeout(member), self.suspicion_timeout);
            }
        }
    }

    /// Declares a suspected member dead, unless it has refuted the suspicion by raising its
    /// incarnation. Returns whether the member was declared dead.
    pub(super) fn declare_dead_unless_refuted(
        &self,
        suspected: &foca::Member<MemberIdentity>,
        swim: &mut Swim,
        outbox: &mut SwimOutbox,
    ) -> bool {
        if find_member(swim, suspected.id()) != Some(suspected) {
            return false;
        }
        let (now, suspicion_timeout) = (outbox.now, self.suspicion_timeout);
        let connected_for = now.since(self.inbound.since);
        if !self.inbound.has_no_recent_datagrams(now, suspicion_timeout)
            && connected_for < suspicion_timeout
        {
            // This agent was itself cut off until recently, so it could not have received a
            // refutation. Count the suspicion timeout from when datagrams started to arrive again.
            let remaining = suspicion_timeout.saturating_sub(connected_for);
            outbox.schedule(TimerEvent::SuspicionTimeout(suspected.clone()), remaining);
            return false;
        }
        self.set_member_state(suspected.id(), State::Down, swim, outbox);
        true
    }

    /// Sets a member's SWIM state and broadcasts the change. The broadcast is skipped if this agent
    /// has not received datagrams recently: it may be cut off itself, and would then report healthy
    /// members as failed when it reconnects.
    fn set_member_state(
        &self,
        identity: &MemberIdentity,
        state: State,
        swim: &mut Swim,
        outbox: &mut SwimOutbox,
    ) {
        let Some(member) = find_member(swim, identity) else { return };
        let member = foca::Member::new(identity.clone(), member.incarnation(), state);
        let should_broadcast =
            !self.inbound.has_no_recent_datagrams(outbox.now, self.suspicion_timeout);
        // Fails only if the member cannot be encoded, and it has been encoded before.
        let _ = swim.apply_many([member].into_iter(), should_broadcast, outbox);
    }
}

fn find_member<'a>(
    swim: &'a Swim,
    identity: &MemberIdentity,
) -> Option<&'a foca::Member<MemberIdentity>> {
    swim.iter_membership_state().find(|member| member.id() == identity)
}

/// Time for which a member's ports must stay closed before it is declared dead.
const GONE_AFTER: Duration = Duration::from_millis(900);

/// Interval between liveness checks of an unresponsive member.
const RECHECK_PERIOD: Duration = Duration::from_millis(250);
