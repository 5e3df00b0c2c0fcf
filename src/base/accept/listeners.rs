//! Accepts connections from several TCP listeners as if they were one.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::task::{Poll, Waker};

use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};

use crate::accept::Accept;

/// The listeners of one port, typically one per address family. Only one task may accept at a time.
pub struct TcpListeners(Arc<Mutex<ListenerSet>>);

/// Replaces the sockets of [`TcpListeners`], without keeping them open.
#[derive(Clone)]
pub struct ListenerReplacer(Weak<Mutex<ListenerSet>>);

struct ListenerSet {
    listeners: Vec<TcpListener>,
    /// Index of the listener to poll first. It advances in round-robin order, so that a flood of
    /// connections on one listener cannot starve the others.
    next_index: usize,
    accepting_task: Waker,
}

impl ListenerReplacer {
    pub fn replace(&self, listener: TcpListener) {
        if let Some(set) = self.0.upgrade() {
            let mut set = set.lock();
            set.listeners = vec![listener];
            set.accepting_task.wake_by_ref();
        }
    }
}

impl TcpListeners {
    #[must_use]
    pub fn new(listeners: Vec<TcpListener>) -> Self {
        let set = ListenerSet { listeners, next_index: 0, accepting_task: Waker::noop().clone() };
        Self(Arc::new(Mutex::new(set)))
    }

    #[must_use]
    pub fn replacer(&self) -> ListenerReplacer {
        ListenerReplacer(Arc::downgrade(&self.0))
    }

    /// Returns the bound addresses.
    pub fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        let addresses: Vec<_> =
            self.0.lock().listeners.iter().map(TcpListener::local_addr).collect();
        addresses.into_iter().flatten()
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
        poll_fn(|context| {
            let mut set = self.0.lock();
            set.accepting_task.clone_from(context.waker());
            let count = set.listeners.len();
            set.next_index = (set.next_index + 1) % count.max(1);
            let listeners = set.listeners.iter().cycle().skip(set.next_index).take(count);
            let mut polls = listeners.map(|listener| listener.poll_accept(context));
            polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
        })
    }
}
