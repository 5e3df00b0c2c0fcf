//! Proposals → the consensus, all that are there at one time.
//!
//! openraft makes one step of all proposals that it finds, and a step costs as much as the rest of a write. But Tokio runs
//! a task next that another one wakes: it would find a single one each time. So they are handed on by a task that lets
//! those go first who are about to propose.

use openraft::raft::ClientWriteResult;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::yield_now;

use crate::raft::responder::CommandResponder;
use crate::raft::types::{EncodedCommand, Raft, TypeConfig};

/// Where proposals go. Their number is bounded by the room that each of them holds.
pub(super) struct CommandQueue(UnboundedSender<PendingCommand>);

/// A proposal, and whom to tell what became of it.
type PendingCommand = (EncodedCommand, CommandResponder<ClientWriteResult<TypeConfig>>);

pub(super) type CommandReceiver = UnboundedReceiver<PendingCommand>;

impl CommandQueue {
    /// The place, and what comes there.
    pub(super) fn new() -> (Self, CommandReceiver) {
        let (sender, receiver) = unbounded_channel();
        (Self(sender), receiver)
    }

    /// Proposes something. Where nobody takes it, its responder goes, which says so.
    pub(super) fn push(
        &self,
        encoded: EncodedCommand,
        responder: CommandResponder<ClientWriteResult<TypeConfig>>,
    ) {
        let _ = self.0.send((encoded, responder));
    }
}

/// Hands proposals on until nobody can make one.
pub(super) async fn submit_queued_commands(raft: &Raft, receiver: &mut CommandReceiver) {
    while let Some(first) = receiver.recv().await {
        yield_now().await;
        let mut next = Some(first);
        while let Some((encoded, responder)) = next {
            // A consensus that has stopped drops the responder.
            let _ = raft.client_write_ff(encoded, Some(responder)).await;
            next = receiver.try_recv().ok();
        }
    }
}
