//! Joins this agent to a pool, unless another agent has its name or node ID.

use std::net::SocketAddr;

use crate::gossip::GossipError;
use crate::gossip::driver::{ExchangeOrigin, JoinReplySender, PoolDriver};
use crate::gossip::membership::Claimant;
use crate::gossip::wire::MemberFilter;

impl PoolDriver {
    /// Starts a member list exchange to join the agent at `to`. An agent that has not joined any
    /// pool yet only fetches the list, to check for a name or node ID conflict, and announces
    /// itself in a second exchange.
    pub(in crate::gossip) fn start_join_exchange(
        &mut self,
        to: SocketAddr,
        reply: JoinReplySender,
        is_resumed: bool,
    ) {
        let records = self.membership.records_for_join_request();
        let is_last = is_resumed || !records.is_empty();
        let message = self.build_state_message(MemberFilter::All, records);
        self.exchanges.start(to, message, ExchangeOrigin::Join { reply, is_last }, &self.keyring);
    }

    /// Continues the join requests that waited for the check for a name or node ID conflict, once
    /// that check has finished. They fail if it confirmed a conflict.
    pub(in crate::gossip) fn resume_deferred_joins(&mut self) {
        if self.exchanges.deferred_joins.is_empty()
            || self.membership.is_verifying_identity_conflict()
        {
            return;
        }
        for (to, reply) in std::mem::take(&mut self.exchanges.deferred_joins) {
            match self.membership.conflicting_agent() {
                Some(Claimant { name, address }) => {
                    let _ = reply.send(Err(GossipError::IdentityConflict { name, address }));
                }
                None => self.start_join_exchange(to, reply, true),
            }
        }
    }
}
