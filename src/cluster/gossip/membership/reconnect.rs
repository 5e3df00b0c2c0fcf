//! Brings back members that were declared dead but are still running.
//!
//! SWIM never revives an identity that is down, so a member must learn that it was declared dead.
//! It then takes a new identity, which propagates through the pool. After a partition, all members
//! on both sides need one.

use std::net::SocketAddr;

use foca::State;

use crate::gossip::membership::roster::MemberRoster;
use crate::gossip::wire::MemberRecord;

/// Chooses at random the failed member that this agent tries to reach in this reconnect period, if
/// any. `agents` is the number of live agents. The probability is scaled so that together they
/// contact each failed member about once per period.
pub(super) fn choose_reconnect_target(
    failed: Vec<SocketAddr>,
    agents: usize,
    rng: &mut fastrand::Rng,
) -> Option<SocketAddr> {
    if rng.usize(..agents) < failed.len() { rng.choice(failed) } else { None }
}

/// Returns whether the local member list and a received record disagree on whether the same
/// identity is dead.
pub(super) fn disagrees_on_member_death(roster: &MemberRoster, record: &MemberRecord) -> bool {
    let entry = roster.get(&record.identity.name);
    let Some(member) = entry.and_then(|entry| entry.swim.as_ref()) else { return false };
    let is_dead_here = member.state() == State::Down;
    let is_dead_there = record.state == State::Down;
    *member.id() == record.identity && is_dead_here != is_dead_there && record.left.is_none()
}
