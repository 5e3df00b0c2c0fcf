//! Delivers a command's result to its proposer.

use tokio::sync::{OwnedSemaphorePermit, oneshot};

use crate::raft::types::TypeConfig;

/// Receives a command's result from openraft. Until then, the command counts against the size limit
/// for all uncommitted commands, even if the proposer has been cancelled.
pub(in crate::raft) struct CommandResponder<T> {
    sender: oneshot::Sender<(T, OwnedSemaphorePermit)>,
    /// One permit per byte of the command, from the semaphore that limits the total size of
    /// uncommitted commands.
    permit: OwnedSemaphorePermit,
}

/// Receives a command's result together with its in-flight permit.
pub(in crate::raft) type ResponseReceiver<T> = oneshot::Receiver<(T, OwnedSemaphorePermit)>;

impl<T> CommandResponder<T> {
    pub(in crate::raft) fn new(permit: OwnedSemaphorePermit) -> (Self, ResponseReceiver<T>) {
        let (sender, response) = oneshot::channel();
        (Self { sender, permit }, response)
    }
}

impl<T: Send + 'static> openraft::raft::responder::Responder<TypeConfig, T>
    for CommandResponder<T>
{
    fn on_complete(self, result: T) {
        // If the proposer was cancelled, the send fails and releases the permit.
        let _ = self.sender.send((result, self.permit));
    }
}
