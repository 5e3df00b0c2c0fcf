//! Moves this agent to another address, or withdraws it while its host lacks the advertised one.
//!
//! Such an agent can still open streams from another address. It would use them to refute each
//! suspicion, and it would accuse the members whose datagrams it no longer receives.

use std::net::IpAddr;

use lictor_base::model::cluster::member::MemberStatus;
use lictor_base::model::time::Now;

use crate::gossip::membership::local::{IncarnationCapture, LocalMemberState};
use crate::gossip::membership::{ExchangePurpose, Membership};
use crate::gossip::wire::MemberFilter;

impl Membership {
    /// Rejoins at `address` with a new identity, or withdraws if there is none.
    pub(in crate::gossip) fn set_address(&mut self, address: Option<IpAddr>, now: Now) {
        self.outbox.now = now;
        self.local.moved_to = address.or(self.local.moved_to);
        if self.local.is_leaving() || self.conflicting_agent().is_some() {
            return;
        }
        if address.is_some() {
            self.local.state = LocalMemberState::Active;
            // An agent that has started without its address has found no conflict in these members.
            self.local.is_new &= self.swim.num_members() == 0;
            self.rejoin_with_higher_generation(0);
        } else {
            self.withdraw();
        }
        self.handle_swim_notifications(None);
        self.announce_to_servers_first();
    }

    /// Keeps this agent out of the pool at its start and after a conflict, if its tags ask for that.
    pub(in crate::gossip) fn withdraw_if_address_lost(&mut self) {
        if self.local.tags.values.has_lost_address() {
            self.withdraw();
        }
    }

    fn withdraw(&mut self) {
        // Fails only if a message cannot be encoded, and none is sent.
        let _ = self.swim.leave_cluster(&mut IncarnationCapture(0));
        self.local.state = LocalMemberState::AddressLost;
    }

    /// Also contacts failed members, because this agent may have declared them all dead.
    fn announce_to_servers_first(&mut self) {
        let statuses = [MemberStatus::Alive, MemberStatus::Failed].into_iter();
        let mut members: Vec<_> =
            statuses.flat_map(|it| self.roster.identities_with_status(it)).collect();
        members.sort_by_key(|member| !self.roster.is_server(&member.name));
        let addresses: Vec<_> = members.iter().take(RECIPIENTS_MAX).map(|it| it.address).collect();
        // A large list follows with the catch-up after the rejoin.
        let filter = if self.is_large_pool() {
            MemberFilter::One(self.swim.identity().name.clone())
        } else {
            MemberFilter::All
        };
        for address in addresses {
            self.start_state_exchange(address, filter.clone(), ExchangePurpose::Sync);
        }
    }
}

const RECIPIENTS_MAX: usize = 9;
