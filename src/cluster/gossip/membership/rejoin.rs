//! Tracks the members saved by the previous run of this agent, so that it can rejoin the pool.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use lictor_base::model::cluster::member::MemberStatus;
use lictor_base::model::limits::MEMBERS_PERSISTED_MAX;
use lictor_base::model::name::NodeName;
use lictor_base::model::time::Now;
use lictor_base::util::backoff::Backoff;
use serde::{Deserialize, Serialize};

use crate::gossip::membership::outbox::{SwimOutbox, TimerEvent};
use crate::gossip::membership::roster::MemberRoster;

/// A member to contact after a restart.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::gossip) struct SavedMember {
    pub(in crate::gossip) name: NodeName,
    pub(in crate::gossip) address: SocketAddr,
}

/// Members saved by the previous run of this agent that have not been seen since the restart.
#[derive(Default)]
pub(super) struct PreviousMembers {
    members: BTreeMap<NodeName, SocketAddr>,
    /// The delay after the next rejoin attempt.
    backoff: Backoff,
    /// When to stop contacting these members. The timeout is the same as for failed members
    /// (`failed_retention`).
    expires_at: Now,
}

impl PreviousMembers {
    /// Creates the set from the saved members, excluding this agent.
    pub(super) fn new(members: Vec<SavedMember>, local_name: &NodeName, expires_at: Now) -> Self {
        let others = members.into_iter().filter(|member| member.name != *local_name);
        let members = others.map(|member| (member.name, member.address)).collect();
        Self { members, backoff: Backoff::new(BACKOFF_MIN, Duration::MAX), expires_at }
    }

    pub(super) fn backoff(&self) -> Duration {
        self.backoff.peek(0)
    }

    /// Chooses the addresses for one attempt to rejoin.
    pub(super) fn choose_rejoin_addresses(
        &mut self,
        roster: &MemberRoster,
        now: Now,
        rng: &mut fastrand::Rng,
    ) -> Vec<SocketAddr> {
        rng.choose_multiple(self.addresses_not_seen_since_restart(roster, now), REJOIN_FANOUT)
    }

    /// Schedules the next attempt, with exponential backoff.
    pub(super) fn schedule_retry(&mut self, outbox: &mut SwimOutbox) {
        outbox.schedule(TimerEvent::Rejoin, self.backoff.next_delay());
    }

    /// Returns the addresses of the members saved before the restart that this agent has not seen
    /// since. Forgets those that are in the current member list, and forgets all of them after
    /// `expires_at`.
    pub(super) fn addresses_not_seen_since_restart(
        &mut self,
        roster: &MemberRoster,
        now: Now,
    ) -> Vec<SocketAddr> {
        let is_expired = self.expires_at <= now;
        self.members.retain(|name, _| !is_expired && roster.get(name).is_none());
        self.members.values().copied().collect()
    }

    /// Returns the members to contact after a restart. If there are too many, live members take
    /// priority.
    pub(super) fn members_to_save(&self, roster: &MemberRoster) -> Vec<SavedMember> {
        let with_status = |status| roster.identities_with_status(status);
        let current = with_status(MemberStatus::Alive).chain(with_status(MemberStatus::Failed));
        let current = current.map(|identity| (&identity.name, &identity.address));
        let missing = self.members.iter().filter(|(name, _)| roster.get(name).is_none());
        let all = current.chain(missing).take(MEMBERS_PERSISTED_MAX);
        let mut saved: Vec<_> = all
            .map(|(name, address)| SavedMember { name: name.clone(), address: *address })
            .collect();
        saved.sort_by(|a, b| a.name.cmp(&b.name));
        saved
    }
}

/// Limits how often the member list is persisted.
#[derive(Default)]
pub(super) struct SaveThrottle {
    is_scheduled: bool,
    last: Option<Now>,
}

impl SaveThrottle {
    /// Schedules a write of the member file, unless one is already scheduled. The minimum interval
    /// between writes grows with `members`, the number of other members.
    pub(super) fn schedule_member_file_write(&mut self, members: usize, outbox: &mut SwimOutbox) {
        if !self.is_scheduled {
            self.is_scheduled = true;
            let now = outbox.now;
            let count = u32::try_from(members).unwrap_or(u32::MAX);
            let period = SAVE_PERIOD_PER_MEMBER.saturating_mul(count).min(SAVE_PERIOD_MAX);
            let next = self.last.map(|last| last.after(period));
            let delay = next.map_or(Duration::ZERO, |next| next.since(now));
            outbox.schedule(TimerEvent::SaveMembers, delay.max(SAVE_DELAY));
        }
    }

    pub(super) fn record_save(&mut self, now: Now) {
        *self = Self { is_scheduled: false, last: Some(now) };
    }
}

/// Number of members contacted in one rejoin attempt.
const REJOIN_FANOUT: usize = 3;

/// Delay between the first two rejoin attempts. It doubles after each attempt.
const BACKOFF_MIN: Duration = Duration::from_millis(250);

/// Delay between a membership change and saving it, so that changes are batched.
const SAVE_DELAY: Duration = Duration::from_millis(200);

/// The minimum interval between saves of the member list is this value times the number of members.
/// A large pool is thus not saved constantly, while a small one saves address changes promptly.
const SAVE_PERIOD_PER_MEMBER: Duration = Duration::from_millis(10);

/// Upper bound on the interval between saves of the member list.
const SAVE_PERIOD_MAX: Duration = Duration::from_secs(30);
