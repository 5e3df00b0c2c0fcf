//! Simulates one link that all hosts share, with a bandwidth and a queue.

use std::time::Duration;

use tokio::time::Instant;

use crate::sim::network::SimNetwork;

#[derive(Default)]
pub(super) struct SharedLink {
    /// `None` if the bandwidth is unlimited.
    capacity: Option<LinkCapacity>,
    /// When the last queued packet has been transmitted.
    idle_at: Option<Instant>,
    /// Includes the packets that were dropped.
    offered_bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::sim) struct LinkCapacity {
    pub(in crate::sim) kbit_per_second: u64,
    /// The longest time that a datagram may wait.
    pub(in crate::sim) queue: Duration,
}

impl SimNetwork {
    pub(in crate::sim) fn limit_bandwidth(&self, capacity: LinkCapacity) {
        self.shared.lock().link.capacity = Some(capacity);
    }

    pub(in crate::sim) fn offered_bytes(&self) -> u64 {
        self.shared.lock().link.offered_bytes
    }
}

impl SharedLink {
    /// Returns the time that a packet spends in the queue, or `None` if the queue is full.
    pub(super) fn send_packet(&mut self, payload_bytes: usize) -> Option<Duration> {
        let limit = self.capacity.map(|it| Instant::now() + it.queue);
        if limit < self.idle_at {
            self.offered_bytes += payload_bytes as u64 + UDP_HEADER_BYTES;
            return None;
        }
        Some(self.enqueue(payload_bytes as u64 + UDP_HEADER_BYTES))
    }

    /// Returns the time that a segment spends in the queue. TCP would retransmit it until it fits.
    pub(super) fn send_segment(&mut self, payload_bytes: usize) -> Duration {
        // The second header is that of the acknowledgement.
        self.enqueue(payload_bytes as u64 + 2 * TCP_HEADER_BYTES)
    }

    fn enqueue(&mut self, bytes: u64) -> Duration {
        self.offered_bytes += bytes;
        let (Some(capacity), now) = (self.capacity, Instant::now()) else { return Duration::ZERO };
        let start = self.idle_at.unwrap_or(now).max(now);
        *self
            .idle_at
            .insert(start + Duration::from_micros(bytes * 8_000 / capacity.kbit_per_second))
            - now
    }
}

const UDP_HEADER_BYTES: u64 = 28;

const TCP_HEADER_BYTES: u64 = 52;

/// The payload that makes a packet as large as a SYN.
pub(super) const SYN_BYTES: usize = 32;
