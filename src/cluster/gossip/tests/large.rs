//! Pools of hundreds of agents. What they do grows with the square of their number, so that a thousand take a minute.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::gossip::tests::network::{Condition, Network};
use crate::gossip::wire::{Record, Wanted};

/// A pool in which everybody knows everybody from the start.
fn large_pool(count: usize) -> Network {
    let mut network = Network::large(1, count);
    let own = |agent| network.call(agent, |membership, _| membership.records(&Wanted::All));
    let records: Vec<Record> = (0..count).flat_map(own).collect();
    for agent in 0..count {
        let records = records.clone();
        network.call(agent, |membership, now| membership.merge(records, now)).unwrap();
    }
    network
}

/// Lets time pass until all running agents know something of a member; how long that took.
fn spread(network: &mut Network, member: usize, is_known: impl Fn(&Record) -> bool) -> Duration {
    let (step, started) = (Duration::from_millis(100), network.now);
    let wanted = Wanted::One(network.agents[member].name.clone());
    let mut ignorant: Vec<usize> = (0..network.agents.len()).filter(|n| *n != member).collect();
    while !ignorant.is_empty() {
        let time = network.now.since(started);
        assert!(time < Duration::from_secs(30), "{} agents do not know", ignorant.len());
        network.run(step);
        ignorant.retain(|agent| {
            let records = network.call(*agent, |membership, _| membership.records(&wanted));
            !records.iter().any(|record| {
                record.identity.name == network.agents[member].name && is_known(record)
            })
        });
    }
    network.now.since(started)
}

#[test]
fn hundreds_of_agents_hear_of_a_change_within_three_seconds() {
    let count = 300;
    let mut network = large_pool(count);
    let rate = |network: &Network, before: usize, secs: usize| {
        (network.sent_bytes - before) / count / secs
    };
    network.run(Duration::from_secs(2));
    let before = network.sent_bytes;
    network.run(Duration::from_secs(3));
    let calm = rate(&network, before, 3);

    let before = network.sent_bytes;
    let tags = BTreeMap::from([("role".to_owned(), "node".to_owned())]);
    let expected = tags.clone();
    network.call(7, |membership, now| membership.set_tags(tags, now));
    let is_known =
        |record: &Record| record.tags.as_ref().is_some_and(|tags| *tags.values == expected);
    let time = spread(&mut network, 7, is_known);
    network.run(Duration::from_secs(3).saturating_sub(time));
    let busy = rate(&network, before, 3);

    network.agents[8].condition = Condition::Killed;
    let death = spread(&mut network, 8, |record| record.state == foca::State::Down);
    assert!(time <= Duration::from_secs(3), "a change took {time:?}");
    assert!(death <= Duration::from_secs(6), "a death took {death:?}");
    assert!(calm <= 1_500, "a calm agent sends {calm} bytes a second");
    assert!(busy <= 5_000, "an agent that passes on a change sends {busy} bytes a second");
}

#[test]
fn agents_that_know_the_same_do_not_tell_each_other() {
    let count = 100;
    let mut network = large_pool(count);
    network.run(Duration::from_secs(10));
    let before = network.sent_bytes;
    network.run(Duration::from_secs(60));
    let rate = (network.sent_bytes - before) / count / 60;
    // Lists of all members would take 600 more.
    assert!(rate <= 550, "a calm agent sends {rate} bytes a second");
}

#[test]
fn a_hundred_agents_join_at_one_time() {
    let count = 100;
    let mut network = Network::large(1, count);
    (1..count).for_each(|agent| network.join(agent, 0));
    let mut secs = 0;
    let is_whole = |network: &mut Network| {
        (0..count).for_each(|agent| network.look(agent));
        network.is_whole()
    };
    while !is_whole(&mut network) {
        assert!(secs < 10, "they do not know each other after {secs} s");
        network.run(Duration::from_secs(1));
        secs += 1;
    }
    network.run(Duration::from_secs(20));
    assert!(is_whole(&mut network));
    assert_eq!(super::failures(&network), []);
}
