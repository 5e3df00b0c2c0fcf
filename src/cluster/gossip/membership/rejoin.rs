//! Members of an earlier run of this agent → tried until the pool is found again.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use lictor_base::model::limits::MEMBERS_PERSISTED_MAX;
use lictor_base::model::member::MemberStatus;
use lictor_base::model::name::NodeName;
use lictor_base::model::time::Now;
use serde::{Deserialize, Serialize};

use crate::gossip::membership::outbox::{Due, Outbox};
use crate::gossip::membership::roster::Roster;

/// A member whom another run of this agent is to find.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::gossip) struct Acquaintance {
    pub(in crate::gossip) name: NodeName,
    pub(in crate::gossip) address: SocketAddr,
}

/// Members of an earlier run that this one has not met yet.
#[derive(Default)]
pub(super) struct PreviousMembers {
    members: BTreeMap<NodeName, SocketAddr>,
    /// From the next try to the one after it.
    pause: Duration,
    /// When they are given up, as failed members are.
    given_up_at: Now,
}

impl PreviousMembers {
    /// `own` is the name of this agent, which is skipped.
    pub(super) fn new(members: Vec<Acquaintance>, own: &NodeName, given_up_at: Now) -> Self {
        let others = members.into_iter().filter(|member| member.name != *own);
        let members = others.map(|member| (member.name, member.address)).collect();
        Self { members, pause: PAUSE_MIN, given_up_at }
    }

    pub(super) fn pause(&self) -> Duration {
        self.pause
    }

    /// Chooses the addresses for one attempt to rejoin.
    pub(super) fn choose(
        &mut self,
        roster: &Roster,
        now: Now,
        rng: &mut fastrand::Rng,
    ) -> Vec<SocketAddr> {
        rng.choose_multiple(self.addresses(roster, now), TRIED_AT_ONCE)
    }

    /// Schedules the next attempt, with exponential backoff.
    pub(super) fn schedule_retry(&mut self, outbox: &mut Outbox) {
        outbox.remind(Due::Rejoin, self.pause);
        self.pause *= 2;
    }

    /// Drops the members that have been found or have expired, and returns the addresses of the rest.
    pub(super) fn addresses(&mut self, roster: &Roster, now: Now) -> Vec<SocketAddr> {
        let is_over = self.given_up_at <= now;
        self.members.retain(|name, _| !is_over && roster.get(name).is_none());
        self.members.values().copied().collect()
    }

    /// Whom to look for after a restart. Where there are too many, those that are alive.
    pub(super) fn acquaintances(&self, roster: &Roster) -> Vec<Acquaintance> {
        let of_status = |status| roster.with_status(status);
        let known = of_status(MemberStatus::Alive).chain(of_status(MemberStatus::Failed));
        let known = known.map(|identity| (&identity.name, &identity.address));
        let missed = self.members.iter().filter(|(name, _)| roster.get(name).is_none());
        let all = known.chain(missed).take(MEMBERS_PERSISTED_MAX);
        let mut acquaintances: Vec<_> = all
            .map(|(name, address)| Acquaintance { name: name.clone(), address: *address })
            .collect();
        acquaintances.sort_by(|a, b| a.name.cmp(&b.name));
        acquaintances
    }
}

/// Limits how often the member list is persisted.
#[derive(Default)]
pub(super) struct SaveThrottle {
    is_due: bool,
    last: Option<Now>,
}

impl SaveThrottle {
    /// Schedules a save for a pool with `members` other members, unless one is scheduled.
    pub(super) fn schedule(&mut self, members: usize, outbox: &mut Outbox) {
        if !self.is_due {
            self.is_due = true;
            let now = outbox.now;
            let count = u32::try_from(members).unwrap_or(u32::MAX);
            let period = REMEMBER_PERIOD_EACH.saturating_mul(count).min(REMEMBER_PERIOD_MAX);
            let next = self.last.map(|last| last.after(period));
            let pause = next.map_or(Duration::ZERO, |next| next.since(now));
            outbox.remind(Due::Remember, pause.max(REMEMBER_DELAY));
        }
    }

    pub(super) fn record_save(&mut self, now: Now) {
        *self = Self { is_due: false, last: Some(now) };
    }
}

/// Members that are tried at one time.
const TRIED_AT_ONCE: usize = 3;

/// Time between the first two tries; each pause is twice as long as the one before.
const PAUSE_MIN: Duration = Duration::from_millis(250);

/// From the first change to the write, so that others come with it.
const REMEMBER_DELAY: Duration = Duration::from_millis(200);

/// The shortest time between two writes, for each member: where machines get new addresses one after the other, the last
/// one has to know the first one's, and a large pool is not to be written all the time.
const REMEMBER_PERIOD_EACH: Duration = Duration::from_millis(10);

/// The longest such time.
const REMEMBER_PERIOD_MAX: Duration = Duration::from_secs(30);
