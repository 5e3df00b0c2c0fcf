//! Defines the openraft configuration and the heartbeat and election timeouts.

use std::time::Duration;

use openraft::{Config, SnapshotPolicy};

/// A multiplier, from 1 to 10, that scales heartbeat and election timeouts for slow networks and
/// disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::raft) struct RaftTiming(u32);

impl RaftTiming {
    const MULTIPLIER_MAX: u32 = 10;

    /// The timeout multipliers that `for_latency` chooses from. There are only a few, so that small
    /// changes in latency rarely change the Raft timeouts.
    const STEPS: [Self; 5] = [Self(1), Self(2), Self(4), Self(7), Self(Self::MULTIPLIER_MAX)];

    /// Creates a timing from `multiplier`, clamped to the valid range.
    pub(in crate::raft) fn new(multiplier: u32) -> Self {
        Self(multiplier.clamp(1, Self::MULTIPLIER_MAX))
    }

    pub(in crate::raft) fn multiplier(self) -> u32 {
        self.0
    }

    /// Returns the shortest heartbeat and election timeouts that keep a leader stable at the given
    /// network and disk latency.
    ///
    /// A heartbeat must be answered before the next one is due. A vote request must be answered
    /// within the election timeout, and can take two disk writes: the one in progress, and the one
    /// that stores the vote.
    pub(in crate::raft) fn for_latency(round_trip: Duration, write_latency: Duration) -> Self {
        let is_enough = |timing: &Self| {
            round_trip.mul_f64(1.1) + NETWORK_MARGIN <= timing.heartbeat_interval()
                && round_trip + write_latency.mul_f64(2.5) <= timing.election_timeout_min()
        };
        Self::STEPS.into_iter().find(is_enough).unwrap_or(Self(Self::MULTIPLIER_MAX))
    }

    /// Returns the interval between heartbeats, which is also their response timeout.
    pub(in crate::raft) fn heartbeat_interval(self) -> Duration {
        HEARTBEAT_INTERVAL * self.0
    }

    /// Returns the minimum election timeout, which is well above the duration of a slow sync.
    pub(in crate::raft) fn election_timeout_min(self) -> Duration {
        ELECTION_TIMEOUT_MIN * self.0
    }

    /// Returns the maximum election timeout. Servers also refuse to vote for this long after
    /// contact with a leader.
    pub(in crate::raft) fn election_timeout_max(self) -> Duration {
        LEADER_LEASE * self.0
    }
}

/// Builds the openraft configuration for `timing`.
pub(in crate::raft) fn openraft_config(
    timing: RaftTiming,
) -> Result<Config, openraft::ConfigError> {
    let config = Config {
        cluster_name: "lictor".to_owned(),
        heartbeat_interval: to_millis(timing.heartbeat_interval()),
        election_timeout_min: to_millis(timing.election_timeout_min()),
        election_timeout_max: to_millis(timing.election_timeout_max()),
        // Keep election timeouts off during startup, where a sole voter triggers its election
        // explicitly. `RaftNode::enable_elections` turns them on afterwards.
        enable_elect: false,
        // Without pre-vote, a server that returns from a partition would depose a healthy leader.
        enable_pre_vote: Some(true),
        // A restarted leader would otherwise campaign without a pre-vote, and depose its successor.
        enable_leader_restore: Some(false),
        // A follower that returns with an older copy of its data directory lacks entries that it has
        // acknowledged. The leader would otherwise never send them again.
        allow_log_reversion: Some(true),
        // Disable openraft's automatic snapshots. A snapshot is a sync of the on-disk catalog, so
        // `MirrorWriter`, which writes that catalog, decides when to take one.
        snapshot_policy: SnapshotPolicy::Never,
        // `node::retention` decides when to purge the log, because openraft counts entries rather
        // than bytes.
        max_in_snapshot_log_to_keep: u64::MAX,
        // These settings limit only the number of pending commands. Their total size is limited
        // before they reach openraft.
        api_channel_size: Some(4_096),
        notification_channel_size: Some(4_096),
        max_append_entries: Some(1_024),
        // `quorum_loss_probe_interval` stays unset: `network::quorum_loss` explains why.
        ..Config::default()
    };
    config.validate()
}

fn to_millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// How long a leader may serve reads locally after sending a request that a quorum acknowledged.
///
/// Every server refuses to vote for at least this long after contact with a leader, regardless of
/// its timing multiplier. The leader therefore does not need to know the other servers' timing.
pub(in crate::raft) const LEADER_LEASE: Duration = Duration::from_millis(500);

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);

const ELECTION_TIMEOUT_MIN: Duration = Duration::from_millis(300);

/// Allowance for heartbeat overhead on top of the round-trip time.
const NETWORK_MARGIN: Duration = Duration::from_millis(10);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latency_raises_timing_multiplier() {
        for (round_trip_ms, write_ms, multiplier) in [
            (0, 0, 1),
            (80, 20, 1),
            (1, 110, 1),
            (150, 0, 2),
            (300, 0, 4),
            (600, 0, 7),
            (1, 200, 2),
            (1, 500, 7),
            (300, 200, 4),
            (5_000, 0, 10),
        ] {
            let [round_trip, write_latency] = [round_trip_ms, write_ms].map(Duration::from_millis);
            let timing = RaftTiming::for_latency(round_trip, write_latency);
            assert_eq!(timing.multiplier(), multiplier, "{round_trip_ms} ms, {write_ms} ms");
        }
        for multiplier in 0..12 {
            openraft_config(RaftTiming::new(multiplier)).unwrap();
        }
    }
}
