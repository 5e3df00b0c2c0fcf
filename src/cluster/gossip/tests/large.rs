//! Tests pools of hundreds of agents. The cost is quadratic in the pool size, so a thousand agents
//! would take a minute.

use std::time::Duration;

use lictor_base::model::cluster::member::MemberTags;

use crate::gossip::tests::network::{GossipNetwork, ProcessState};
use crate::gossip::wire::{MemberFilter, MemberRecord};

/// Returns a pool in which every agent starts with the full member list.
fn large_pool(count: usize) -> GossipNetwork {
    let mut network = GossipNetwork::large(1, count);
    let local_records = |agent| {
        network.with_membership(agent, |membership, _| {
            membership.member_records_for_filter(&MemberFilter::All)
        })
    };
    let records: Vec<MemberRecord> = (0..count).flat_map(local_records).collect();
    for agent in 0..count {
        let records = records.clone();
        network
            .with_membership(agent, |membership, now| membership.merge_records(records, now))
            .unwrap();
    }
    network
}

/// Runs the network until every other agent's record of `member` satisfies `is_updated`, and
/// returns the elapsed time.
fn time_to_propagate(
    network: &mut GossipNetwork,
    member: usize,
    is_updated: impl Fn(&MemberRecord) -> bool,
) -> Duration {
    let (step, started) = (Duration::from_millis(100), network.now);
    let filter = MemberFilter::One(network.agents[member].name.clone());
    let mut pending: Vec<usize> = (0..network.agents.len()).filter(|n| *n != member).collect();
    while !pending.is_empty() {
        let time = network.now.since(started);
        assert!(
            time < Duration::from_secs(30),
            "{} agents have not received the update",
            pending.len()
        );
        network.run_for(step);
        pending.retain(|agent| {
            let records = network.with_membership(*agent, |membership, _| {
                membership.member_records_for_filter(&filter)
            });
            !records.iter().any(|record| {
                record.identity.name == network.agents[member].name && is_updated(record)
            })
        });
    }
    network.now.since(started)
}

#[test]
#[ignore = "slow"]
fn change_reaches_300_agents_within_three_seconds() {
    let count = 300;
    let mut network = large_pool(count);
    let rate = |network: &GossipNetwork, before: usize, secs: usize| {
        (network.sent_bytes - before) / count / secs
    };
    network.run_for(Duration::from_secs(2));
    let before = network.sent_bytes;
    network.run_for(Duration::from_secs(3));
    let idle = rate(&network, before, 3);

    let before = network.sent_bytes;
    let tags = MemberTags::from_iter([("role", "node")]);
    let expected = tags.clone();
    network.with_membership(7, |membership, now| membership.set_tags(tags, now));
    let is_updated =
        |record: &MemberRecord| record.tags.as_ref().is_some_and(|tags| *tags.values == expected);
    let time = time_to_propagate(&mut network, 7, is_updated);
    network.run_for(Duration::from_secs(3).saturating_sub(time));
    let busy = rate(&network, before, 3);

    network.agents[8].state = ProcessState::Killed;
    let death = time_to_propagate(&mut network, 8, |record| record.state == foca::State::Down);
    assert!(time <= Duration::from_secs(3), "a change took {time:?}");
    assert!(death <= Duration::from_secs(6), "failure detection took {death:?}");
    assert!(idle <= 1_500, "an idle agent sends {idle} bytes per second");
    assert!(busy <= 5_000, "an agent that propagates a change sends {busy} bytes per second");
}

#[test]
#[ignore = "slow"]
fn synced_agents_skip_full_state_exchange() {
    let count = 100;
    let mut network = large_pool(count);
    network.run_for(Duration::from_secs(10));
    let before = network.sent_bytes;
    network.run_for(Duration::from_secs(60));
    let rate = (network.sent_bytes - before) / count / 60;
    // The limit is low enough to fail if idle agents exchanged full member lists, which would add
    // 600 bytes per second.
    assert!(rate <= 550, "an idle agent sends {rate} bytes per second");
}

#[test]
#[ignore = "slow"]
fn hundred_agents_join_concurrently() {
    let count = 100;
    let mut network = GossipNetwork::large(1, count);
    (1..count).for_each(|agent| network.join(agent, 0));
    let mut secs = 0;
    let is_converged = |network: &mut GossipNetwork| {
        (0..count).for_each(|agent| network.refresh_members(agent));
        network.is_converged()
    };
    while !is_converged(&mut network) {
        assert!(secs < 10, "the pool has not converged after {secs} s");
        network.run_for(Duration::from_secs(1));
        secs += 1;
    }
    network.run_for(Duration::from_secs(20));
    assert!(is_converged(&mut network));
    assert_eq!(super::observed_failures(&network), []);
}
