//! Tests the network coordinates that simulated agents derive from their regular probes.

use std::time::Duration;

use lictor_base::model::cluster::coordinate::Coordinate;

use crate::gossip::tests::converged_pool;
use crate::gossip::wire::{MemberBroadcast, WireCoordinate, WireUserEvent};

#[test]
fn coordinates_estimate_rtt_between_agents() {
    let positions = [0, 0, 20, 25, 60, 80];
    let mut network = converged_pool(1, positions.len());
    for (agent, position) in network.agents.iter_mut().zip(positions) {
        agent.position_ms = position;
    }
    network.loss_percent = 5;
    network.run_for(Duration::from_secs(300));
    for one in &network.agents {
        for other in network.agents.iter().filter(|other| other.name != one.name) {
            let estimate = one
                .coordinate_tracker
                .coordinate()
                .estimate_rtt(&other.coordinate_tracker.coordinate());
            // Jitter adds 2 ms on average in each direction.
            let rtt = Duration::from_millis(2 * one.position_ms.abs_diff(other.position_ms) + 4);
            let difference = estimate.abs_diff(rtt);
            let allowed = rtt / 5 + Duration::from_millis(2);
            assert!(
                difference <= allowed,
                "{} to {}: {estimate:?}, not {rtt:?}",
                one.name,
                other.name
            );
        }
    }
}

#[test]
fn coordinate_item_is_small_and_no_other_kind_of_item() {
    let mut item = Vec::new();
    WireCoordinate::new(&Coordinate::origin()).append_to(&mut item);
    assert!(MemberBroadcast::decode(&item[2..]).is_err());
    assert!(WireUserEvent::decode(&item[2..]).is_err());
    assert!(item.len() <= 70, "{} bytes", item.len());
}
