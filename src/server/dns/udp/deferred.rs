//! Datagrams whose answers take time: they leave the thread that reads the socket, and are sent by it when they
//! are made.

use std::sync::Arc;

use socket2::Socket;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::server::dns::udp::batch::{ReceivedQuery, send_one};

/// Queries of one socket that wait for others.
pub(in crate::server::dns::udp) struct DeferredReplies {
    /// Where replies are sent from.
    socket: Arc<Socket>,
    /// Where the waiting is done.
    runtime: Handle,
    tasks: TaskTracker,
    /// Ends the waiting: whoever asked asks another server.
    stop: CancellationToken,
}

impl DeferredReplies {
    /// Waits on the runtime that this is called on.
    pub(in crate::server::dns::udp) fn new(socket: Arc<Socket>) -> Self {
        let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
        Self { socket, runtime: Handle::current(), tasks, stop }
    }

    /// Sends the reply to a query once it is made.
    pub(in crate::server::dns::udp) fn spawn_reply(
        &self,
        datagram: &ReceivedQuery<'_>,
        answer: impl Future<Output = Option<Vec<u8>>> + Send + 'static,
    ) {
        let (source, local) = (datagram.source, datagram.local);
        let (socket, stop) = (Arc::clone(&self.socket), self.stop.clone());
        let answered = async move {
            let Some(Some(reply)) = stop.run_until_cancelled(answer).await else { return };
            if let Err(errno) = send_one(&socket, &reply, source, local) {
                tracing::debug!(%errno, %source, "a reply could not be sent");
            }
        };
        self.tasks.spawn_on(answered, &self.runtime);
    }
}

impl Drop for DeferredReplies {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}
