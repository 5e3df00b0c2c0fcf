//! Members of an earlier run of this agent → tried until the pool is found again.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use lictor_base::model::limits::MEMBERS_REMEMBERED_MAX;
use lictor_base::model::member::MemberStatus;
use lictor_base::model::name::NodeName;
use lictor_base::model::time::Now;
use serde::{Deserialize, Serialize};

use crate::gossip::membership::outbox::Due;
use crate::gossip::membership::{Action, Membership, Purpose};
use crate::gossip::wire::Wanted;

/// A member whom another run of this agent is to find.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::gossip) struct Acquaintance {
    pub(in crate::gossip) name: NodeName,
    pub(in crate::gossip) address: SocketAddr,
}

/// Members of an earlier run that this one has not met yet.
#[derive(Default)]
pub(super) struct Missed {
    members: BTreeMap<NodeName, SocketAddr>,
    /// From the next try to the one after it.
    pause: Duration,
    /// When they are given up, as failed members are.
    given_up_at: Now,
}

/// When the members are written down next.
#[derive(Default)]
pub(super) struct Remembering {
    is_due: bool,
    last: Option<Now>,
}

impl Membership {
    /// Has this agent look for the members of an earlier run.
    pub(in crate::gossip) fn look_for(&mut self, members: Vec<Acquaintance>, now: Now) {
        self.outbox.now = now;
        let own = &self.swim.identity().name;
        let others = members.into_iter().filter(|member| member.name != *own);
        let members = others.map(|member| (member.name, member.address)).collect();
        let given_up_at = now.after(self.timing.failed_kept);
        self.missed = Missed { members, pause: PAUSE_MIN, given_up_at };
        self.outbox.remind(Due::Rejoin, Duration::ZERO);
    }

    /// Tries a few of them, as long as nobody was found. Later, `reconnect` tries one now and then: the pool may have
    /// been divided when all of its agents started again at one time.
    pub(super) fn rejoin(&mut self) {
        if 0 < self.swim.num_members() || self.timing.reconnect_period < self.missed.pause {
            return;
        }
        let missed = self.missed_addresses();
        for address in self.rng.choose_multiple(missed, TRIED_AT_ONCE) {
            self.exchange(address, Wanted::All, Purpose::Sync);
        }
        self.outbox.remind(Due::Rejoin, self.missed.pause);
        self.missed.pause *= 2;
    }

    /// Where those are that were not met yet.
    pub(super) fn missed_addresses(&mut self) -> Vec<SocketAddr> {
        let is_over = self.missed.given_up_at <= self.outbox.now;
        self.missed.members.retain(|name, _| !is_over && self.roster.get(name).is_none());
        self.missed.members.values().copied().collect()
    }

    /// Has the members written down soon, but not whenever one comes or goes.
    pub(super) fn remember_soon(&mut self) {
        if !self.remembering.is_due {
            self.remembering.is_due = true;
            let now = self.outbox.now;
            let count = u32::try_from(self.swim.num_members()).unwrap_or(u32::MAX);
            let period = REMEMBER_PERIOD_EACH.saturating_mul(count).min(REMEMBER_PERIOD_MAX);
            let next = self.remembering.last.map(|last| last.after(period));
            let pause = next.map_or(Duration::ZERO, |next| next.since(now));
            self.outbox.remind(Due::Remember, pause.max(REMEMBER_DELAY));
        }
    }

    pub(super) fn remember(&mut self) {
        self.remembering = Remembering { is_due: false, last: Some(self.outbox.now) };
        let acquaintances = self.acquaintances();
        self.outbox.actions.push(Action::Remember(acquaintances));
    }

    /// Whom to look for after a restart. Where there are too many, those that are alive.
    pub(in crate::gossip) fn acquaintances(&self) -> Vec<Acquaintance> {
        let of_status = |status| self.roster.with_status(status);
        let known = of_status(MemberStatus::Alive).chain(of_status(MemberStatus::Failed));
        let known = known.map(|identity| (&identity.name, &identity.address));
        let missed = self.missed.members.iter().filter(|(name, _)| self.roster.get(name).is_none());
        let all = known.chain(missed).take(MEMBERS_REMEMBERED_MAX);
        let mut acquaintances: Vec<_> = all
            .map(|(name, address)| Acquaintance { name: name.clone(), address: *address })
            .collect();
        acquaintances.sort_by(|a, b| a.name.cmp(&b.name));
        acquaintances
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
