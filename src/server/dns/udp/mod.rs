//! Serves DNS over UDP on dedicated threads, one socket and thread per core, without an async
//! runtime.
//!
//! All sockets bind the same address with SO_REUSEPORT, and the kernel distributes clients across
//! them. Each batch of datagrams is read with one system call, answered, and sent with another. On
//! a wildcard address, packet info is used to reply from the address that was queried, because
//! resolvers drop replies from any other (RFC 2181 §4.1). Systems other than Linux use one socket
//! and batches of one datagram; see [`lictor_base::platform::udp`].

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use lictor_base::platform::udp::{QueryBatch, ReplyBatch};
use lictor_base::supervise::TaskSupervisor;
use lictor_dns::responder::{DnsTransport, IncomingQuery};
use socket2::Socket;
use tokio_util::sync::CancellationToken;

use crate::dns::handler::{DnsHandler, MessageOutcome};
use crate::dns::udp::deferred::DeferredReplies;

mod deferred;

/// UDP sockets that are bound to one address but not yet being served.
pub(crate) struct UdpSockets {
    pub(crate) sockets: Vec<Socket>,
    pub(crate) address: SocketAddr,
}

#[must_use = "threads run until `stop`"]
pub(crate) struct UdpThreads {
    /// Kept so that `stop` can shut the sockets down, which wakes the threads.
    sockets: Vec<Arc<Socket>>,
    threads: Vec<JoinHandle<()>>,
    is_stopping: Arc<AtomicBool>,
}

impl UdpSockets {
    pub(crate) fn start(self, handler: &DnsHandler) -> io::Result<UdpThreads> {
        let is_stopping = Arc::new(AtomicBool::new(false));
        let sockets: Vec<_> = self.sockets.into_iter().map(Arc::new).collect();
        let mut threads = Vec::new();
        for (number, socket) in sockets.iter().enumerate() {
            let socket = Arc::clone(socket);
            let handler = handler.clone();
            let is_stopping = Arc::clone(&is_stopping);
            let thread = std::thread::Builder::new().name(format!("dns-udp-{number}"));
            let deferred = DeferredReplies::new(Arc::clone(&socket));
            let mut supervisor = TaskSupervisor::new("DNS over UDP", &CancellationToken::new());
            threads.push(thread.spawn(move || {
                // Restart after a panic, because the kernel keeps routing clients to this socket.
                while supervisor.run_sync_and_back_off_on_panic(|| {
                    serve(&socket, &handler, &deferred, &is_stopping);
                }) {}
            })?);
        }
        Ok(UdpThreads { sockets, threads, is_stopping })
    }
}

impl UdpThreads {
    /// Stops the threads and waits for them to exit.
    pub(crate) fn stop(self) {
        self.is_stopping.store(true, Ordering::Release);
        // Do not shut down a socket that has a read timeout: its thread notices the stop when the
        // timeout expires. A socket has one if systemd passes it to the next process, so that it
        // must stay usable, or if `shutdown` wakes no thread on this platform.
        for socket in self.sockets.iter().filter(|it| !matches!(it.read_timeout(), Ok(Some(_)))) {
            // This wakes a blocked receive. The "not connected" error is expected for a datagram
            // socket.
            let _ = socket.shutdown(std::net::Shutdown::Both);
        }
        for thread in self.threads {
            // Wake a thread that is backing off after a panic, so that it exits.
            thread.thread().unpark();
            // Any panics were already logged when they happened.
            let _ = thread.join();
        }
    }
}

/// Answers queries on `socket` until `is_stopping` is set.
fn serve(
    socket: &Socket,
    handler: &DnsHandler,
    deferred: &DeferredReplies,
    is_stopping: &AtomicBool,
) {
    let responder = &*handler.responder;
    let mut worker = responder.new_recording_worker();
    let mut metrics = responder.new_metrics(DnsTransport::Udp);
    let mut inbox = QueryBatch::default();
    let mut outbox = ReplyBatch::default();
    while !is_stopping.load(Ordering::Acquire) {
        let received = inbox.receive(socket, |datagrams| {
            let snapshot = responder.snapshot();
            let started = metrics.start_batch_timer();
            for datagram in datagrams {
                // Drop a datagram whose source is port 0 or the unspecified address, because it
                // cannot receive a reply (RFC 8085 §5.1).
                if datagram.source.port() == 0 || datagram.source.ip().is_unspecified() {
                    continue;
                }
                let bytes = datagram.bytes;
                let source = datagram.source;
                let incoming = IncomingQuery { bytes, transport: DnsTransport::Udp, source };
                match handler.handle(&snapshot, &incoming, &mut worker, outbox.draft()) {
                    MessageOutcome::Reply(stats) => {
                        metrics.record_answer(&stats);
                        outbox.push(datagram.source, datagram.local, socket);
                    }
                    MessageOutcome::Deferred(replies) => {
                        deferred.spawn_reply(&datagram, async { replies.await.next() });
                    }
                    MessageOutcome::Overloaded | MessageOutcome::Ignore => {
                        metrics.record_dropped_query();
                    }
                }
            }
            metrics.record_batch_latency(started);
        });
        if let Err(errno) = received
            && errno != nix::errno::Errno::EAGAIN
        {
            // ICMP errors for earlier replies surface here. The failed call consumes the error, so
            // it is safe to continue.
            tracing::trace!(%errno, "datagrams could not be received");
        }
        outbox.send(socket);
    }
}
