//! Tests pools of hundreds of agents. `LICTOR_GOSSIP_MEMBERS` sets the size of the pools that go
//! through a mass join or failure, whose cost is cubic in that size.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use lictor_base::model::cluster::member::MemberTags;
use lictor_base::model::time::Now;

use crate::gossip::membership::Membership;
use crate::gossip::tests::network::{GossipNetwork, ProcessState, SERVERS};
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
    let step = Duration::from_millis(100);
    let started = network.now;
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

fn site_size() -> usize {
    std::env::var("LICTOR_GOSSIP_MEMBERS").map_or(160, |count| count.parse().unwrap())
}

/// Runs until each of `agents` lists exactly the running agents as alive, and returns the seconds
/// since `started`. No running agent may be declared dead meanwhile.
fn time_to_converge(network: &mut GossipNetwork, agents: Range<usize>, started: Now) -> f64 {
    let running: BTreeSet<_> = network.running_agents().map(|it| it.name.clone()).collect();
    for agent in agents {
        while network.agents[agent].state == ProcessState::Running {
            let list = |it: &mut Membership, _| it.member_records_for_filter(&MemberFilter::All);
            let records = network.with_membership(agent, list);
            assert!(
                records.iter().all(|it| it.identity.generation == records[0].identity.generation)
            );
            let alive: Vec<_> =
                records.iter().filter(|it| it.is_alive() && it.tags.is_some()).collect();
            if alive.len() == running.len()
                && alive.iter().all(|it| running.contains(&it.identity.name))
            {
                break;
            }
            assert!(
                network.now.since(started).as_secs() < 300,
                "agent {agent} lists {}",
                alive.len()
            );
            network.run_for(Duration::from_millis(250));
        }
    }
    network.now.since(started).as_secs_f64()
}

/// Checks the seconds until the servers and until all agents have converged, and the bytes that an
/// agent has sent for each member. The limits apply to the default size.
#[expect(clippy::print_stdout, reason = "the manual quotes these figures")]
fn check_convergence(network: &mut GossipNetwork, started: Now, limits: (f64, f64, usize)) {
    let count = network.agents.len();
    let servers = time_to_converge(network, 0..SERVERS, started);
    println!("{count} members: the servers need {servers} s");
    let all = time_to_converge(network, 0..count, started);
    let bytes = network.sent_bytes / network.running_agents().count() / count;
    println!("all agents need {all} s, and each sends {bytes} bytes per member");
    assert!(160 < count || (servers <= limits.0 && all <= limits.1 && bytes <= limits.2));
}

#[test]
#[ignore = "slow"]
fn mass_join_converges() {
    let mut network = GossipNetwork::large(1, site_size());
    for agent in 1..network.agents.len() {
        network.join(agent, if agent < SERVERS { 0 } else { agent % SERVERS });
        network.run_for(Duration::from_millis(if agent < SERVERS { 100 } else { 2 }));
    }
    check_convergence(&mut network, Now(0), (10.0, 15.0, 1_600));
}

#[test]
#[ignore = "slow"]
fn mass_failure_reaches_the_servers_first() {
    let mut network = large_pool(site_size());
    network.run_for(Duration::from_secs(4));
    for agent in network.agents.iter_mut().skip(SERVERS).step_by(3) {
        agent.state = ProcessState::PoweredOff;
    }
    let started = network.now;
    network.sent_bytes = 0;
    check_convergence(&mut network, started, (10.0, 15.0, 1_600));
}

#[test]
fn address_of_a_replacement_gets_no_member_lists() {
    let mut network = large_pool(20);
    network.agents[9].state = ProcessState::PoweredOff;
    let replacement = network.add_agent("new", 9);
    network.join(replacement, 0);
    network.run_for(Duration::from_secs(20));
    network.exchange_count = 0;
    network.run_for(Duration::from_secs(30));
    // Each agent syncs about once in that time.
    assert!(network.exchange_count <= 28, "{}", network.exchange_count);
}
