//! Decides whether an unresponsive member is alive or dead.
//!
//! A liveness check contacts the member over TCP, and keeps probing it through witnesses: a server,
//! and a member that this agent can hear. Any reply ends the check, so an agent that reaches only
//! part of the pool declares no member dead. Servers also check the members that others suspect.
//!
//! All checks share the agent's traffic budget. A round that it cannot afford sends nothing, and a
//! verdict needs a minimum of rounds that did.

use std::collections::BTreeMap;
use std::time::Duration;

use foca::{Incarnation, State};
use lictor_base::model::limits::CLOSED_PORT_EXTRA_TIME;
use lictor_base::model::name::NodeName;
use lictor_base::model::time::Now;

use crate::gossip::identity::MemberIdentity;
use crate::gossip::membership::budget::Urgency;
use crate::gossip::membership::outbox::{SwimOutbox, TimerEvent};
use crate::gossip::membership::roster::MemberRoster;
use crate::gossip::membership::{ExchangeOutcome, Swim};

/// Tracks liveness checks, and marks members as suspect or down in SWIM. The caller sends the
/// messages.
pub(super) struct FailureDetector {
    checks: BTreeMap<NodeName, LivenessCheck>,
    /// The number of checks started so far. It distinguishes the timers of successive checks.
    check_count: u64,
    inbound: InboundActivity,
    /// The client agent from which a datagram last arrived.
    last_client_heard: Option<MemberIdentity>,
    /// When one of SWIM's regular probes was last answered in time.
    last_successful_probe: Now,
    /// How long a member has to refute a suspicion.
    suspicion_timeout: Duration,
}

struct LivenessCheck {
    number: u64,
    identity: MemberIdentity,
    started_at: Now,
    /// The incarnation that is suspected, once a probe or an exchange has failed.
    suspected: Option<Incarnation>,
    /// Counted in rounds, so that a pause of this process does not add to it.
    suspected_for: Duration,
    rounds_sent: u32,
    is_port_closed: bool,
    is_exchange_running: bool,
    /// Whether a failure outside gossip supports the check.
    is_urgent: bool,
}

/// What the caller must send in one round of a liveness check.
pub(super) enum CheckRound {
    /// Probe the member through witnesses, and also start an exchange with it if that flag is set.
    Probe { member: foca::Member<MemberIdentity>, needs_exchange: bool, is_first: bool },
    /// Notify the member that it was declared dead, so that it can rejoin if it is alive.
    NotifyDead(MemberIdentity),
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
        Self {
            checks: BTreeMap::new(),
            check_count: 0,
            inbound: InboundActivity::new(now),
            last_client_heard: None,
            last_successful_probe: now,
            suspicion_timeout,
        }
    }

    /// Returns the names of the members that are being checked, in order.
    pub(super) fn suspects(&self) -> impl Iterator<Item = &NodeName> {
        self.checks.keys()
    }

    pub(super) fn record_datagram(
        &mut self,
        from: &MemberIdentity,
        roster: &MemberRoster,
        now: Now,
    ) {
        self.inbound.record_datagram(now, self.suspicion_timeout);
        if !roster.is_server(&from.name) {
            self.last_client_heard = Some(from.clone());
        }
    }

    pub(super) fn record_successful_probe(&mut self, now: Now) {
        self.last_successful_probe = now;
    }

    /// Ends the check of a member that has replied, directly or through a witness.
    pub(super) fn record_reply(&mut self, identity: &MemberIdentity) {
        if self.is_checking(identity) {
            self.checks.remove(&identity.name);
        }
    }

    /// Restarts all timeouts, because members ignored this agent while they considered it dead.
    pub(super) fn restart_checks(&mut self) {
        self.checks.values_mut().for_each(|check| check.suspected_for = Duration::ZERO);
    }

    /// Starts a liveness check, unless one is running for this identity.
    pub(super) fn start_check(&mut self, identity: &MemberIdentity, outbox: &mut SwimOutbox) {
        if self.is_checking(identity) {
            return;
        }
        self.check_count += 1;
        let check = LivenessCheck {
            number: self.check_count,
            identity: identity.clone(),
            started_at: outbox.now,
            suspected: None,
            suspected_for: Duration::ZERO,
            rounds_sent: 0,
            is_port_closed: false,
            is_exchange_running: false,
            is_urgent: false,
        };
        outbox.schedule(TimerEvent::Check(identity.name.clone(), check.number), Duration::ZERO);
        self.checks.insert(identity.name.clone(), check);
    }

    /// Starts a check whose first rounds wait for the budget only on a congested link. A blocked gossip
    /// port also lowers the leader's budget, but must not delay its verdicts.
    pub(super) fn start_urgent_check(
        &mut self,
        identity: &MemberIdentity,
        outbox: &mut SwimOutbox,
    ) {
        self.start_check(identity, outbox);
        if let Some(check) = self.checks.get_mut(&identity.name) {
            check.is_urgent = true;
        }
    }

    /// Starts a check if `rumor` is a suspicion that the member has not refuted yet.
    pub(super) fn check_if_suspected(
        &mut self,
        rumor: &foca::Member<MemberIdentity>,
        swim: &Swim,
        outbox: &mut SwimOutbox,
    ) {
        let is_new = rumor.state() == State::Suspect && !self.is_checking(rumor.id());
        if is_new && find_member(swim, rumor.id()) == Some(rumor) {
            self.start_check(rumor.id(), outbox);
        }
    }

    /// Advances a check when its timer fires. Returns `None` if there is nothing to send.
    pub(super) fn next_round(
        &mut self,
        name: &NodeName,
        number: u64,
        swim: &mut Swim,
        outbox: &mut SwimOutbox,
    ) -> Option<CheckRound> {
        self.checks.get(name).filter(|check| check.number == number)?;
        let mut check = self.checks.remove(name)?;
        let member = find_member(swim, &check.identity)?.clone();
        match (member.state(), check.suspected) {
            (State::Down, _) | (State::Alive, Some(_)) => return None,
            (State::Alive, None) => {}
            (State::Suspect, Some(suspected)) if suspected == member.incarnation() => {
                check.suspected_for += ROUND_PERIOD;
            }
            (State::Suspect, _) => {
                check.suspected = Some(member.incarnation());
                check.suspected_for = Duration::ZERO;
            }
        }
        let rounds_min =
            if outbox.budget.is_congested() { CONGESTED_ROUNDS_MIN } else { ROUNDS_MIN };
        let has_evidence = rounds_min <= check.rounds_sent;
        if has_evidence && self.has_timed_out(&check, outbox.now) {
            self.set_member_state(&check.identity, State::Down, swim, outbox);
            return Some(CheckRound::NotifyDead(check.identity));
        }
        let may_send = (check.is_urgent && !has_evidence && !outbox.budget.is_congested())
            || outbox.can_afford(if has_evidence {
                Urgency::Repetition
            } else {
                Urgency::Evidence
            });
        check.rounds_sent += u32::from(may_send);
        let needs_exchange = may_send && !std::mem::replace(&mut check.is_exchange_running, true);
        let is_first = check.rounds_sent == 1;
        self.checks.insert(name.clone(), check);
        outbox.schedule(TimerEvent::Check(name.clone(), number), ROUND_PERIOD);
        may_send.then_some(CheckRound::Probe { member, needs_exchange, is_first })
    }

    /// Chooses the members through which a suspect is probed. Firewalls that separate client agents
    /// usually let each of them reach the servers.
    pub(super) fn choose_witnesses(
        &self,
        roster: &MemberRoster,
        rng: &mut fastrand::Rng,
    ) -> Vec<MemberIdentity> {
        let is_responsive = |it: &&MemberIdentity| !self.checks.contains_key(&it.name);
        let servers: Vec<_> = roster.live_servers().filter(is_responsive).collect();
        let client = self.last_client_heard.as_ref().filter(is_responsive);
        rng.choice(servers).into_iter().chain(client).cloned().collect()
    }

    /// Applies the result of a check's exchange over TCP.
    pub(super) fn apply_exchange_outcome(
        &mut self,
        identity: &MemberIdentity,
        outcome: ExchangeOutcome,
        swim: &mut Swim,
        outbox: &mut SwimOutbox,
    ) {
        let check = self.checks.get_mut(&identity.name);
        let Some(check) = check.filter(|check| check.identity == *identity) else { return };
        check.is_exchange_running = false;
        match outcome {
            ExchangeOutcome::Answered => self.record_reply(identity),
            ExchangeOutcome::Replaced => self.set_member_state(identity, State::Down, swim, outbox),
            ExchangeOutcome::Refused | ExchangeOutcome::HalfClosed | ExchangeOutcome::Silent => {
                check.is_port_closed |= outcome != ExchangeOutcome::Silent;
                if check.suspected.is_none() {
                    check.suspected = find_member(swim, identity).map(foca::Member::incarnation);
                    self.set_member_state(identity, State::Suspect, swim, outbox);
                }
            }
        }
    }

    /// Declares a member dead without waiting for the timeout, if it is unresponsive. An operator's
    /// `force-leave` replaces the remaining evidence.
    pub(super) fn declare_dead_early(
        &self,
        name: &NodeName,
        swim: &mut Swim,
        outbox: &mut SwimOutbox,
    ) {
        if let Some(check) = self.checks.get(name).filter(|it| FORCED_AFTER <= it.suspected_for) {
            self.set_member_state(&check.identity, State::Down, swim, outbox);
        }
    }

    pub(super) fn is_checking(&self, identity: &MemberIdentity) -> bool {
        self.checks.get(&identity.name).is_some_and(|check| check.identity == *identity)
    }

    pub(super) fn may_be_cut_off(&self, now: Now) -> bool {
        self.inbound.has_no_recent_datagrams(now, self.suspicion_timeout)
    }

    fn has_timed_out(&self, check: &LivenessCheck, now: Now) -> bool {
        let mut timeout = self.suspicion_timeout;
        if !self.may_be_cut_off(now) {
            if now.since(self.inbound.since) < timeout {
                // This agent was cut off until recently, so it could not have received a reply.
                return false;
            }
            if self.last_successful_probe < check.started_at {
                timeout *= SLOW_OBSERVER_FACTOR;
            }
        }
        if check.is_port_closed {
            timeout += CLOSED_PORT_EXTRA_TIME;
        }
        timeout <= check.suspected_for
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
        let should_broadcast = !self.may_be_cut_off(outbox.now);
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

/// Interval between the rounds of a liveness check.
const ROUND_PERIOD: Duration = Duration::from_millis(250);

/// The rounds of probes that a verdict needs. A congested link loses more of them.
const ROUNDS_MIN: u32 = 2;
const CONGESTED_ROUNDS_MIN: u32 = 8;

/// Lengthens the suspicion timeout while datagrams arrive but none of this agent's probes is
/// answered in time, because this agent is then probably the slow one.
const SLOW_OBSERVER_FACTOR: u32 = 3;

/// How long a member must have been suspected before `force-leave` applies to it.
const FORCED_AFTER: Duration = Duration::from_secs(1);
