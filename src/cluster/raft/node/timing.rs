//! Round trips to the other servers, and the time that disks take → the times of heartbeats and elections.
//!
//! openraft reads its times when it starts, so another pace is another run of it, on the same log and state. All servers
//! go at the pace that the slowest voter needs, as they say in their reports. `background.rs` applies a change.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;
use std::time::Duration;

use lictor_base::model::lock::lock;

use crate::raft::config::RaftTiming;
use crate::raft::node::consensus::Consensus;

/// Estimates the pace that this server needs.
pub(super) struct TimingEstimator {
    /// The Raft ID of this server.
    local_id: u64,
    /// The fastest pace that the operator allows.
    timing_min: RaftTiming,
    /// The latest round-trip times to each server.
    round_trips: Mutex<BTreeMap<u64, VecDeque<Duration>>>,
}

impl TimingEstimator {
    pub(super) fn new(local_id: u64, timing_min: RaftTiming) -> Self {
        Self { local_id, timing_min, round_trips: Mutex::default() }
    }

    pub(super) fn record_round_trip(&self, server: u64, round_trip: Duration) {
        let mut samples = lock(&self.round_trips);
        let samples = samples.entry(server).or_default();
        samples.push_front(round_trip);
        samples.truncate(ROUND_TRIP_SAMPLES);
    }

    pub(super) fn estimate(&self, consensus: &Consensus) -> RaftTiming {
        let voters = consensus.metrics().membership_config;
        let others = voters.voter_ids().filter(|voter| *voter != self.local_id);
        let round_trip = self.longest_round_trip(others);
        RaftTiming::for_latency(round_trip, consensus.log.write_latency()).max(self.timing_min)
    }

    /// The round-trip time to the farthest of these servers. Each server's minimum is used, because slower replies
    /// measure its load and not its distance.
    fn longest_round_trip(&self, servers: impl Iterator<Item = u64>) -> Duration {
        let samples = lock(&self.round_trips);
        let measured = servers.filter_map(|server| samples.get(&server));
        let shortest =
            measured.filter(|times| 1 < times.len()).filter_map(|times| times.iter().min());
        shortest.max().copied().unwrap_or_default()
    }
}

/// Round trips that are remembered for each server.
const ROUND_TRIP_SAMPLES: usize = 3;
