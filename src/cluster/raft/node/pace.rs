//! Round trips to the other servers, and the time that disks take → the times of heartbeats and elections.
//!
//! openraft reads its times when it starts, so another pace is another run of it, on the same log and state. All servers
//! go at the pace that the slowest voter needs, as they say in their reports. `background.rs` applies a change.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;
use std::time::Duration;

use lictor_base::model::lock::lock;

use crate::raft::config::Pace;
use crate::raft::node::consensus::Consensus;

/// Estimates the pace that this server needs.
pub(super) struct PaceEstimator {
    /// The Raft ID of this server.
    own: u64,
    /// The fastest pace that the operator allows.
    pace_min: Pace,
    /// The latest round-trip times to each server.
    round_trips: Mutex<BTreeMap<u64, VecDeque<Duration>>>,
}

impl PaceEstimator {
    pub(super) fn new(own: u64, pace_min: Pace) -> Self {
        Self { own, pace_min, round_trips: Mutex::default() }
    }

    pub(super) fn record_round_trip(&self, server: u64, time: Duration) {
        let mut last = lock(&self.round_trips);
        let last = last.entry(server).or_default();
        last.push_front(time);
        last.truncate(COUNT);
    }

    pub(super) fn estimate(&self, consensus: &Consensus) -> Pace {
        let voters = consensus.metrics().membership_config;
        let others = voters.voter_ids().filter(|voter| *voter != self.own);
        let round_trip = self.longest_round_trip(others);
        Pace::needed(round_trip, consensus.log.write_time()).max(self.pace_min)
    }

    /// The round-trip time to the farthest of these servers. Each server's minimum is used, because slower replies
    /// measure its load and not its distance.
    fn longest_round_trip(&self, servers: impl Iterator<Item = u64>) -> Duration {
        let last = lock(&self.round_trips);
        let known = servers.filter_map(|server| last.get(&server));
        let shortest = known.filter(|times| 1 < times.len()).filter_map(|times| times.iter().min());
        shortest.max().copied().unwrap_or_default()
    }
}

/// Round trips that are remembered for each server.
const COUNT: usize = 3;
