//! Where agents of the network in memory find themselves, by the probes that they send anyway.

use std::time::Duration;

use lictor_base::model::coordinate::Coordinate;

use crate::gossip::tests::pool;
use crate::gossip::wire::{CoordinateItem, EventItem, News};

#[test]
fn agents_learn_how_far_they_are_from_each_other() {
    let places = [0, 0, 20, 25, 60, 80];
    let mut network = pool(1, places.len());
    for (agent, place) in network.agents.iter_mut().zip(places) {
        agent.place = place;
    }
    network.loss_percent = 5;
    network.run(Duration::from_secs(300));
    for one in &network.agents {
        for other in network.agents.iter().filter(|other| other.name != one.name) {
            let estimate = one.locator.coordinate().estimate_rtt(&other.locator.coordinate());
            // Each way takes 2 ms more on average.
            let way = Duration::from_millis(2 * one.place.abs_diff(other.place) + 4);
            let difference = estimate.abs_diff(way);
            let allowed = way / 5 + Duration::from_millis(2);
            assert!(
                difference <= allowed,
                "{} to {}: {estimate:?}, not {way:?}",
                one.name,
                other.name
            );
        }
    }
}

#[test]
fn agents_without_coordinates_leave_them_out() {
    let mut item = Vec::new();
    CoordinateItem::new(&Coordinate::origin()).append_to(&mut item);
    assert!(News::decode(&item[2..]).is_err());
    assert!(EventItem::decode(&item[2..]).is_err());
    assert!(item.len() <= 70, "{} bytes", item.len());
}
