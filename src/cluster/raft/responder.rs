//! Delivers a command's result to its proposer.

use std::sync::Arc;

use lictor_state::catalog::Catalog;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::raft::types::TypeConfig;

/// Receives a command's result from openraft. Until then, the command counts against the size limit
/// for all uncommitted commands, even if the proposer has been cancelled.
pub(in crate::raft) struct CommandResponder<T> {
    sender: oneshot::Sender<(T, OwnedSemaphorePermit)>,
    /// One permit per byte of the command, from the semaphore that limits the total size of
    /// uncommitted commands.
    permit: OwnedSemaphorePermit,
    unapplied: UnappliedCommand,
}

/// What the leader's write gate tracks about a command until openraft has applied or discarded it.
#[derive(Default)]
pub(in crate::raft) struct UnappliedCommand {
    /// The catalog after the command. The gate has only a weak reference.
    pub(in crate::raft) _predicted: Option<Arc<Catalog>>,
    /// The command's entries in the gate's counters.
    pub(in crate::raft) _counts: [Option<TaskTrackerToken>; 2],
}

/// Receives a command's result together with its in-flight permit.
pub(in crate::raft) type ResponseReceiver<T> = oneshot::Receiver<(T, OwnedSemaphorePermit)>;

impl<T> CommandResponder<T> {
    pub(in crate::raft) fn new(permit: OwnedSemaphorePermit) -> (Self, ResponseReceiver<T>) {
        let (sender, response) = oneshot::channel();
        (Self { sender, permit, unapplied: UnappliedCommand::default() }, response)
    }

    pub(in crate::raft) fn with_unapplied_command(self, unapplied: UnappliedCommand) -> Self {
        Self { unapplied, ..self }
    }
}

impl<T: Send + 'static> openraft::raft::responder::Responder<TypeConfig, T>
    for CommandResponder<T>
{
    fn on_complete(self, result: T) {
        drop(self.unapplied);
        // If the proposer was cancelled, the send fails and releases the permit.
        let _ = self.sender.send((result, self.permit));
    }
}
