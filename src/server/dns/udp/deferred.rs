//! Finishes slow UDP answers on the async runtime, so that they do not block the socket's thread.
//! Each reply is sent from the socket that received the query.

use std::sync::Arc;

use lictor_base::platform::udp::{ReceivedQuery, send_single_reply};
use socket2::Socket;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The queries of one socket whose answers are still pending.
pub(in crate::dns::udp) struct DeferredReplies {
    socket: Arc<Socket>,
    runtime: Handle,
    tasks: TaskTracker,
    /// Cancelled when this struct is dropped, which aborts the pending answers. Their clients will
    /// retry with another DNS server.
    stop: CancellationToken,
}

impl DeferredReplies {
    /// Creates an instance that spawns its tasks on the current tokio runtime.
    pub(in crate::dns::udp) fn new(socket: Arc<Socket>) -> Self {
        let tasks = TaskTracker::new();
        let stop = CancellationToken::new();
        Self { socket, runtime: Handle::current(), tasks, stop }
    }

    /// Spawns a task that awaits `answer` and sends the reply.
    pub(in crate::dns::udp) fn spawn_reply(
        &self,
        datagram: &ReceivedQuery<'_>,
        answer: impl Future<Output = Option<Vec<u8>>> + Send + 'static,
    ) {
        let source = datagram.source;
        let local = datagram.local;
        let socket = Arc::clone(&self.socket);
        let stop = self.stop.clone();
        let answered = async move {
            let Some(Some(reply)) = stop.run_until_cancelled(answer).await else { return };
            if let Err(errno) = send_single_reply(&socket, &reply, source, local) {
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
