//! Limits the number of open connections, in total and per client.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use crate::model::limits::CONNECTIONS_REFUSED_MAX;
use crate::supervise::LogThrottle;

/// Counts and limits the open connections across all listeners of one protocol.
pub struct ConnectionLimiter {
    metrics: ConnectionMetrics,
    /// Number of open connections per client.
    open: Mutex<HashMap<PeerAddress, u32>>,
    count: AtomicUsize,
    /// Connection limit per client; 0 means unlimited.
    per_client_max: AtomicU32,
    /// Connection limit for all clients together.
    max: usize,
    /// Limits how many rejected connections are kept open at once to send them an error response,
    /// since each still uses a file descriptor.
    refusal_permits: Arc<Semaphore>,
    warnings: LogThrottle,
    /// Each connection beyond this number also needs a permit that another protocol may have taken.
    shared: Option<(usize, Arc<Semaphore>)>,
    /// The limit and the hint of the latest refusal.
    last_refusal: watch::Sender<(usize, &'static str)>,
}

#[derive(Clone, Copy, Debug)]
pub struct ConnectionMetrics {
    /// Name of the metric (a gauge) that reports the number of open connections.
    pub connections: &'static str,
    /// Name of the metric (a counter) for connections that were rejected because of a connection
    /// limit.
    pub refused: &'static str,
    /// What the warning about a refusal names, such as `HTTP connections`.
    pub subject: &'static str,
    /// What that warning advises if all clients together have reached the limit.
    pub total_hint: &'static str,
    /// What that warning advises if one client has reached its limit.
    pub per_client_hint: &'static str,
}

/// Identifies a client for the connection limit. As in Consul, all Unix socket peers count as a
/// single client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PeerAddress {
    Ip(IpAddr),
    UnixSocket,
}

impl PeerAddress {
    /// Returns the loopback address for a Unix socket.
    #[must_use]
    pub fn ip(self) -> IpAddr {
        match self {
            Self::Ip(address) => address,
            Self::UnixSocket => Ipv4Addr::LOCALHOST.into(),
        }
    }
}

/// Counts one connection against the limits until dropped.
pub struct ConnectionPermit {
    limiter: Arc<ConnectionLimiter>,
    peer: PeerAddress,
}

impl ConnectionLimiter {
    /// Creates a limiter that allows `max` connections in total and `per_client_max` per client.
    #[must_use]
    pub fn new(metrics: ConnectionMetrics, max: usize, per_client_max: u32) -> Self {
        let per_client_max = AtomicU32::new(per_client_max);
        let refusal_permits = Arc::new(Semaphore::new(CONNECTIONS_REFUSED_MAX.min(max)));
        let open = Mutex::default();
        let count = AtomicUsize::new(0);
        Self {
            metrics,
            open,
            count,
            per_client_max,
            max,
            refusal_permits,
            warnings: LogThrottle::default(),
            shared: None,
            last_refusal: watch::Sender::default(),
        }
    }

    /// Lets the connections beyond the first `reserved` compete with those of other limiters.
    #[must_use]
    pub fn sharing(self, reserved: usize, permits: &Arc<Semaphore>) -> Self {
        let refusal_permits = Arc::new(Semaphore::new(CONNECTIONS_REFUSED_MAX.min(reserved)));
        Self { shared: Some((reserved, Arc::clone(permits))), refusal_permits, ..self }
    }

    /// Returns a watch on the limit that has caused the latest refusal, and on how to raise it.
    #[must_use]
    pub fn watch_refusals(&self) -> watch::Receiver<(usize, &'static str)> {
        self.last_refusal.subscribe()
    }

    #[must_use]
    pub fn total_max(&self) -> usize {
        self.max
    }

    /// Returns 0 if there is no limit per client.
    #[must_use]
    pub fn per_client_max(&self) -> u32 {
        self.per_client_max.load(Ordering::Relaxed)
    }

    /// Changes the per-client limit. Open connections are not affected.
    pub fn set_per_client_max(&self, per_client_max: u32) {
        self.per_client_max.store(per_client_max, Ordering::Relaxed);
    }

    /// Returns a permit for a new connection, or `None` if the total or the per-client connection
    /// limit has been reached.
    pub fn try_acquire(self: &Arc<Self>, peer: PeerAddress) -> Option<ConnectionPermit> {
        let per_client_max = self.per_client_max();
        let mut open = self.lock();
        let peer_count = open.get(&peer).copied().unwrap_or(0);
        let count = self.count.load(Ordering::Relaxed);
        let shared = self.shared_permits_for(count + 1).map(Semaphore::try_acquire);
        let is_full = self.max <= count || matches!(shared, Some(Err(_)));
        if is_full || 0 < per_client_max && per_client_max <= peer_count {
            let ConnectionMetrics { refused, subject, total_hint, per_client_hint, .. } =
                self.metrics;
            let (limit, hint) = if is_full {
                (count, total_hint)
            } else {
                (per_client_max as usize, per_client_hint)
            };
            metrics::counter!(refused).increment(1);
            self.last_refusal.send_replace((limit, hint));
            if self.warnings.should_log() {
                tracing::warn!(client = %peer.ip(), limit, "refusing {subject}; {hint}");
            }
            return None;
        }
        if let Some(Ok(permit)) = shared {
            permit.forget();
        }
        open.insert(peer, peer_count + 1);
        self.count.fetch_add(1, Ordering::Relaxed);
        metrics::gauge!(self.metrics.connections).increment(1.0);
        Some(ConnectionPermit { limiter: Arc::clone(self), peer })
    }

    /// Returns a permit to keep a rejected connection open long enough to send it an error
    /// response. Returns `None` if too many such responses are already being sent.
    pub fn try_acquire_error_response_permit(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.refusal_permits).try_acquire_owned().ok()
    }

    /// Returns the shared permits if the last of `count` connections needs one.
    fn shared_permits_for(&self, count: usize) -> Option<&Semaphore> {
        let (reserved, permits) = self.shared.as_ref()?;
        (*reserved < count).then_some(permits)
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<PeerAddress, u32>> {
        self.open.lock()
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut open = self.limiter.lock();
        if let Some(count) = open.get_mut(&self.peer) {
            *count -= 1;
            if *count == 0 {
                open.remove(&self.peer);
            }
        }
        let count = self.limiter.count.fetch_sub(1, Ordering::Relaxed);
        if let Some(permits) = self.limiter.shared_permits_for(count) {
            permits.add_permits(1);
        }
        metrics::gauge!(self.limiter.metrics.connections).decrement(1.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const METRICS: ConnectionMetrics = ConnectionMetrics {
        connections: "open",
        refused: "refused",
        subject: "",
        total_hint: "",
        per_client_hint: "",
    };

    const LOCALHOST: PeerAddress = PeerAddress::Ip(IpAddr::V4(Ipv4Addr::LOCALHOST));

    #[test]
    fn per_client_limit_frees_up_on_close() {
        let limiter = Arc::new(ConnectionLimiter::new(METRICS, 100, 2));
        let first = limiter.try_acquire(LOCALHOST).unwrap();
        let _second = limiter.try_acquire(LOCALHOST).unwrap();
        assert!(limiter.try_acquire(LOCALHOST).is_none());
        let _other = limiter.try_acquire(PeerAddress::UnixSocket).unwrap();
        drop(first);
        assert!(limiter.try_acquire(LOCALHOST).is_some());
    }

    #[test]
    fn concurrent_refusals_are_limited() {
        let limiter = ConnectionLimiter::new(METRICS, 2, 0);
        let refused = [
            limiter.try_acquire_error_response_permit().unwrap(),
            limiter.try_acquire_error_response_permit().unwrap(),
        ];
        assert!(limiter.try_acquire_error_response_permit().is_none());
        drop(refused);
        assert!(limiter.try_acquire_error_response_permit().is_some());
    }

    #[test]
    fn reload_changes_per_client_limit() {
        let limiter = Arc::new(ConnectionLimiter::new(METRICS, 100, 1));
        let _first = limiter.try_acquire(LOCALHOST).unwrap();
        assert!(limiter.try_acquire(LOCALHOST).is_none());
        limiter.set_per_client_max(0);
        let _second = limiter.try_acquire(LOCALHOST).unwrap();
        limiter.set_per_client_max(2);
        assert!(limiter.try_acquire(LOCALHOST).is_none());
    }

    #[test]
    fn total_limit_applies_and_closed_peers_are_removed() {
        let limiter = Arc::new(ConnectionLimiter::new(METRICS, 1, 0));
        let first = limiter.try_acquire(LOCALHOST).unwrap();
        assert!(limiter.try_acquire(PeerAddress::UnixSocket).is_none());
        drop(first);
        assert!(limiter.lock().is_empty());
        assert!(limiter.try_acquire(PeerAddress::UnixSocket).is_some());
    }
}
