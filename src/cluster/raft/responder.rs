//! The result of a command → its proposer.

use tokio::sync::{OwnedSemaphorePermit, oneshot};

use crate::raft::types::TypeConfig;

/// openraft calls this with a command's result. Until then the command's bytes count against the limit of commands in
/// flight, whether or not the proposer still waits.
pub(in crate::raft) struct CommandResponder<T> {
    sender: oneshot::Sender<(T, OwnedSemaphorePermit)>,
    /// The room that the command takes.
    permit: OwnedSemaphorePermit,
}

/// Where the result of a command arrives, together with the room that the command took.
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
        // If the proposer has gone, this frees the room.
        let _ = self.sender.send((result, self.permit));
    }
}
