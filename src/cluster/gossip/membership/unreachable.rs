//! Finds the members that are alive, but that this agent reaches over neither UDP nor TCP.
//!
//! Indirect probes keep such a member alive, so nothing else reveals the wrong firewall rule.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use lictor_base::model::cluster::member::MemberStatus;
use lictor_base::model::limits::UNREACHABLE_MEMBERS_MAX;

use crate::gossip::identity::MemberIdentity;
use crate::gossip::membership::outbox::{SwimOutbox, TimerEvent};
use crate::gossip::membership::roster::MemberRoster;

#[derive(Default)]
pub(super) struct UnreachableMembers {
    /// The number of consecutive tests that each member has not answered, by gossip address.
    failed_tests: BTreeMap<SocketAddr, u8>,
    /// The members that were alive at the previous test.
    were_alive: BTreeSet<SocketAddr>,
    is_test_scheduled: bool,
}

impl UnreachableMembers {
    /// Starts testing a member that has answered a probe on neither transport.
    pub(super) fn record_failed_probe(&mut self, member: SocketAddr, outbox: &mut SwimOutbox) {
        if self.failed_tests.len() < UNREACHABLE_MEMBERS_MAX {
            self.failed_tests.entry(member).or_default();
        }
        self.schedule_test(outbox);
    }

    pub(super) fn is_testing(&self, member: SocketAddr) -> bool {
        self.failed_tests.contains_key(&member)
    }

    /// Returns whether the member was being tested.
    pub(super) fn record_ack(&mut self, member: SocketAddr) -> bool {
        self.failed_tests.remove(&member).is_some()
    }

    /// Returns the members to ping now, and forgets those that are no longer alive. The test of a
    /// suspect does not count, because it may be dead.
    pub(super) fn start_test(
        &mut self,
        roster: &MemberRoster,
        is_suspect: impl Fn(&MemberIdentity) -> bool,
        outbox: &mut SwimOutbox,
    ) -> Vec<MemberIdentity> {
        let mut members = Vec::new();
        for member in roster.identities_with_status(MemberStatus::Alive) {
            if let Some(count) = self.failed_tests.get_mut(&member.address) {
                *count = count.saturating_add(u8::from(!is_suspect(member)));
                members.push(member.clone());
            }
        }
        self.forget_dead_members(members.iter().map(|it| it.address).collect());
        self.is_test_scheduled = false;
        self.schedule_test(outbox);
        members
    }

    /// Returns the addresses of the members that have failed enough tests, in order.
    pub(super) fn confirmed(&self) -> impl Iterator<Item = &SocketAddr> {
        let confirmed = self.failed_tests.iter().filter(|(_, count)| FAILED_TESTS_MIN <= **count);
        confirmed.map(|(address, _)| address)
    }

    /// A member whose inbound port is blocked is declared failed every few seconds, and refutes that
    /// at once. It is therefore forgotten only if it is not alive at two successive tests.
    fn forget_dead_members(&mut self, alive: BTreeSet<SocketAddr>) {
        self.failed_tests.retain(|it, _| alive.contains(it) || self.were_alive.contains(it));
        self.were_alive = alive;
    }

    fn schedule_test(&mut self, outbox: &mut SwimOutbox) {
        if !self.failed_tests.is_empty() && !std::mem::replace(&mut self.is_test_scheduled, true) {
            outbox.schedule(TimerEvent::TestUnreachable, TEST_PERIOD);
        }
    }
}

const TEST_PERIOD: Duration = Duration::from_secs(1);

const FAILED_TESTS_MIN: u8 = 8;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refuted_failure_keeps_a_member_unreachable() {
        let address = SocketAddr::from(([10, 0, 0, 1], 8301));
        let mut members = UnreachableMembers::default();
        members.failed_tests.insert(address, FAILED_TESTS_MIN);
        for (is_alive, expected) in [(true, 1), (false, 1), (true, 1), (false, 1), (false, 0)] {
            members.forget_dead_members(is_alive.then_some(address).into_iter().collect());
            assert_eq!(members.confirmed().count(), expected);
        }
    }
}
