//! Members that count as failed × signs of life → alive again, under new identities.
//!
//! SWIM never takes back that an identity is down. So whoever counts as dead somewhere has to hear of it: it then takes
//! a new identity, which spreads. After a partition all members need one, on both sides.

use foca::{Message, State};
use lictor_base::model::member::MemberStatus;

use crate::gossip::identity::MemberIdentity;
use crate::gossip::membership::outbox::Due;
use crate::gossip::membership::own::Standing;
use crate::gossip::membership::{Membership, Purpose};
use crate::gossip::wire::{Record, Wanted};

impl Membership {
    /// Tries a member again that failed, or was not found since this agent started. All agents together try each of
    /// them about once a period. The state that it is sent says that it counts as dead.
    pub(super) fn reconnect(&mut self) {
        self.outbox.remind(Due::Reconnect, self.timing.reconnect_period);
        let mut failed = self.addresses(MemberStatus::Failed);
        failed.extend(self.missed_addresses());
        let agents = self.swim.num_members() + 1;
        if self.rng.usize(..agents) < failed.len()
            && let Some(address) = self.rng.choice(failed)
        {
            self.exchange(address, Wanted::All, Purpose::Sync);
        }
    }

    /// Whether a member is dead for one agent and alive for the other, under the same identity.
    pub(super) fn is_disputed(&self, record: &Record) -> bool {
        let entry = self.roster.get(&record.identity.name);
        let Some(known) = entry.and_then(|entry| entry.swim.as_ref()) else { return false };
        let (is_dead_here, is_dead_there) =
            (known.state() == State::Down, record.state == State::Down);
        *known.id() == record.identity && is_dead_here != is_dead_there && record.left.is_none()
    }

    /// Tells members that they count as dead. Who is not there does not answer, and SWIM finds that out.
    pub(super) fn tell_accused(&mut self, accused: &[MemberIdentity]) {
        if matches!(self.own.standing, Standing::Member) {
            self.write_to(accused, &Message::TurnUndead, MemberIdentity::clone, None);
        }
    }
}
