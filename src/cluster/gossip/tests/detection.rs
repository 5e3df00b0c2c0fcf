//! Tests that failures are detected quickly, and that live members are not declared dead.

use std::time::Duration;

use lictor_base::model::cluster::member::MemberStatus;

use crate::gossip::tests::network::{GossipNetwork, ProcessState};
use crate::gossip::tests::{converged_pool, observed_failures};

/// Returns the longest time, over 20 seeds, until all other agents mark an agent in state
/// `condition` as failed. If `is_probed` is set, one agent probes it immediately, as after a broken
/// connection.
fn worst_detection_time(count: usize, condition: ProcessState, is_probed: bool) -> Duration {
    let times = (0..20).map(|seed| {
        let mut network = converged_pool(seed, count);
        network.run_for(Duration::from_millis(3_000 + seed * 37));
        network.agents[1].state = condition;
        if is_probed {
            let name = network.agents[1].name.clone();
            network.with_membership(0, |membership, now| {
                membership.check_member_liveness_now(&name, now);
            });
        }
        let failed =
            |network: &GossipNetwork| network.all_see_status(1, Some(MemberStatus::Failed));
        let time = network.run_until(Duration::from_secs(20), failed);
        time.unwrap_or_else(|| {
            panic!("seed {seed}: failure not detected in a pool of {count}: {condition:?}")
        })
    });
    times.max().unwrap_or_default()
}

#[test]
#[ignore = "slow"]
fn dead_member_is_detected_within_seconds() {
    for (count, condition, is_probed, limit_ms) in [
        (5, ProcessState::Killed, true, 4_500),
        (5, ProcessState::Killed, false, 6_000),
        (5, ProcessState::PoweredOff, true, 5_000),
        (5, ProcessState::PoweredOff, false, 5_000),
        (3, ProcessState::Killed, false, 6_000),
        (3, ProcessState::PoweredOff, false, 5_000),
    ] {
        let time = worst_detection_time(count, condition, is_probed);
        assert!(
            time <= Duration::from_millis(limit_ms),
            "{condition:?}, pool of {count}, probed: {is_probed}: {time:?}"
        );
    }
}

#[test]
fn member_stopped_for_three_seconds_stays_alive() {
    for seed in 0..20 {
        let mut network = converged_pool(seed, 5);
        network.run_for(Duration::from_millis(seed * 37));
        network.agents[1].state = ProcessState::Stopped;
        if seed % 2 == 0 {
            let name = network.agents[1].name.clone();
            network.with_membership(0, |membership, now| {
                membership.check_member_liveness_now(&name, now);
            });
        }
        network.run_for(Duration::from_secs(3));
        network.resume(1);
        network.run_for(Duration::from_secs(10));
        assert!(network.is_converged(), "seed {seed}");
        assert_eq!(observed_failures(&network), [], "seed {seed}");
    }
}

#[test]
fn quickly_restarted_member_stays_alive() {
    for seed in 0..10 {
        let mut network = converged_pool(seed, 3);
        network.agents[1].state = ProcessState::Killed;
        network.run_for(Duration::from_millis(3_500));
        network.restart(1);
        assert!(network.run_until(Duration::from_secs(2), GossipNetwork::is_converged).is_some());
        network.run_for(Duration::from_secs(10));
        assert_eq!(observed_failures(&network), [], "seed {seed}");
    }
}

#[test]
#[ignore = "slow"]
fn latency_of_600_ms_fails_no_member() {
    for loss_percent in [0, 3] {
        let mut network = converged_pool(1, 5);
        network.loss_percent = loss_percent;
        (3..5).for_each(|agent| network.agents[agent].position_ms = 300 * (agent as u64 - 2));
        network.run_for(Duration::from_secs(120));
        assert_eq!(observed_failures(&network), [], "{loss_percent} % packet loss");
    }
}

#[test]
#[ignore = "slow"]
fn packet_loss_fails_no_member() {
    for (count, loss_percent, secs) in [(5, 1, 300), (5, 3, 300), (5, 5, 300), (20, 5, 60)] {
        let mut network = converged_pool(1, count);
        network.loss_percent = loss_percent;
        network.run_for(Duration::from_secs(secs));
        assert_eq!(observed_failures(&network), [], "{loss_percent} % packet loss, {count} agents");
    }
}
