//! openraft's settings, and the times that follow from them.

use std::time::Duration;

use openraft::{Config, SnapshotPolicy};

/// How slow the network and the disks of the servers are: heartbeats and elections take so many times as long as on a
/// fast network, from 1 to [`RaftTiming::MAX`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::raft) struct RaftTiming(u32);

impl RaftTiming {
    const MULTIPLIER_MAX: u32 = 10;

    /// The paces that are chosen by measurement: few, so that the pace seldom changes.
    const STEPS: [Self; 5] = [Self(1), Self(2), Self(4), Self(7), Self(Self::MULTIPLIER_MAX)];

    /// The pace of this factor, or the nearest that there is.
    pub(in crate::raft) fn new(multiplier: u32) -> Self {
        Self(multiplier.clamp(1, Self::MULTIPLIER_MAX))
    }

    pub(in crate::raft) fn multiplier(self) -> u32 {
        self.0
    }

    /// The first step at which a leader outlives round trips and writes to disk that take so long: a heartbeat is
    /// answered before the next one is due, and a vote, which waits for the write before it and for its own, in time.
    pub(in crate::raft) fn for_latency(round_trip: Duration, write_latency: Duration) -> Self {
        let is_enough = |timing: &Self| {
            round_trip.mul_f64(1.1) + NETWORK_MARGIN <= timing.heartbeat_interval()
                && round_trip + write_latency.mul_f64(2.5) <= timing.election_timeout_min()
        };
        Self::STEPS.into_iter().find(is_enough).unwrap_or(Self(Self::MULTIPLIER_MAX))
    }

    /// Time between a leader's heartbeats, and for an answer to one.
    pub(in crate::raft) fn heartbeat_interval(self) -> Duration {
        HEARTBEAT_INTERVAL * self.0
    }

    /// Shortest silence that starts an election: well above a slow sync.
    pub(in crate::raft) fn election_timeout_min(self) -> Duration {
        ELECTION_TIMEOUT_MIN * self.0
    }

    /// Longest silence that starts an election. For so long servers refuse their votes after they heard a leader.
    pub(in crate::raft) fn election_timeout_max(self) -> Duration {
        LEADER_LEASE * self.0
    }
}

/// openraft's settings; what is not named is as openraft has it.
pub(in crate::raft) fn openraft_config(
    timing: RaftTiming,
) -> Result<Config, openraft::ConfigError> {
    let config = Config {
        cluster_name: "lictor".to_owned(),
        heartbeat_interval: to_millis(timing.heartbeat_interval()),
        election_timeout_min: to_millis(timing.election_timeout_min()),
        election_timeout_max: to_millis(timing.election_timeout_max()),
        // The start begins the first election itself where it can; `run` allows the others after it.
        enable_elect: false,
        // Without it, a peer that was cut off brings down a healthy leader when it returns.
        enable_pre_vote: Some(true),
        // A leader that reaches only one voter must not keep the others from electing (openraft#2080).
        quorum_loss_probe_interval: Some(to_millis(2 * timing.election_timeout_max())),
        // A restarted leader would resume with a state that may be older than what it showed before.
        enable_leader_restore: Some(false),
        // "Saving a state" is a sync of the mirror: the keeper knows when.
        snapshot_policy: SnapshotPolicy::Never,
        // `node/retention` says what the log forgets: openraft counts entries, and not their bytes.
        max_in_snapshot_log_to_keep: u64::MAX,
        // What waits is bounded by bytes before it comes here; these only bound the number.
        api_channel_size: Some(4_096),
        notification_channel_size: Some(4_096),
        max_append_entries: Some(1_024),
        ..Config::default()
    };
    config.validate()
}

fn to_millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// How long a leader may answer reads by itself after it sent what a quorum answered. Every server refuses its vote for at
/// least as long after it heard a leader, whatever its pace; so nobody has to know the pace of another server.
pub(in crate::raft) const LEADER_LEASE: Duration = Duration::from_millis(500);

/// [`RaftTiming::heartbeat_interval`] on a fast network.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);

/// [`RaftTiming::election_timeout_min`] on a fast network.
const ELECTION_TIMEOUT_MIN: Duration = Duration::from_millis(300);

/// What a heartbeat takes besides the round trip.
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
