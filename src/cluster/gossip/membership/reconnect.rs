//! Members that count as failed × signs of life → alive again, under new identities.
//!
//! SWIM never takes back that an identity is down. So whoever counts as dead somewhere has to hear of it: it then takes
//! a new identity, which spreads. After a partition all members need one, on both sides.

use std::net::SocketAddr;

use foca::State;

use crate::gossip::membership::roster::MemberRoster;
use crate::gossip::wire::MemberRecord;

/// Chooses the failed member to contact in this period, if any. Together, the `agents` live agents contact each failed
/// member about once per period.
pub(super) fn choose_reconnect_target(
    failed: Vec<SocketAddr>,
    agents: usize,
    rng: &mut fastrand::Rng,
) -> Option<SocketAddr> {
    if rng.usize(..agents) < failed.len() { rng.choice(failed) } else { None }
}

/// Whether a member is dead for one agent and alive for the other, under the same identity.
pub(super) fn is_liveness_disputed(roster: &MemberRoster, record: &MemberRecord) -> bool {
    let entry = roster.get(&record.identity.name);
    let Some(member) = entry.and_then(|entry| entry.swim.as_ref()) else { return false };
    let (is_dead_here, is_dead_there) =
        (member.state() == State::Down, record.state == State::Down);
    *member.id() == record.identity && is_dead_here != is_dead_there && record.left.is_none()
}
