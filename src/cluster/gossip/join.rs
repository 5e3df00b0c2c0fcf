//! Addresses of agents → this agent in their pool, or why it may not take part.

use std::net::SocketAddr;

use crate::gossip::GossipError;
use crate::gossip::driver::{ExchangeOrigin, JoinReplySender, PoolDriver};
use crate::gossip::membership::Claimant;
use crate::gossip::wire::MemberFilter;

impl PoolDriver {
    /// Tells an agent of this one, and hears what it knows. The first agent that this one meets hears nothing yet.
    pub(in crate::gossip) fn join(
        &mut self,
        to: SocketAddr,
        reply: JoinReplySender,
        is_resumed: bool,
    ) {
        let records = self.membership.join_records();
        let is_last = is_resumed || !records.is_empty();
        let message = self.build_state_message(MemberFilter::All, records);
        self.exchanges.start(to, message, ExchangeOrigin::Join { reply, is_last }, &self.keyring);
    }

    /// Tells those that this agent joins of it, as soon as it may take part.
    pub(in crate::gossip) fn resume_joins(&mut self) {
        if self.exchanges.deferred_joins.is_empty() || self.membership.is_conflict_pending() {
            return;
        }
        for (to, reply) in std::mem::take(&mut self.exchanges.deferred_joins) {
            match self.membership.rival() {
                Some(Claimant { name, address }) => {
                    let _ = reply.send(Err(GossipError::IdentityConflict { name, address }));
                }
                None => self.join(to, reply, true),
            }
        }
    }
}
