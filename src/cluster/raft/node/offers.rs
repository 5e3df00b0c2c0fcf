//! Proposals → the consensus, all that are there at one time.
//!
//! openraft makes one step of all proposals that it finds, and a step costs as much as the rest of a write. But Tokio runs
//! a task next that another one wakes: it would find a single one each time. So they are handed on by a task that lets
//! those go first who are about to propose.

use openraft::raft::ClientWriteResult;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::yield_now;

use crate::raft::responder::Responder;
use crate::raft::types::{Proposal, Raft, TypeConfig};

/// Where proposals go. Their number is bounded by the room that each of them holds.
pub(super) struct Offers(UnboundedSender<PendingProposal>);

/// A proposal, and whom to tell what became of it.
type PendingProposal = (Proposal, Responder<ClientWriteResult<TypeConfig>>);

pub(super) type Offered = UnboundedReceiver<PendingProposal>;

impl Offers {
    /// The place, and what comes there.
    pub(super) fn new() -> (Self, Offered) {
        let (sender, offers) = unbounded_channel();
        (Self(sender), offers)
    }

    /// Proposes something. Where nobody takes it, its responder goes, which says so.
    pub(super) fn offer(
        &self,
        proposal: Proposal,
        responder: Responder<ClientWriteResult<TypeConfig>>,
    ) {
        let _ = self.0.send((proposal, responder));
    }
}

/// Hands proposals on until nobody can make one.
pub(super) async fn hand_on(raft: &Raft, offers: &mut Offered) {
    while let Some(first) = offers.recv().await {
        yield_now().await;
        let mut next = Some(first);
        while let Some((proposal, responder)) = next {
            // A consensus that has stopped drops the responder.
            let _ = raft.client_write_ff(proposal, Some(responder)).await;
            next = offers.try_recv().ok();
        }
    }
}
