//! Accepts connections from several TCP listeners as if they were one.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;

use tokio::net::{TcpListener, TcpStream};

use crate::accept::Accept;

/// The listeners of one port, typically one per address family. Only one task may accept at a time.
pub struct TcpListeners {
    listeners: Vec<TcpListener>,
    /// Index of the listener to poll first. It advances in round-robin order, so that a flood of
    /// connections on one listener cannot starve the others.
    next_index: AtomicUsize,
}

impl TcpListeners {
    #[must_use]
    pub fn new(listeners: Vec<TcpListener>) -> Self {
        Self { listeners, next_index: AtomicUsize::new(0) }
    }

    /// Returns the bound addresses.
    pub fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        self.listeners.iter().filter_map(|listener| listener.local_addr().ok())
    }

    #[must_use]
    pub fn port(&self) -> Option<u16> {
        self.addresses().next().map(|address| address.port())
    }
}

impl Accept for TcpListeners {
    type Stream = TcpStream;
    type Peer = SocketAddr;

    fn accept_connection(
        &self,
    ) -> impl Future<Output = io::Result<(TcpStream, SocketAddr)>> + Send {
        let count = self.listeners.len();
        let first = self.next_index.fetch_add(1, Ordering::Relaxed) % count.max(1);
        poll_fn(move |context| {
            let listeners = self.listeners.iter().cycle().skip(first).take(count);
            let mut polls = listeners.map(|listener| listener.poll_accept(context));
            polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
        })
    }
}
