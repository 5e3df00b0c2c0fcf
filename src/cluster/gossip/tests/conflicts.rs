//! Agents with one name or one node id on a network in memory.

use std::time::Duration;

use lictor_base::model::member::MemberStatus;

use crate::gossip::tests::network::{Condition, Network};
use crate::gossip::tests::{failures, pool};

/// Whether all others see an agent alive at its address, but for those that stand aside.
fn is_member(network: &Network, agent: usize) -> bool {
    let owner = &network.agents[agent];
    let others = network.running().filter(|other| other.name != owner.name);
    let mut others = others.filter(|other| 1 < other.members.len());
    others.all(|other| {
        other.members.get(&owner.name).is_some_and(|member| {
            member.status == MemberStatus::Alive && member.address == owner.address.ip()
        })
    })
}

/// Waits until an agent is a member; how long that took.
fn await_member(network: &mut Network, agent: usize, longest_secs: u64, what: &str) -> Duration {
    let longest = Duration::from_secs(longest_secs);
    let time = network.run_until(longest, |network| is_member(network, agent));
    time.unwrap_or_else(|| panic!("{what}: not within {longest_secs} s"))
}

/// The conflicts that an agent reported: the address of the other one, and whether this one stands aside.
fn conflicts(network: &Network, agent: usize) -> Vec<(String, bool)> {
    let conflicts = network.agents[agent].conflicts.iter();
    conflicts.map(|conflict| (conflict.other.address.ip().to_string(), conflict.is_aside)).collect()
}

/// Starts an agent on another machine that was copied from the one of an agent.
fn copy(network: &mut Network, original: usize, name: &str, machine: usize) -> usize {
    let original = &network.agents[original];
    let tags = (*original.members[&original.name].tags).clone();
    let copy = network.add(name, machine);
    network.call(copy, |membership, now| membership.set_tags(tags, now));
    copy
}

#[test]
fn the_agent_that_was_there_keeps_its_name() {
    for seed in 0..3 {
        let mut network = pool(seed, 4);
        let newcomer = network.add("n1", 9);
        // Addresses of seeds are often the same on all machines.
        network.join(newcomer, newcomer);
        network.run(Duration::from_millis(seed * 10));
        network.join(newcomer, 3);
        network.run(Duration::from_secs(20));
        assert!(is_member(&network, 1), "seed {seed}");
        assert_eq!(failures(&network), [], "seed {seed}");
        assert_eq!(network.agents[newcomer].members.len(), 1, "seed {seed}: it takes part");
        assert_eq!(conflicts(&network, newcomer), [("10.0.0.2".to_owned(), true)], "seed {seed}");
        assert_eq!(conflicts(&network, 1)[0], ("10.0.0.10".to_owned(), false), "seed {seed}");

        // It restarts, and then is gone for good.
        network.agents[1].condition = Condition::Killed;
        network.run(Duration::from_secs(5));
        network.restart(1);
        await_member(&mut network, 1, 3, &format!("seed {seed}, after a restart"));
        network.run(Duration::from_secs(30));
        assert!(is_member(&network, 1), "seed {seed}");
        network.agents[1].condition = Condition::Killed;
        await_member(&mut network, newcomer, 30, &format!("seed {seed}, the newcomer"));
        network.restart(1);
        await_member(&mut network, 1, 5, &format!("seed {seed}, back after all"));
        network.run(Duration::from_secs(30));
        assert!(is_member(&network, 1), "seed {seed}");
    }
}

#[test]
fn an_agent_that_is_cut_off_keeps_its_name() {
    for seed in 0..3 {
        let mut network = pool(seed, 4);
        let newcomer = network.add("n1", 9);
        network.join(newcomer, 3);
        network.run(Duration::from_secs(10));
        network.agents[1].side = 1;
        network.run(Duration::from_secs(40));
        network.agents[1].side = 0;
        await_member(&mut network, 1, 8, &format!("seed {seed}"));
        network.run(Duration::from_secs(30));
        assert!(is_member(&network, 1), "seed {seed}");
    }
}

#[test]
fn closed_ports_of_others_say_nothing_of_the_owner_of_a_name() {
    let mut network = pool(1, 3);
    let newcomer = network.add("n1", 9);
    network.agents[1].side = 1;
    network.join(newcomer, 0);
    network.run(Duration::from_millis(100));
    for agent in [0, 2] {
        network.agents[agent].condition = Condition::Killed;
    }
    network.run(Duration::from_secs(5));
    assert!(network.call(newcomer, |membership, _| membership.rival().is_some()));
}

#[test]
fn an_agent_that_moves_to_another_address_keeps_its_name() {
    for seed in 0..3 {
        // Its machine is gone, or goes on without the agent.
        for (condition, longest_secs) in [(Condition::Off, 6), (Condition::Killed, 3)] {
            let mut network = pool(seed, 4);
            network.agents[1].condition = condition;
            let moved = network.add("n1", 9);
            network.join(moved, 0);
            await_member(&mut network, moved, longest_secs, &format!("seed {seed}, {condition:?}"));
            network.run(Duration::from_secs(20));
            assert!(is_member(&network, moved), "seed {seed}");
        }
        let mut network = pool(seed, 4);
        network.agents[1].condition = Condition::Off;
        let moved = copy(&mut network, 1, "n1", 9);
        network.join(moved, 0);
        await_member(&mut network, moved, 3, &format!("seed {seed}, with its node id"));
    }
}

#[test]
fn a_copied_machine_does_not_take_part() {
    for (seed, name) in (0..4).zip(["n1", "n9"].into_iter().cycle()) {
        let mut network = pool(seed, 4);
        let copied = copy(&mut network, 1, name, 9);
        network.join(copied, 3);
        network.run(Duration::from_secs(20));
        assert!(is_member(&network, 1), "seed {seed}");
        assert_eq!(network.agents[copied].members.len(), 1, "seed {seed}: it takes part");
        assert_eq!(conflicts(&network, copied), [("10.0.0.2".to_owned(), true)], "seed {seed}");
        assert!(!network.agents[0].members.keys().any(|known| known.as_str() == "n9"));

        network.agents[1].condition = Condition::Killed;
        await_member(&mut network, copied, 30, &format!("seed {seed}, the copy"));
    }
}

#[test]
fn one_of_two_that_come_at_one_time_takes_part() {
    for seed in 0..5 {
        let mut network = pool(seed, 3);
        let both = [network.add("n8", 8), network.add("n8", 9)];
        for agent in both {
            network.join(agent, 0);
        }
        let is_one = |network: &Network| both.iter().any(|agent| is_member(network, *agent));
        network.run(Duration::from_secs(10));
        assert!(is_one(&network), "seed {seed}");
        let before = both.map(|agent| is_member(&network, agent));
        network.run(Duration::from_secs(20));
        assert_eq!(both.map(|agent| is_member(&network, agent)), before, "seed {seed}");
    }
}
