//! Pools in which UDP is blocked and TCP is open, on virtual time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lictor_base::model::event::{EventFilter, UserEvent};
use lictor_base::model::limits::{
    GOSSIP_FALLBACK_STREAMS_MAX, GOSSIP_FALLBACK_STREAMS_PER_MEMBER_MAX,
};
use lictor_base::model::member::MemberStatus;
use lictor_base::model::name::Datacenter;

use crate::gossip::membership::Membership;
use crate::gossip::tests::network::{Condition, Network};
use crate::gossip::tests::{failures, pool};
use crate::gossip::wire::{EventItem, StatePart, read, write};
use crate::gossip::{Seal, Timing};

/// Which UDP traffic a firewall drops.
#[derive(Clone, Copy, Debug)]
enum Block {
    All,
    /// To and from agent 1.
    One,
    Inbound,
    Outbound,
    /// From agent 1 to agent 0.
    Link,
    /// Between even and odd agents.
    Halves,
}

const BLOCKS: [Block; 6] =
    [Block::All, Block::One, Block::Inbound, Block::Outbound, Block::Link, Block::Halves];

impl Block {
    fn drops(self, from: usize, to: usize) -> bool {
        match self {
            Self::All => true,
            Self::One => from == 1 || to == 1,
            Self::Inbound => to == 1,
            Self::Outbound => from == 1,
            Self::Link => (from, to) == (1, 0),
            Self::Halves => from % 2 != to % 2,
        }
    }

    fn apply(self, network: &mut Network) {
        let count = network.agents.len();
        let pairs = (0..count).flat_map(|from| (0..count).map(move |to| (from, to)));
        network.udp_blocks = pairs.filter(|(from, to)| self.drops(*from, *to)).collect();
    }
}

/// A pool in which the fallback has been active for some seconds.
fn blocked_pool(seed: u64, count: usize, block: Block) -> Network {
    let mut network = pool(seed, count);
    network.run(Duration::from_millis(6_000 + seed * 137));
    block.apply(&mut network);
    network.run(Duration::from_secs(10));
    network
}

/// Whether each agent reports exactly the members to or from which UDP is dropped.
fn is_reported(network: &Network) -> bool {
    let is_blocked = |one, other| {
        network.udp_blocks.contains(&(one, other)) || network.udp_blocks.contains(&(other, one))
    };
    network.agents.iter().enumerate().all(|(one, agent)| {
        let others = network.agents.iter().enumerate();
        let blocked = others.filter(|(other, _)| one != *other && is_blocked(one, *other));
        agent.is_legacy || blocked.map(|(_, other)| other.address).eq(agent.udp_blocked.clone())
    })
}

#[track_caller]
fn expect_within(network: &mut Network, secs: u64, what: &str, is_met: impl Fn(&Network) -> bool) {
    let time = network.run_until(Duration::from_secs(secs), is_met);
    assert!(time.is_some(), "not within {secs} s: {what}");
}

#[test]
fn no_member_fails_and_the_block_is_reported_while_it_lasts() {
    for block in BLOCKS {
        for (seed, count) in [(0, 2), (1, 3), (2, 6), (3, 6), (4, 12)] {
            let case = format!("{block:?}, {count} agents, seed {seed}");
            let mut network = blocked_pool(seed, count, block);
            network.run(Duration::from_secs(20));
            assert!(is_reported(&network), "{case}");
            network.udp_blocks.clear();
            expect_within(&mut network, 2, &case, is_reported);
            network.run(Duration::from_secs(1));
            let before = network.fallback_count;
            network.run(Duration::from_secs(10));
            assert_eq!(network.fallback_count, before, "TCP is still used: {case}");
            assert_eq!(failures(&network), [], "{case}");
        }
    }
}

#[test]
fn healthy_network_opens_no_fallback_connection() {
    let mut network = pool(1, 10);
    network.run(Duration::from_secs(120));
    network.call(1, Membership::leave);
    expect_within(&mut network, 1, "the leave", |it| it.agents[1].has_said_goodbye());
    assert_eq!(network.fallback_count, 0);
}

#[test]
fn blocked_pool_at_rest_opens_one_connection_per_probe() {
    let mut network = blocked_pool(1, 6, Block::All);
    let before = network.fallback_count;
    network.run(Duration::from_secs(60));
    assert!((network.fallback_count - before).abs_diff(6 * 2 * 60) <= 6);
}

#[test]
fn packet_loss_latency_and_dead_members_are_not_reported_as_a_block() {
    let mut network = pool(1, 6);
    network.loss_percent = 5;
    network.agents[5].place = 300;
    let is_any_reported = |it: &Network| it.agents.iter().any(|it| !it.udp_blocked.is_empty());
    for condition in [Condition::Running, Condition::Stopped, Condition::Killed] {
        network.agents[1].condition = condition;
        assert_eq!(network.run_until(Duration::from_secs(100), is_any_reported), None);
    }
}

#[test]
fn pool_forms_while_udp_is_blocked() {
    for block in BLOCKS {
        for seed in 0..5 {
            let mut network = Network::new(seed, 8);
            block.apply(&mut network);
            (1..8).for_each(|agent| network.join(agent, 0));
            expect_within(&mut network, 6, &format!("{block:?}, seed {seed}"), Network::is_whole);
            network.run(Duration::from_secs(20));
            assert_eq!(failures(&network), [], "{block:?}, seed {seed}");
        }
    }
}

#[test]
fn joins_tags_events_and_leaves_spread() {
    for block in BLOCKS {
        for (seed, count) in [(0, 3), (1, 6), (2, 30)] {
            let case = |what: &str| format!("{what}: {block:?}, {count} agents");
            let mut network = blocked_pool(seed, count, block);
            let newcomer = network.add("newcomer", count);
            block.apply(&mut network);
            network.join(newcomer, 1);
            expect_within(&mut network, 3, &case("join"), Network::is_whole);

            let tags = BTreeMap::from([("role".to_owned(), "node".to_owned())]);
            let name = network.agents[1].name.clone();
            network.call(1, |membership, now| membership.set_tags(tags.clone(), now));
            let has_tags = |it: &Network| it.running().all(|it| *it.members[&name].tags == tags);
            expect_within(&mut network, 3, &case("tags"), has_tags);

            let event = UserEvent::new(7, "deploy", vec![1], EventFilter::default()).unwrap();
            network
                .call(0, |membership, now| membership.fire(EventItem::new(&event), now))
                .unwrap();
            network.run(Duration::from_secs(3));
            let counts: BTreeSet<_> =
                network.agents[1..].iter().map(|it| it.events.len()).collect();
            assert_eq!(counts, BTreeSet::from([1]), "{}", case("event"));

            network.call(1, Membership::leave);
            expect_within(&mut network, 3, &case("leave"), |it| it.agents[1].has_said_goodbye());
            assert!(network.all_see(1, Some(MemberStatus::Left)), "{}", case("leave"));
            assert_eq!(failures(&network), [], "{}", case("failures"));
        }
    }
}

#[test]
fn leave_spreads_before_any_probe_has_found_the_block() {
    let mut network = pool(1, 5);
    network.run(Duration::from_secs(10));
    Block::All.apply(&mut network);
    network.call(1, Membership::leave);
    expect_within(&mut network, 1, "the leave", |it| it.agents[1].has_said_goodbye());
    assert!(network.all_see(1, Some(MemberStatus::Left)));
}

#[test]
fn dead_member_is_detected_and_can_return() {
    for condition in [Condition::Killed, Condition::Off, Condition::Stopped] {
        for (seed, block) in (0..12).zip(BLOCKS.into_iter().cycle()) {
            let case = format!("{condition:?}, {block:?}, seed {seed}");
            let mut network = blocked_pool(seed, 5, block);
            network.agents[1].condition = condition;
            expect_within(&mut network, 6, &case, |it| it.all_see(1, Some(MemberStatus::Failed)));
            network.run(Duration::from_secs(5));
            let dead = network.agents[1].address;
            assert!(network.running().all(|it| !it.udp_blocked.contains(&dead)), "{case}");
            match condition {
                Condition::Stopped => network.resume(1),
                _ => network.restart(1),
            }
            expect_within(&mut network, 5, &case, Network::is_whole);
            network.run(Duration::from_secs(10));
            let name = &network.agents[1].name;
            assert!(failures(&network).iter().all(|(_, member)| member == name), "{case}");
        }
    }
}

#[test]
fn partition_heals_while_udp_stays_blocked() {
    for seed in 0..5 {
        let mut network = blocked_pool(seed, 6, Block::All);
        (0..3).for_each(|agent| network.agents[agent].side = 1);
        network.run(Duration::from_secs(20));
        (0..3).for_each(|agent| network.agents[agent].side = 0);
        expect_within(&mut network, 8, &format!("seed {seed}"), Network::is_whole);
    }
}

#[test]
fn wan_pool_survives_with_a_round_trip_of_300_ms() {
    let mut network = Network::with_timing(1, 6, Timing::between_datacenters());
    (3..6).for_each(|agent| network.agents[agent].place = 150);
    Block::All.apply(&mut network);
    (1..6).for_each(|agent| network.join(agent, 0));
    network.run(Duration::from_secs(120));
    assert!(network.is_whole() && is_reported(&network));
    assert_eq!(failures(&network), []);
}

#[test]
fn no_member_fails_in_a_pool_with_one_legacy_agent() {
    for block in BLOCKS {
        for (seed, legacy) in [(0, 0), (1, 1), (2, 2)] {
            let mut network = pool(seed, 6);
            network.agents[legacy].is_legacy = true;
            block.apply(&mut network);
            network.run(Duration::from_secs(60));
            assert_eq!(failures(&network), [], "{block:?}, agent {legacy} is legacy");
            assert!(is_reported(&network), "{block:?}, agent {legacy} is legacy");
        }
    }
}

#[test]
fn connections_to_silent_members_are_bounded() {
    for (count, expected) in
        [(2, GOSSIP_FALLBACK_STREAMS_PER_MEMBER_MAX), (20, GOSSIP_FALLBACK_STREAMS_MAX)]
    {
        let mut network = blocked_pool(1, count, Block::All);
        network.agents[0].side = 1;
        network.call(0, Membership::leave);
        network.run(Duration::from_secs(2));
        assert_eq!(network.agents[0].fallback_streams, expected, "{count} agents");
    }
}

#[tokio::test]
async fn frame_with_too_many_or_too_long_datagrams_is_rejected() {
    let (seal, sender) = (Seal::default(), pool(1, 1).call(0, |it, _| it.identity().clone()));
    for (count, length, is_valid) in [(4, 1_400, true), (5, 1, false), (1, 1_401, false)] {
        let datagrams = Some(vec![vec![0; length].into(); count]);
        let part = StatePart { datagrams, ..StatePart::of(sender.clone(), Datacenter::all()) };
        let mut bytes = Vec::new();
        write(&mut bytes, &part, &seal).await.unwrap();
        assert_eq!(read(&mut &*bytes, &seal).await.ok(), is_valid.then_some(part));
    }
}
