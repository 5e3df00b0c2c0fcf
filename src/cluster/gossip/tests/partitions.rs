//! Tests that a pool converges within seconds after a network partition ends.

use std::time::Duration;

use lictor_base::model::name::NodeName;

use crate::gossip::tests::{converged_pool, observed_failures};

#[derive(Clone, Copy, Debug)]
enum Partition {
    /// Every agent is isolated from all others, as if the network switch were powered off.
    All,
    One,
    Halves,
}

impl Partition {
    /// Returns the side of the partition that `agent` is on. Agents on the same side can reach each
    /// other.
    fn side(self, agent: usize) -> u8 {
        let side = match self {
            Self::All => agent,
            Self::One => usize::from(agent == 1),
            Self::Halves => agent % 2,
        };
        u8::try_from(side).unwrap()
    }
}

/// Partitions a pool for `secs` seconds, and returns the time it then takes to converge.
fn time_to_heal(seed: u64, count: usize, partition: Partition, secs: u64) -> Duration {
    let mut network = converged_pool(seed, count);
    network.run_for(Duration::from_millis(seed * 371 % 5_000));
    (0..count).for_each(|agent| network.agents[agent].side = partition.side(agent));
    network.run_for(Duration::from_secs(secs));
    (0..count).for_each(|agent| network.agents[agent].side = 0);
    let restored_at = network.now;
    while !network.is_converged() {
        let time = network.now.since(restored_at);
        assert!(
            time < Duration::from_secs(60),
            "{count} agents, {partition:?}, {secs} s, seed {seed}"
        );
        network.run_for(Duration::from_millis(50));
    }
    // Agents on the same side must not have marked each other as failed. Short partitions are
    // exempt, since failure reports from the other side may still be propagating when they end.
    let number = |name: &NodeName| name.as_str()[1..].parse().unwrap();
    for (observer, member) in observed_failures(&network) {
        let is_partitioned = partition.side(number(&observer)) != partition.side(number(&member));
        assert!(
            is_partitioned || secs < 10,
            "{observer} marked {member} as failed: {count} agents, {partition:?}, {secs} s, seed {seed}"
        );
    }
    network.now.since(restored_at)
}

#[test]
fn pool_heals_within_seconds_after_partition() {
    for (count, secs, seeds) in
        [(2, 5, 3), (2, 30, 2), (3, 5, 3), (3, 30, 2), (5, 5, 3), (5, 30, 2)]
    {
        for partition in [Partition::All, Partition::One, Partition::Halves] {
            for seed in 0..seeds {
                let time = time_to_heal(seed, count, partition, secs);
                assert!(
                    time <= Duration::from_secs(5),
                    "{count} agents, {partition:?}, {secs} s, seed {seed}: {time:?}"
                );
            }
        }
    }
}

/// The partition ends shortly before the suspicion timeout expires. The timeout restarts when
/// connectivity returns, so members have time to refute the suspicions.
#[test]
#[ignore = "slow"]
fn partition_under_three_seconds_fails_no_member() {
    for seed in 0..20 {
        let mut network = converged_pool(seed, 5);
        network.run_for(Duration::from_millis(seed * 371));
        (0..5).for_each(|agent| network.agents[agent].side = Partition::All.side(agent));
        network.run_for(Duration::from_millis(2_800));
        (0..5).for_each(|agent| network.agents[agent].side = 0);
        network.run_for(Duration::from_secs(10));
        assert_eq!(observed_failures(&network), [], "seed {seed}");
    }
}
