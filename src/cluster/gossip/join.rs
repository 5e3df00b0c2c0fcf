//! Joins this agent to a pool, unless another agent has its name or node ID.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use lictor_base::model::name::NodeName;

use crate::gossip::driver::{ExchangeOrigin, JoinReplySender, PoolDriver};
use crate::gossip::membership::Claimant;
use crate::gossip::wire::{MemberFilter, MemberRecord};
use crate::gossip::{GossipError, LARGE_POOL_MIN};

/// A join between its two exchanges.
pub(in crate::gossip) struct DeferredJoin {
    pub(in crate::gossip) to: SocketAddr,
    pub(in crate::gossip) reply: JoinReplySender,
    /// The member list of the agent at `to`.
    pub(in crate::gossip) fetched: BTreeMap<NodeName, MemberRecord>,
}

impl PoolDriver {
    /// Starts a member list exchange to join the agent at `to`. An agent that has not joined any
    /// pool yet only fetches the list, to check for a name or node ID conflict, and announces
    /// itself in a second exchange, which omits the records that it has `fetched`.
    pub(in crate::gossip) fn start_join_exchange(
        &mut self,
        to: SocketAddr,
        reply: JoinReplySender,
        fetched: Option<BTreeMap<NodeName, MemberRecord>>,
    ) {
        let mut records = self.membership.records_for_join_request();
        let mut filter = MemberFilter::All;
        let is_last = fetched.is_some() || !records.is_empty();
        if let Some(fetched) = fetched {
            records.retain(|record| fetched.get(&record.identity.name) != Some(record));
            // A large pool has usually changed since the first exchange. The agent soon catches up from
            // a random member instead.
            filter = if LARGE_POOL_MIN <= fetched.len() {
                MemberFilter::One(self.membership.identity().name.clone())
            } else {
                MemberFilter::Changes(self.membership.member_list_checksum())
            };
        }
        let message = self.build_state_message(filter, records);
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
        for DeferredJoin { to, reply, fetched } in
            std::mem::take(&mut self.exchanges.deferred_joins)
        {
            match self.membership.conflicting_agent() {
                Some(Claimant { name, address }) => {
                    let _ = reply.send(Err(GossipError::IdentityConflict { name, address }));
                }
                None => self.start_join_exchange(to, reply, Some(fetched)),
            }
        }
    }
}
