//! Limits the number of DNS connections, in total and per client, and picks a connection to evict
//! when a limit is reached.
//!
//! RFC 9210 §4.2 lets a server either refuse the new connection or close an idle one. A new
//! connection has a query to send, while an idle one does not, and its client must expect it to be
//! closed (RFC 7766 §6.2.4). So the longest-idle connection is evicted: one of the client's own if
//! the client is at its limit, otherwise any. A program that leaks connections therefore cannot
//! lock out its host, and many silent connections cannot lock out active clients. A new connection
//! is refused only if none is idle.
//!
//! The total of buffered bytes is limited too, because many connections that send half of a large
//! message, or never read, would add up. Connections that buffer only a few bytes, as typical
//! queries and replies do, are exempt.
//!
//! Only the oldest connections are scanned for the longest-idle one, so that admission stays cheap
//! during a connection flood.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use lictor_base::model::limits::{
    DNS_TCP_BUFFER_EXEMPT_BYTES, DNS_TCP_BUFFERED_BYTES_MAX, DNS_TCP_BUSY_IDLE_TIMEOUT,
    DNS_TCP_EVICTING_MAX, DNS_TCP_IDLE_TIMEOUT,
};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

pub(super) struct ConnectionSlots {
    /// Maximum number of connections in total.
    max: usize,
    /// Maximum number of connections per client.
    per_client_max: usize,
    /// How many connections beyond `max` or `per_client_max` are allowed while evicted connections
    /// are still closing.
    evicting_max: usize,
    /// The length of `table.slots`, readable without the lock.
    count: AtomicUsize,
    /// Source of increasing sequence numbers. A connection takes one when it becomes idle, so the
    /// lowest number marks the connection that has been idle longest.
    idle_sequence: AtomicU64,
    /// Total bytes buffered by all connections. A connection that buffers at most
    /// `DNS_TCP_BUFFER_EXEMPT_BYTES` counts as 0.
    buffered_bytes: AtomicUsize,
    table: Mutex<SlotTable>,
}

/// The open DNS connections, each of which occupies one slot under the connection limits.
#[derive(Default)]
struct SlotTable {
    /// The open connections by slot ID. IDs increase, so the oldest connection comes first.
    slots: BTreeMap<u64, Arc<SlotState>>,
    /// The slot IDs of each client.
    clients: HashMap<ClientNetwork, BTreeSet<u64>>,
    /// The most recently assigned slot ID.
    last_id: u64,
}

/// State shared between a connection and the slot table.
struct SlotState {
    /// The value of `idle_sequence` when the connection became idle, or 0 while it is busy.
    idle_since: AtomicU64,
    /// Signals that the connection has been evicted.
    eviction: Notify,
}

/// One connection's permit under the connection limits, released on drop.
pub(super) struct ConnectionSlot {
    slots: Arc<ConnectionSlots>,
    client: ClientNetwork,
    id: u64,
    state: Arc<SlotState>,
    /// This connection's share of `ConnectionSlots::buffered_bytes`.
    buffered_bytes: AtomicUsize,
}

/// Identifies a client for the per-client limit: an IPv4 address, or an IPv6 /64 prefix (one
/// customer's allocation).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct ClientNetwork(IpAddr);

impl ConnectionSlots {
    pub(super) fn new(max: usize, per_client_max: usize) -> Self {
        let evicting_max = DNS_TCP_EVICTING_MAX.min(max);
        let count = AtomicUsize::new(0);
        let idle_sequence = AtomicU64::new(0);
        let buffered_bytes = AtomicUsize::new(0);
        Self {
            max,
            per_client_max,
            evicting_max,
            count,
            idle_sequence,
            buffered_bytes,
            table: Mutex::default(),
        }
    }

    /// Acquires a slot for a new connection, evicting an idle connection if necessary.
    ///
    /// Returns `None` if a limit is reached and no connection is idle, or if too many evicted
    /// connections are still closing.
    pub(super) fn try_acquire(self: &Arc<Self>, address: IpAddr) -> Option<ConnectionSlot> {
        let client = ClientNetwork::new(address);
        let mut table = self.lock();
        if !self.try_make_room_for_connection(&table, client) {
            metrics::counter!("lictor.dns.tcp.refused").increment(1);
            return None;
        }
        table.last_id += 1;
        let id = table.last_id;
        let state = Arc::new(SlotState { idle_since: AtomicU64::new(0), eviction: Notify::new() });
        table.slots.insert(id, Arc::clone(&state));
        table.clients.entry(client).or_default().insert(id);
        self.count.store(table.slots.len(), Ordering::Relaxed);
        metrics::gauge!("lictor.dns.tcp.connections").increment(1.0);
        Some(ConnectionSlot {
            slots: Arc::clone(self),
            client,
            id,
            state,
            buffered_bytes: AtomicUsize::new(0),
        })
    }

    /// Evicts an idle connection if a limit is reached. Returns whether `client` may open another
    /// connection.
    fn try_make_room_for_connection(&self, table: &SlotTable, client: ClientNetwork) -> bool {
        let client_slots = table.clients.get(&client);
        let count = table.slots.len();
        let client_count = client_slots.map_or(0, BTreeSet::len);
        if self.max + self.evicting_max <= count
            || self.per_client_max + self.evicting_max <= client_count
        {
            return false;
        }
        let victim = match client_slots {
            Some(client_slots) if self.per_client_max <= client_count => {
                find_longest_idle_connection(
                    client_slots.iter().filter_map(|id| table.slots.get(id)),
                )
            }
            _ if self.max <= count => find_longest_idle_connection(table.slots.values()),
            _ => return true,
        };
        let Some(victim) = victim else { return false };
        // Mark the evicted connection as busy, so that it is not chosen again while it is closing.
        victim.idle_since.store(0, Ordering::Relaxed);
        victim.eviction.notify_one();
        metrics::counter!("lictor.dns.tcp.gave_way").increment(1);
        true
    }

    fn lock(&self) -> MutexGuard<'_, SlotTable> {
        self.table.lock()
    }
}

/// Returns the connection that has been idle longest. Only the first `EVICTION_SCAN_MAX` of `slots`
/// are examined.
fn find_longest_idle_connection<'a>(
    slots: impl Iterator<Item = &'a Arc<SlotState>>,
) -> Option<&'a Arc<SlotState>> {
    let idle_since = |state: &&Arc<SlotState>| state.idle_since.load(Ordering::Relaxed);
    slots.take(EVICTION_SCAN_MAX).filter(|state| idle_since(state) != 0).min_by_key(idle_since)
}

impl ConnectionSlot {
    /// Marks the connection as idle, and therefore evictable. Does nothing if it is already idle.
    pub(super) fn mark_idle(&self) {
        if self.state.idle_since.load(Ordering::Relaxed) == 0 {
            let order = 1 + self.slots.idle_sequence.fetch_add(1, Ordering::Relaxed);
            self.state.idle_since.store(order, Ordering::Relaxed);
        }
    }

    /// Marks the connection as busy, which protects it from eviction.
    pub(super) fn mark_busy(&self) {
        self.state.idle_since.store(0, Ordering::Relaxed);
    }

    /// Waits until the connection is evicted to make way for a new one.
    pub(super) async fn wait_for_eviction(&self) {
        self.state.eviction.notified().await;
    }

    /// Records how many bytes of partial messages and unwritten replies the connection has
    /// buffered.
    ///
    /// Returns `false` if `bytes` exceeds `DNS_TCP_BUFFER_EXEMPT_BYTES` and the total for all
    /// connections exceeds `DNS_TCP_BUFFERED_BYTES_MAX`.
    pub(super) fn try_set_buffered_bytes(&self, bytes: usize) -> bool {
        let after = if bytes <= DNS_TCP_BUFFER_EXEMPT_BYTES { 0 } else { bytes };
        let before = self.buffered_bytes.swap(after, Ordering::Relaxed);
        if before != after {
            // Add before subtracting, so that the total never drops below the real amount.
            self.slots.buffered_bytes.fetch_add(after, Ordering::Relaxed);
            self.slots.buffered_bytes.fetch_sub(before, Ordering::Relaxed);
        }
        after == 0
            || self.slots.buffered_bytes.load(Ordering::Relaxed) <= DNS_TCP_BUFFERED_BYTES_MAX
    }

    /// Returns how long the connection may stay idle. The timeout is shorter once three quarters of
    /// the connection limit are in use.
    pub(super) fn idle_timeout(&self) -> Duration {
        let high_watermark = self.slots.max - self.slots.max / 4;
        if self.slots.count.load(Ordering::Relaxed) < high_watermark {
            DNS_TCP_IDLE_TIMEOUT
        } else {
            DNS_TCP_BUSY_IDLE_TIMEOUT
        }
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.try_set_buffered_bytes(0);
        let mut table = self.slots.lock();
        table.slots.remove(&self.id);
        if let Some(client_slots) = table.clients.get_mut(&self.client) {
            client_slots.remove(&self.id);
            if client_slots.is_empty() {
                table.clients.remove(&self.client);
            }
        }
        self.slots.count.store(table.slots.len(), Ordering::Relaxed);
        metrics::gauge!("lictor.dns.tcp.connections").decrement(1.0);
    }
}

impl ClientNetwork {
    fn new(address: IpAddr) -> Self {
        match address.to_canonical() {
            IpAddr::V4(v4) => Self(v4.into()),
            IpAddr::V6(v6) => Self(Ipv6Addr::from_bits(v6.to_bits() & NETWORK_BITS).into()),
        }
    }
}

/// Mask for the /64 prefix of an IPv6 address.
const NETWORK_BITS: u128 = !0 << 64;

/// Maximum number of connections examined when choosing one to evict.
const EVICTION_SCAN_MAX: usize = 256;

#[cfg(test)]
mod tests;
