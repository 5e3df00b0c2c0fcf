//! How soon a pool notices who is gone, and that it takes nobody for dead who lives.

use std::time::Duration;

use lictor_base::model::member::MemberStatus;

use crate::gossip::tests::network::{Condition, Network};
use crate::gossip::tests::{failures, pool};

/// The time until all others count an agent as failed whose condition changes; the longest of many runs. `is_missed`
/// says whether a connection to it breaks, which another agent notices.
fn slowest(count: usize, condition: Condition, is_missed: bool) -> Duration {
    let times = (0..20).map(|seed| {
        let mut network = pool(seed, count);
        network.run(Duration::from_millis(3_000 + seed * 37));
        network.agents[1].condition = condition;
        if is_missed {
            let name = network.agents[1].name.clone();
            network.call(0, |membership, now| membership.probe(&name, now));
        }
        let failed = |network: &Network| network.all_see(1, Some(MemberStatus::Failed));
        let time = network.run_until(Duration::from_secs(20), failed);
        time.unwrap_or_else(|| panic!("seed {seed}: nobody misses one of {count}: {condition:?}"))
    });
    times.max().unwrap_or_default()
}

#[test]
fn dead_member_is_detected_within_seconds() {
    for (count, condition, is_missed, longest_ms) in [
        (5, Condition::Killed, true, 2_000),
        (5, Condition::Killed, false, 3_500),
        (5, Condition::Off, true, 5_000),
        (5, Condition::Off, false, 5_000),
        (3, Condition::Killed, false, 3_000),
        (3, Condition::Off, false, 5_000),
    ] {
        let time = slowest(count, condition, is_missed);
        assert!(
            time <= Duration::from_millis(longest_ms),
            "{condition:?}, one of {count}, missed: {is_missed}: {time:?}"
        );
    }
}

#[test]
fn member_stopped_for_three_seconds_stays_alive() {
    for seed in 0..20 {
        let mut network = pool(seed, 5);
        network.run(Duration::from_millis(seed * 37));
        network.agents[1].condition = Condition::Stopped;
        if seed % 2 == 0 {
            let name = network.agents[1].name.clone();
            network.call(0, |membership, now| membership.probe(&name, now));
        }
        network.run(Duration::from_secs(3));
        network.resume(1);
        network.run(Duration::from_secs(10));
        assert!(network.is_whole(), "seed {seed}");
        assert_eq!(failures(&network), [], "seed {seed}");
    }
}

#[test]
fn member_that_restarts_at_once_stays_alive() {
    for seed in 0..10 {
        let mut network = pool(seed, 3);
        network.agents[1].condition = Condition::Killed;
        network.run(Duration::from_millis(700));
        network.restart(1);
        assert!(network.run_until(Duration::from_secs(2), Network::is_whole).is_some());
        network.run(Duration::from_secs(10));
        assert_eq!(failures(&network), [], "seed {seed}");
    }
}

#[test]
fn nobody_counts_as_failed_that_is_600_ms_away() {
    for loss_percent in [0, 3] {
        let mut network = pool(1, 5);
        network.loss_percent = loss_percent;
        (3..5).for_each(|agent| network.agents[agent].place = 300 * (agent as u64 - 2));
        network.run(Duration::from_secs(120));
        assert_eq!(failures(&network), [], "{loss_percent} % are lost");
    }
}

#[test]
fn nobody_counts_as_failed_where_datagrams_get_lost() {
    for (count, loss_percent, secs) in [(5, 1, 300), (5, 3, 300), (5, 5, 300), (20, 5, 60)] {
        let mut network = pool(1, count);
        network.loss_percent = loss_percent;
        network.run(Duration::from_secs(secs));
        assert_eq!(failures(&network), [], "{loss_percent} % are lost between {count} agents");
    }
}
