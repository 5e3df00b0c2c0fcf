//! Submits commands to openraft in batches.
//!
//! Each iteration of openraft's event loop has a high fixed cost, and processes all waiting
//! commands. If proposers submitted commands directly, Tokio would run openraft right after each
//! one, and every batch would have a single command. Commands therefore pass through a task that
//! first yields, so that other proposers can add theirs.

use openraft::raft::ClientWriteResult;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::yield_now;

use crate::raft::responder::CommandResponder;
use crate::raft::types::{EncodedCommand, LeaderId, Raft, TypeConfig};

/// The queue of commands to submit to openraft. It is bounded by the semaphore permits that each
/// command holds.
pub(super) struct CommandQueue(UnboundedSender<PendingCommand>);

pub(super) struct PendingCommand {
    pub(super) encoded: EncodedCommand,
    pub(super) responder: CommandResponder<ClientWriteResult<TypeConfig>>,
    /// The only leader that may append the command, if it was authorized against that leader's log.
    pub(super) leader: Option<LeaderId>,
}

pub(super) type CommandReceiver = UnboundedReceiver<PendingCommand>;

impl CommandQueue {
    pub(super) fn new() -> (Self, CommandReceiver) {
        let (sender, receiver) = unbounded_channel();
        (Self(sender), receiver)
    }

    /// Queues a command. If the receiver has exited, the responder is dropped, which notifies the
    /// proposer.
    pub(super) fn push(&self, command: PendingCommand) {
        let _ = self.0.send(command);
    }
}

/// Submits queued commands to openraft until the queue is dropped.
pub(super) async fn submit_queued_commands(raft: &Raft, receiver: &mut CommandReceiver) {
    while let Some(first) = receiver.recv().await {
        yield_now().await;
        let mut next = Some(first);
        while let Some(PendingCommand { encoded, responder, leader }) = next {
            let mut write = raft.write(encoded).responder(responder);
            if let Some(leader) = leader {
                write = write.with_leader(leader);
            }
            // If openraft has stopped, it drops the responder, which notifies the proposer.
            let _ = write.await;
            next = receiver.try_recv().ok();
        }
    }
}
