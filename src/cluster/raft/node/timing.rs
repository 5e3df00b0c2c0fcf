//! Estimates heartbeat and election timeouts from the measured network and disk latency.
//!
//! openraft reads its timeouts only at startup, so changing them restarts it on the same log and
//! catalog. All servers use the longest timeouts that any voter needs. `background.rs` applies the
//! changes.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use lictor_state::cluster::{RpcError, RpcMethod};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::raft::config::RaftTiming;
use crate::raft::network::PeerNetwork;
use crate::raft::node::consensus::Consensus;

/// Estimates the heartbeat and election timeouts that this server needs.
pub(super) struct TimingEstimator {
    /// This server's Raft ID.
    local_id: u64,
    /// The shortest heartbeat and election timeouts that the configuration allows.
    timing_min: Mutex<RaftTiming>,
    /// The most recent round-trip times to each server, by Raft ID.
    round_trips: Mutex<BTreeMap<u64, VecDeque<Duration>>>,
}

impl TimingEstimator {
    pub(super) fn new(local_id: u64, timing_min: RaftTiming) -> Self {
        Self { local_id, timing_min: Mutex::new(timing_min), round_trips: Mutex::default() }
    }

    pub(super) fn set_timing_min(&self, timing: RaftTiming) {
        *self.timing_min.lock() = timing;
    }

    pub(super) fn record_round_trip(&self, server: u64, round_trip: Duration) {
        let mut samples = self.round_trips.lock();
        let samples = samples.entry(server).or_default();
        samples.push_front(round_trip);
        samples.truncate(ROUND_TRIP_SAMPLES);
    }

    pub(super) fn estimate_required_timing(&self, consensus: &Consensus) -> RaftTiming {
        let voters = consensus.metrics().membership_config;
        let others = voters.voter_ids().filter(|voter| *voter != self.local_id);
        let round_trip = self.longest_round_trip(others);
        RaftTiming::for_latency(round_trip, consensus.log.write_latency())
            .max(*self.timing_min.lock())
    }

    /// Returns the round-trip time to the most distant of `servers`. Each server's minimum is used,
    /// because slower responses reflect its load rather than its distance.
    fn longest_round_trip(&self, servers: impl Iterator<Item = u64>) -> Duration {
        let samples = self.round_trips.lock();
        let measured = servers.filter_map(|server| samples.get(&server));
        let shortest =
            measured.filter(|times| 1 < times.len()).filter_map(|times| times.iter().min());
        shortest.max().copied().unwrap_or_default()
    }
}

/// Returns the round-trip time to a server whose status report has taken `response_time`.
///
/// A report waits behind the requests of clients, and new timeouts cost an election. If the report
/// was slow, this therefore also times an empty heartbeat, which Raft's threads refuse at once.
pub(super) async fn measure_round_trip(
    network: &PeerNetwork,
    server: (u64, SocketAddr),
    response_time: Duration,
) -> Duration {
    if response_time < SLOW_RESPONSE_MIN {
        return response_time;
    }
    let started = Instant::now();
    match network.call::<(), ()>(server, (RpcMethod::Heartbeat, response_time), ()).await {
        Err(RpcError::Refused(_)) => started.elapsed(),
        _ => response_time,
    }
}

/// A shorter round trip hardly affects the timeouts.
const SLOW_RESPONSE_MIN: Duration = Duration::from_millis(20);

/// The number of round-trip times retained per server.
const ROUND_TRIP_SAMPLES: usize = 3;
