//! Pools on a network in memory, and a few on real sockets.

mod network;

mod sockets;

mod lines;

mod bad_input;

mod conflicts;

mod detection;

mod cuts;

mod blocked_udp;

mod large;

mod user_events;

mod keys;

mod locations;

use std::collections::BTreeMap;
use std::time::Duration;

use lictor_base::model::member::MemberStatus;
use lictor_base::model::name::NodeName;

use crate::gossip::membership::Membership;
use crate::gossip::tests::network::{Condition, Network};

/// A pool in which everybody knows everybody.
fn pool(seed: u64, count: usize) -> Network {
    let mut network = Network::new(seed, count);
    for agent in 1..count {
        network.join(agent, 0);
    }
    let time = network.run_until(Duration::from_secs(30), Network::is_whole);
    assert!(time.is_some(), "seed {seed}: {count} agents do not know each other");
    network
}

#[test]
fn everybody_knows_everybody() {
    for count in [2, 3, 5] {
        pool(1, count);
    }
}

#[test]
fn all_find_each_other_that_restart_at_once() {
    for seed in 0..10 {
        let mut network = pool(seed, 5);
        network.run(Duration::from_secs(40));
        (0..5).for_each(|agent| network.agents[agent].condition = Condition::Killed);
        for agent in 0..5 {
            network.run(Duration::from_secs(3));
            network.restart(agent);
        }
        let time = network.run_until(Duration::from_secs(20), Network::is_whole);
        assert!(time.is_some(), "seed {seed}");
    }
}

#[test]
fn leave_is_told_apart_from_failure() {
    let mut network = pool(1, 5);
    network.call(1, Membership::leave);
    let has_left = |network: &Network| network.all_see(1, Some(MemberStatus::Left));
    assert!(network.run_until(Duration::from_millis(100), has_left).is_some());
    assert_eq!(failures(&network), []);
}

#[test]
fn member_that_announced_its_leave_has_left_for_all() {
    for (seed, loss_percent) in (0..20).zip([0, 20].into_iter().cycle()) {
        let mut network = pool(seed, 7);
        network.run(Duration::from_secs(5));
        network.loss_percent = loss_percent;
        network.call(1, Membership::leave);
        let is_over = |network: &Network| network.agents[1].has_said_goodbye();
        let time = network.run_until(Duration::from_secs(3), is_over);
        assert!(time.is_some(), "seed {seed}");
        assert!(loss_percent != 0 || time <= Some(Duration::from_millis(200)), "{time:?}");
        assert!(network.all_see(1, Some(MemberStatus::Left)), "seed {seed}");
    }
}

#[test]
fn member_that_missed_a_change_hears_of_it_later() {
    for seed in 0..5 {
        let mut network = pool(seed, 5);
        let name = network.agents[1].name.clone();
        let tags = BTreeMap::from([("role".to_owned(), "node".to_owned())]);
        let is_known = |network: &Network| {
            let members = &network.agents[4].members;
            members.get(&name).is_some_and(|member| *member.tags == tags)
        };
        network.run(Duration::from_secs(5));
        network.agents[4].side = 1;
        network.call(1, |membership, now| membership.set_tags(tags.clone(), now));
        network.run(Duration::from_secs(2));
        network.agents[4].side = 0;
        assert!(!is_known(&network), "seed {seed}");
        assert!(network.run_until(Duration::from_secs(60), is_known).is_some(), "seed {seed}");
    }
}

#[test]
fn member_not_found_for_three_days_is_forgotten() {
    let mut network = pool(1, 2);
    network.run(Duration::from_secs(5));
    network.agents[1].condition = Condition::Off;
    network.restart(0);
    let known =
        |network: &mut Network| network.call(0, |membership, _| membership.acquaintances().len());
    network.run(Duration::from_secs(71 * 3_600));
    assert_eq!(known(&mut network), 1);
    network.run(Duration::from_secs(2 * 3_600));
    assert_eq!(known(&mut network), 0);
}

/// Who counted as failed for whom, ever.
fn failures(network: &Network) -> Vec<(NodeName, NodeName)> {
    let agents = network.agents.iter();
    let histories = agents.flat_map(|agent| agent.history.iter().map(|entry| (&agent.name, entry)));
    let failures = histories.filter(|(_, (_, _, status))| *status == MemberStatus::Failed);
    failures.map(|(observer, (_, member, _))| (observer.clone(), member.clone())).collect()
}
