//! Who may be connected: places in all and for each client, and who has to leave where they are taken.
//!
//! RFC 9210 §4.2 leaves it to the server whether it then refuses the new connection or closes an idle one. The
//! new one has a query; one that waits for its client has none, and RFC 7766 §6.2.4 has its client ready
//! to find it closed. So the one that waits longest leaves: among the client's own, where it has all that one
//! client may have, otherwise among everybody's. A program that forgets to close thereby never locks its
//! machine out, nor a crowd that says nothing those who ask. The new one is refused only where nobody waits.
//!
//! Bytes that connections hold are bounded in all too: many that each send half of a large message, or do not
//! read, would add up. Those that hold few, as usual queries and replies do, are never asked about.
//!
//! "Longest" is found among the oldest few connections, so that a flood of new ones costs little each.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use lictor_base::model::limits::{
    DNS_TCP_BUFFER_EXEMPT_BYTES, DNS_TCP_BUFFERED_BYTES_MAX, DNS_TCP_BUSY_IDLE_TIMEOUT,
    DNS_TCP_EVICTING_MAX, DNS_TCP_IDLE_TIMEOUT,
};
use lictor_base::model::lock::lock;
use tokio::sync::Notify;

pub(super) struct ConnectionSlots {
    /// How many there are.
    max: usize,
    /// How many one client may have.
    per_client_max: usize,
    /// How many more there may be for a moment, while those that were told to leave still do.
    evicting_max: usize,
    /// How many are taken: the length of `taken.seats`, without the lock.
    count: AtomicUsize,
    /// How often a connection began to wait: the order in which they did.
    idle_sequence: AtomicU64,
    /// Bytes that connections hold, those that hold few left out.
    buffered_bytes: AtomicUsize,
    /// Those that are taken.
    table: Mutex<SlotTable>,
}

/// Places that are taken.
#[derive(Default)]
struct SlotTable {
    /// All, by their number: the oldest first.
    slots: BTreeMap<u64, Arc<SlotState>>,
    /// Their numbers by client.
    clients: HashMap<ClientNetwork, BTreeSet<u64>>,
    /// How many ever were.
    last_id: u64,
}

/// What the connection and the places know of each other.
struct SlotState {
    /// Since when it waits for its client, as the order says; 0 while it works.
    idle_since: AtomicU64,
    /// Says that it has to leave.
    eviction: Notify,
}

/// The place of one connection, until it is dropped.
pub(super) struct ConnectionSlot {
    slots: Arc<ConnectionSlots>,
    client: ClientNetwork,
    id: u64,
    /// What both sides know.
    state: Arc<SlotState>,
    /// Its share of the bytes that are held.
    buffered_bytes: AtomicUsize,
}

/// Who counts as one: an IPv4 address, or an IPv6 network of 64 bits, which is what one customer has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct ClientNetwork(IpAddr);

impl ConnectionSlots {
    pub(super) fn new(max: usize, per_client_max: usize) -> Self {
        let evicting_max = DNS_TCP_EVICTING_MAX.min(max);
        let (count, idle_sequence, buffered_bytes) =
            (AtomicUsize::new(0), AtomicU64::new(0), AtomicUsize::new(0));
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

    /// Gives a place to a new connection; another one may have to leave for it. None is given where nobody
    /// can, or too many that were told to have not left yet.
    pub(super) fn try_acquire(self: &Arc<Self>, address: IpAddr) -> Option<ConnectionSlot> {
        let client = ClientNetwork::new(address);
        let mut table = self.lock();
        if !self.evict_if_full(&table, client) {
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

    /// Whether there is room for another one of a client's, now or soon.
    fn evict_if_full(&self, table: &SlotTable, client: ClientNetwork) -> bool {
        let client_slots = table.clients.get(&client);
        let (count, client_count) = (table.slots.len(), client_slots.map_or(0, BTreeSet::len));
        if self.max + self.evicting_max <= count
            || self.per_client_max + self.evicting_max <= client_count
        {
            return false;
        }
        let victim = match client_slots {
            Some(client_slots) if self.per_client_max <= client_count => {
                longest_idle(client_slots.iter().filter_map(|id| table.slots.get(id)))
            }
            _ if self.max <= count => longest_idle(table.slots.values()),
            _ => return true,
        };
        let Some(victim) = victim else { return false };
        // Nobody is told twice.
        victim.idle_since.store(0, Ordering::Relaxed);
        victim.eviction.notify_one();
        metrics::counter!("lictor.dns.tcp.gave_way").increment(1);
        true
    }

    fn lock(&self) -> MutexGuard<'_, SlotTable> {
        lock(&self.table)
    }
}

/// The one that waits longest for its client, as far as is looked.
fn longest_idle<'a>(slots: impl Iterator<Item = &'a Arc<SlotState>>) -> Option<&'a Arc<SlotState>> {
    let idle_since = |state: &&Arc<SlotState>| state.idle_since.load(Ordering::Relaxed);
    slots.take(EVICTION_SCAN_MAX).filter(|state| idle_since(state) != 0).min_by_key(idle_since)
}

impl ConnectionSlot {
    /// Its connection waits for its client from now on, unless it did already.
    pub(super) fn mark_idle(&self) {
        if self.state.idle_since.load(Ordering::Relaxed) == 0 {
            let order = 1 + self.slots.idle_sequence.fetch_add(1, Ordering::Relaxed);
            self.state.idle_since.store(order, Ordering::Relaxed);
        }
    }

    /// Its connection has something to do for its client.
    pub(super) fn mark_busy(&self) {
        self.state.idle_since.store(0, Ordering::Relaxed);
    }

    /// Waits until the place is wanted for another connection.
    pub(super) async fn evicted(&self) {
        self.state.eviction.notified().await;
    }

    /// Takes note of how many bytes its connection holds, of messages that are not whole and replies that are
    /// not written. Returns whether it may: not, where it is many and all together hold too many.
    pub(super) fn try_set_buffered(&self, bytes: usize) -> bool {
        let after = if bytes <= DNS_TCP_BUFFER_EXEMPT_BYTES { 0 } else { bytes };
        let before = self.buffered_bytes.swap(after, Ordering::Relaxed);
        if before != after {
            // One after the other, so that the sum never gets below what is held.
            self.slots.buffered_bytes.fetch_add(after, Ordering::Relaxed);
            self.slots.buffered_bytes.fetch_sub(before, Ordering::Relaxed);
        }
        after == 0
            || self.slots.buffered_bytes.load(Ordering::Relaxed) <= DNS_TCP_BUFFERED_BYTES_MAX
    }

    /// How long its connection may be idle.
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
        self.try_set_buffered(0);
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

/// The upper half of an address.
const NETWORK_BITS: u128 = !0 << 64;

/// Connections that are looked at to find one that can leave.
const EVICTION_SCAN_MAX: usize = 256;

#[cfg(test)]
mod tests;
