//! Addresses of agents → this agent in their pool, or why it may not take part.

use std::net::SocketAddr;

use crate::gossip::GossipFault;
use crate::gossip::membership::Party;
use crate::gossip::run::{Goal, JoinAnswer, Task};
use crate::gossip::wire::Wanted;

impl Task {
    /// Tells an agent of this one, and hears what it knows. The first agent that this one meets hears nothing yet.
    pub(in crate::gossip) fn join(&mut self, to: SocketAddr, answer: JoinAnswer, is_again: bool) {
        let records = self.membership.introduction();
        let is_last = is_again || !records.is_empty();
        let statement = self.statement(Wanted::All, records);
        self.exchanges.start(to, statement, Goal::Join { answer, is_last }, &self.seal);
    }

    /// Tells those that this agent joins of it, as soon as it may take part.
    pub(in crate::gossip) fn go_on_joining(&mut self) {
        if self.exchanges.joins.is_empty() || self.membership.is_undecided() {
            return;
        }
        for (to, answer) in std::mem::take(&mut self.exchanges.joins) {
            match self.membership.rival() {
                Some(Party { name, address }) => {
                    let _ = answer.send(Err(GossipFault::Taken { name, address }));
                }
                None => self.join(to, answer, true),
            }
        }
    }
}
