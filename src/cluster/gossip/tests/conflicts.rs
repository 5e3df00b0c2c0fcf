//! Tests name and node ID conflicts on the simulated network.

use std::time::Duration;

use lictor_base::model::cluster::member::MemberStatus;

use crate::gossip::tests::network::{GossipNetwork, ProcessState};
use crate::gossip::tests::{converged_pool, observed_failures};

/// Returns whether all other members of the pool see `agent` as alive at its address.
fn is_member(network: &GossipNetwork, agent: usize) -> bool {
    let owner = &network.agents[agent];
    let others = network.running_agents().filter(|other| other.name != owner.name);
    let mut others = others.filter(|other| 1 < other.members.len());
    others.all(|other| {
        other.members.get(&owner.name).is_some_and(|member| {
            member.status == MemberStatus::Alive && member.address == owner.address.ip()
        })
    })
}

/// Runs the network until `agent` is a member, and returns the elapsed time.
fn await_member(
    network: &mut GossipNetwork,
    agent: usize,
    timeout_secs: u64,
    description: &str,
) -> Duration {
    let timeout = Duration::from_secs(timeout_secs);
    let time = network.run_until(timeout, |network| is_member(network, agent));
    time.unwrap_or_else(|| panic!("{description}: not within {timeout_secs} s"))
}

/// Returns the conflicts that `agent` reported, each as the other agent's IP address and whether
/// `agent` withdrew from the pool.
fn reported_conflicts(network: &GossipNetwork, agent: usize) -> Vec<(String, bool)> {
    let conflicts = network.agents[agent].conflicts.iter();
    conflicts
        .map(|conflict| (conflict.other.address.ip().to_string(), conflict.is_yielding))
        .collect()
}

/// Starts an agent on another host with a copy of the tags of `original`, including its node ID.
fn add_cloned_agent(
    network: &mut GossipNetwork,
    original: usize,
    name: &str,
    host: usize,
) -> usize {
    let original = &network.agents[original];
    let tags = (*original.members[&original.name].tags).clone();
    let copy = network.add_agent(name, host);
    network.with_membership(copy, |membership, now| membership.set_tags(tags, now));
    copy
}

#[test]
fn existing_agent_keeps_its_name() {
    for seed in 0..3 {
        let mut network = converged_pool(seed, 4);
        let newcomer = network.add_agent("n1", 9);
        // The new agent joins its own address first, as happens when all hosts share one list of
        // join addresses.
        network.join(newcomer, newcomer);
        network.run_for(Duration::from_millis(seed * 10));
        network.join(newcomer, 3);
        network.run_for(Duration::from_secs(20));
        assert!(is_member(&network, 1), "seed {seed}");
        assert_eq!(observed_failures(&network), [], "seed {seed}");
        assert_eq!(
            network.agents[newcomer].members.len(),
            1,
            "seed {seed}: the newcomer must stay out of the pool"
        );
        assert_eq!(
            reported_conflicts(&network, newcomer),
            [("10.0.0.2".to_owned(), true)],
            "seed {seed}"
        );
        assert_eq!(
            reported_conflicts(&network, 1)[0],
            ("10.0.0.10".to_owned(), false),
            "seed {seed}"
        );

        // The original owner of the name restarts, and later stays down.
        network.agents[1].state = ProcessState::Killed;
        network.run_for(Duration::from_secs(5));
        network.restart(1);
        await_member(&mut network, 1, 3, &format!("seed {seed}, after a restart"));
        network.run_for(Duration::from_secs(30));
        assert!(is_member(&network, 1), "seed {seed}");
        network.agents[1].state = ProcessState::Killed;
        await_member(&mut network, newcomer, 30, &format!("seed {seed}, the newcomer"));
        network.restart(1);
        await_member(
            &mut network,
            1,
            5,
            &format!("seed {seed}, after the original owner returned"),
        );
        network.run_for(Duration::from_secs(30));
        assert!(is_member(&network, 1), "seed {seed}");
    }
}

#[test]
fn partitioned_agent_keeps_its_name() {
    for seed in 0..3 {
        let mut network = converged_pool(seed, 4);
        let newcomer = network.add_agent("n1", 9);
        network.join(newcomer, 3);
        network.run_for(Duration::from_secs(10));
        network.agents[1].side = 1;
        network.run_for(Duration::from_secs(40));
        network.agents[1].side = 0;
        await_member(&mut network, 1, 8, &format!("seed {seed}"));
        network.run_for(Duration::from_secs(30));
        assert!(is_member(&network, 1), "seed {seed}");
    }
}

#[test]
fn closed_witness_ports_do_not_free_a_name() {
    let mut network = converged_pool(1, 3);
    let newcomer = network.add_agent("n1", 9);
    network.agents[1].side = 1;
    network.join(newcomer, 0);
    network.run_for(Duration::from_millis(100));
    for agent in [0, 2] {
        network.agents[agent].state = ProcessState::Killed;
    }
    network.run_for(Duration::from_secs(5));
    assert!(
        network.with_membership(newcomer, |membership, _| membership.conflicting_agent().is_some())
    );
}

#[test]
fn one_isolated_witness_does_not_free_a_name() {
    // The witness is cut off before the conflict is confirmed, or after it.
    for (seed, delay_s) in (0..5).zip([0, 0, 12, 12, 30]) {
        let mut network = converged_pool(seed, 4);
        let newcomer = network.add_agent("n1", 9);
        network.cut_links.insert((newcomer, 1));
        network.join(newcomer, 0);
        network.run_for(Duration::from_secs(delay_s));
        network.cut_links.extend([(3, 0), (3, 1), (3, 2)]);
        network.run_for(Duration::from_secs(90));
        let owner = &network.agents[1];
        assert_eq!(network.agents[0].members[&owner.name].address, owner.address.ip(), "{seed}");

        network.agents[1].state = ProcessState::PoweredOff;
        network.cut_links.clear();
        await_member(&mut network, newcomer, 20, &format!("seed {seed}"));
    }
}

#[test]
fn agent_keeps_its_name_after_address_change() {
    for seed in 0..3 {
        // The old host is either powered off, or still running without the agent.
        for (condition, timeout_secs) in [(ProcessState::PoweredOff, 6), (ProcessState::Killed, 3)]
        {
            let mut network = converged_pool(seed, 4);
            network.agents[1].state = condition;
            let moved = network.add_agent("n1", 9);
            network.join(moved, 0);
            await_member(&mut network, moved, timeout_secs, &format!("seed {seed}, {condition:?}"));
            network.run_for(Duration::from_secs(20));
            assert!(is_member(&network, moved), "seed {seed}");
        }
        let mut network = converged_pool(seed, 4);
        network.agents[1].state = ProcessState::PoweredOff;
        let moved = add_cloned_agent(&mut network, 1, "n1", 9);
        network.join(moved, 0);
        await_member(&mut network, moved, 3, &format!("seed {seed}, with its node id"));
    }
}

#[test]
fn cloned_host_stays_out() {
    for (seed, name) in (0..4).zip(["n1", "n9"].into_iter().cycle()) {
        let mut network = converged_pool(seed, 4);
        let copied = add_cloned_agent(&mut network, 1, name, 9);
        network.join(copied, 3);
        network.run_for(Duration::from_secs(20));
        assert!(is_member(&network, 1), "seed {seed}");
        assert_eq!(
            network.agents[copied].members.len(),
            1,
            "seed {seed}: the newcomer must stay out of the pool"
        );
        assert_eq!(
            reported_conflicts(&network, copied),
            [("10.0.0.2".to_owned(), true)],
            "seed {seed}"
        );
        assert!(!network.agents[0].members.keys().any(|member| member.as_str() == "n9"));

        network.agents[1].state = ProcessState::Killed;
        await_member(&mut network, copied, 30, &format!("seed {seed}, the copy"));
    }
}

#[test]
fn one_of_two_simultaneous_claimants_wins() {
    for seed in 0..5 {
        let mut network = converged_pool(seed, 3);
        let both = [network.add_agent("n8", 8), network.add_agent("n8", 9)];
        for agent in both {
            network.join(agent, 0);
        }
        let has_winner =
            |network: &GossipNetwork| both.iter().any(|agent| is_member(network, *agent));
        network.run_for(Duration::from_secs(10));
        assert!(has_winner(&network), "seed {seed}");
        let before = both.map(|agent| is_member(&network, agent));
        network.run_for(Duration::from_secs(20));
        assert_eq!(both.map(|agent| is_member(&network, agent)), before, "seed {seed}");
    }
}
