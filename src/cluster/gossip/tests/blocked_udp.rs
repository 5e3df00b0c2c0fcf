//! Tests simulated pools in which UDP is blocked and TCP is open.

use std::collections::BTreeSet;
use std::time::Duration;

use lictor_base::fixture::scaled;
use lictor_base::model::cluster::event::{EventFilter, UserEvent};
use lictor_base::model::cluster::member::{MemberStatus, MemberTags};
use lictor_base::model::limits::{
    GOSSIP_FALLBACK_STREAMS_MAX, GOSSIP_FALLBACK_STREAMS_PER_MEMBER_MAX,
};
use lictor_base::model::name::Datacenter;

use crate::gossip::membership::Membership;
use crate::gossip::tests::network::{GossipNetwork, ProcessState};
use crate::gossip::tests::{converged_pool, observed_failures};
use crate::gossip::wire::{StreamFrame, WireUserEvent, read_frame, write_frame};
use crate::gossip::{GossipTiming, Keyring};

/// Which UDP traffic a firewall drops.
#[derive(Clone, Copy, Debug)]
enum UdpBlock {
    All,
    /// UDP is dropped to and from agent 1.
    One,
    Inbound,
    Outbound,
    /// UDP is dropped only from agent 1 to agent 0.
    Link,
    /// UDP is dropped between agents with an even index and agents with an odd index.
    Halves,
}

const BLOCKS: [UdpBlock; 6] = [
    UdpBlock::All,
    UdpBlock::One,
    UdpBlock::Inbound,
    UdpBlock::Outbound,
    UdpBlock::Link,
    UdpBlock::Halves,
];

impl UdpBlock {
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

    fn apply(self, network: &mut GossipNetwork) {
        let count = network.agents.len();
        let pairs = (0..count).flat_map(|from| (0..count).map(move |to| (from, to)));
        network.udp_blocks = pairs.filter(|(from, to)| self.drops(*from, *to)).collect();
    }
}

/// Returns a pool in which UDP is blocked and the agents have been gossiping over TCP for a few
/// seconds.
fn blocked_pool(seed: u64, count: usize, block: UdpBlock) -> GossipNetwork {
    let mut network = converged_pool(seed, count);
    network.run_for(Duration::from_millis(6_000 + seed * 137));
    block.apply(&mut network);
    network.run_for(Duration::from_secs(10));
    network
}

/// Returns whether each agent reports exactly the members to or from which UDP is dropped.
fn is_block_reported(network: &GossipNetwork) -> bool {
    let is_blocked = |one, other| {
        network.udp_blocks.contains(&(one, other)) || network.udp_blocks.contains(&(other, one))
    };
    network.agents.iter().enumerate().all(|(one, agent)| {
        let others = network.agents.iter().enumerate();
        let blocked = others.filter(|(other, _)| one != *other && is_blocked(one, *other));
        blocked.map(|(_, other)| other.address).eq(agent.udp_blocked.clone())
    })
}

#[track_caller]
fn expect_within(
    network: &mut GossipNetwork,
    secs: u64,
    description: &str,
    is_met: impl Fn(&GossipNetwork) -> bool,
) {
    let time = network.run_until(Duration::from_secs(secs), is_met);
    assert!(time.is_some(), "not within {secs} s: {description}");
}

#[test]
fn udp_block_is_reported_and_fails_no_member() {
    for block in BLOCKS {
        for (seed, count) in
            scaled(vec![(0, 2), (2, 6)], vec![(0, 2), (1, 3), (2, 6), (3, 6), (4, 12)])
        {
            let case = format!("{block:?}, {count} agents, seed {seed}");
            let mut network = blocked_pool(seed, count, block);
            network.run_for(Duration::from_secs(20));
            assert!(is_block_reported(&network), "{case}");
            network.udp_blocks.clear();
            expect_within(&mut network, 2, &case, is_block_reported);
            network.run_for(Duration::from_secs(1));
            let before = network.fallback_count;
            network.run_for(Duration::from_secs(10));
            assert_eq!(network.fallback_count, before, "TCP is still used: {case}");
            assert_eq!(observed_failures(&network), [], "{case}");
        }
    }
}

#[test]
fn healthy_network_opens_no_fallback_connection() {
    let mut network = converged_pool(1, 10);
    network.run_for(Duration::from_secs(120));
    network.with_membership(1, Membership::start_leave);
    expect_within(&mut network, 1, "the leave", |it| it.agents[1].is_leave_acknowledged());
    assert_eq!(network.fallback_count, 0);
}

#[test]
fn idle_blocked_pool_opens_one_connection_per_probe() {
    let mut network = blocked_pool(1, 6, UdpBlock::All);
    let before = network.fallback_count;
    network.run_for(Duration::from_secs(60));
    assert!((network.fallback_count - before).abs_diff(6 * 2 * 60) <= 6);
}

#[test]
#[ignore = "slow"]
fn loss_latency_and_failures_are_not_reported_as_block() {
    let mut network = converged_pool(1, 6);
    network.loss_percent = 5;
    network.agents[5].position_ms = 300;
    let is_any_reported =
        |it: &GossipNetwork| it.agents.iter().any(|it| !it.udp_blocked.is_empty());
    for condition in [ProcessState::Running, ProcessState::Stopped, ProcessState::Killed] {
        network.agents[1].state = condition;
        let time = Duration::from_secs(100);
        assert_eq!(network.run_until(time, is_any_reported), None);
    }
}

#[test]
fn pool_forms_while_udp_is_blocked() {
    for block in BLOCKS {
        for seed in 0..scaled(1, 5) {
            let mut network = GossipNetwork::new(seed, 8);
            block.apply(&mut network);
            (1..8).for_each(|agent| network.join(agent, 0));
            expect_within(
                &mut network,
                6,
                &format!("{block:?}, seed {seed}"),
                GossipNetwork::is_converged,
            );
            network.run_for(Duration::from_secs(20));
            assert_eq!(observed_failures(&network), [], "{block:?}, seed {seed}");
        }
    }
}

#[test]
fn joins_tags_events_and_leaves_propagate() {
    for block in BLOCKS {
        for (seed, count) in scaled(vec![(0, 3), (1, 6)], vec![(0, 3), (1, 6), (2, 30)]) {
            let case = |description: &str| format!("{description}: {block:?}, {count} agents");
            let mut network = blocked_pool(seed, count, block);
            let newcomer = network.add_agent("newcomer", count);
            block.apply(&mut network);
            network.join(newcomer, 1);
            expect_within(&mut network, 3, &case("join"), GossipNetwork::is_converged);

            let tags = MemberTags::from_iter([("role", "node")]);
            let name = network.agents[1].name.clone();
            network.with_membership(1, |membership, now| membership.set_tags(tags.clone(), now));
            let has_tags =
                |it: &GossipNetwork| it.running_agents().all(|it| *it.members[&name].tags == tags);
            expect_within(&mut network, 3, &case("tags"), has_tags);

            let event = UserEvent::new(7, "deploy", vec![1], EventFilter::default()).unwrap();
            network
                .with_membership(0, |membership, now| {
                    membership.fire_event(WireUserEvent::new(&event), now)
                })
                .unwrap();
            network.run_for(Duration::from_secs(3));
            let counts: BTreeSet<_> =
                network.agents[1..].iter().map(|it| it.events.len()).collect();
            assert_eq!(counts, BTreeSet::from([1]), "{}", case("event"));

            network.with_membership(1, Membership::start_leave);
            expect_within(&mut network, 3, &case("leave"), |it| {
                it.agents[1].is_leave_acknowledged()
            });
            assert!(network.all_see_status(1, Some(MemberStatus::Left)), "{}", case("leave"));
            assert_eq!(observed_failures(&network), [], "{}", case("failures"));
        }
    }
}

#[test]
fn leave_propagates_before_block_is_detected() {
    let mut network = converged_pool(1, 5);
    network.run_for(Duration::from_secs(10));
    UdpBlock::All.apply(&mut network);
    network.with_membership(1, Membership::start_leave);
    expect_within(&mut network, 1, "the leave", |it| it.agents[1].is_leave_acknowledged());
    assert!(network.all_see_status(1, Some(MemberStatus::Left)));
}

#[test]
#[ignore = "slow"]
fn dead_member_is_detected_and_can_rejoin() {
    for condition in [ProcessState::Killed, ProcessState::PoweredOff, ProcessState::Stopped] {
        for (seed, block) in (0..12).zip(BLOCKS.into_iter().cycle()) {
            let case = format!("{condition:?}, {block:?}, seed {seed}");
            let mut network = blocked_pool(seed, 5, block);
            network.agents[1].state = condition;
            expect_within(&mut network, 6, &case, |it| {
                it.all_see_status(1, Some(MemberStatus::Failed))
            });
            network.run_for(Duration::from_secs(5));
            let dead = network.agents[1].address;
            assert!(network.running_agents().all(|it| !it.udp_blocked.contains(&dead)), "{case}");
            match condition {
                ProcessState::Stopped => network.resume(1),
                _ => network.restart(1),
            }
            expect_within(&mut network, 5, &case, GossipNetwork::is_converged);
            network.run_for(Duration::from_secs(10));
            let name = &network.agents[1].name;
            assert!(observed_failures(&network).iter().all(|(_, member)| member == name), "{case}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn partition_heals_while_udp_stays_blocked() {
    for seed in 0..5 {
        let mut network = blocked_pool(seed, 6, UdpBlock::All);
        (0..3).for_each(|agent| network.agents[agent].side = 1);
        network.run_for(Duration::from_secs(20));
        (0..3).for_each(|agent| network.agents[agent].side = 0);
        expect_within(&mut network, 8, &format!("seed {seed}"), GossipNetwork::is_converged);
    }
}

#[test]
#[ignore = "slow"]
fn wan_pool_survives_with_a_round_trip_of_300_ms() {
    let mut network = GossipNetwork::with_timing(1, 6, GossipTiming::wan());
    (3..6).for_each(|agent| network.agents[agent].position_ms = 150);
    UdpBlock::All.apply(&mut network);
    (1..6).for_each(|agent| network.join(agent, 0));
    network.run_for(Duration::from_secs(120));
    assert!(network.is_converged() && is_block_reported(&network));
    assert_eq!(observed_failures(&network), []);
}

#[test]
#[ignore = "slow"]
fn connections_to_silent_members_are_bounded() {
    for (count, expected) in
        [(2, GOSSIP_FALLBACK_STREAMS_PER_MEMBER_MAX), (20, GOSSIP_FALLBACK_STREAMS_MAX)]
    {
        let mut network = blocked_pool(1, count, UdpBlock::All);
        network.agents[0].side = 1;
        network.with_membership(0, Membership::start_leave);
        network.run_for(Duration::from_secs(2));
        assert_eq!(network.agents[0].fallback_streams, expected, "{count} agents");
    }
}

#[tokio::test]
async fn frame_with_too_many_or_too_long_datagrams_is_rejected() {
    let keyring = Keyring::default();
    let sender = converged_pool(1, 1).with_membership(0, |it, _| it.identity().clone());
    for (count, length, is_valid) in [(4, 1_400, true), (5, 1, false), (1, 1_401, false)] {
        let datagrams = Some(vec![vec![0; length].into(); count]);
        let frame =
            StreamFrame { datagrams, ..StreamFrame::new(sender.clone(), Datacenter::all()) };
        let mut bytes = Vec::new();
        write_frame(&mut bytes, &frame, &keyring).await.unwrap();
        assert_eq!(read_frame(&mut &*bytes, &keyring).await.ok(), is_valid.then_some(frame));
    }
}
