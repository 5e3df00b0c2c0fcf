//! Tests gossip pools, mostly on a simulated network and in a few cases on real sockets.

mod network;

mod sockets;

mod log_capture;

mod bad_input;

mod conflicts;

mod detection;

mod partitions;

mod blocked_udp;

mod large;

mod user_events;

mod keys;

mod coordinates;

use std::time::Duration;

use lictor_base::model::cluster::member::{MemberStatus, MemberTags};
use lictor_base::model::name::NodeName;

use crate::gossip::membership::Membership;
use crate::gossip::tests::network::{GossipNetwork, ProcessState};

/// Returns a simulated pool of `count` agents that all see each other as alive.
fn converged_pool(seed: u64, count: usize) -> GossipNetwork {
    let mut network = GossipNetwork::new(seed, count);
    for agent in 1..count {
        network.join(agent, 0);
    }
    let time = network.run_until(Duration::from_secs(30), GossipNetwork::is_converged);
    assert!(time.is_some(), "seed {seed}: a pool of {count} agents did not converge");
    network
}

#[test]
fn small_pools_converge() {
    for count in [2, 3, 5] {
        converged_pool(1, count);
    }
}

#[test]
fn pool_reforms_after_all_agents_restart() {
    for seed in 0..10 {
        let mut network = converged_pool(seed, 5);
        network.run_for(Duration::from_secs(40));
        (0..5).for_each(|agent| network.agents[agent].state = ProcessState::Killed);
        for agent in 0..5 {
            network.run_for(Duration::from_secs(3));
            network.restart(agent);
        }
        let time = network.run_until(Duration::from_secs(20), GossipNetwork::is_converged);
        assert!(time.is_some(), "seed {seed}");
    }
}

#[test]
fn leave_is_not_reported_as_failure() {
    let mut network = converged_pool(1, 5);
    network.with_membership(1, Membership::start_leave);
    let has_left = |network: &GossipNetwork| network.all_see_status(1, Some(MemberStatus::Left));
    assert!(network.run_until(Duration::from_millis(100), has_left).is_some());
    assert_eq!(observed_failures(&network), []);
}

#[test]
fn acknowledged_leave_is_visible_to_all_members() {
    for (seed, loss_percent) in (0..20).zip([0, 20].into_iter().cycle()) {
        let mut network = converged_pool(seed, 7);
        network.run_for(Duration::from_secs(5));
        network.loss_percent = loss_percent;
        network.with_membership(1, Membership::start_leave);
        let is_acknowledged = |network: &GossipNetwork| network.agents[1].is_leave_acknowledged();
        let time = network.run_until(Duration::from_secs(3), is_acknowledged);
        assert!(time.is_some(), "seed {seed}");
        assert!(loss_percent != 0 || time <= Some(Duration::from_millis(200)), "{time:?}");
        assert!(network.all_see_status(1, Some(MemberStatus::Left)), "seed {seed}");
    }
}

#[test]
fn changed_tags_reach_the_servers_before_the_next_gossip_round() {
    let mut network = converged_pool(0, 7);
    let name = network.agents[1].name.clone();
    let tags = MemberTags::from_iter([("role", "node")]);
    network.run_for(Duration::from_secs(5));
    network.with_membership(1, |membership, now| membership.set_tags(tags.clone(), now));
    network.run_for(Duration::from_millis(10));
    for agent in &network.agents {
        assert_eq!(*agent.members[&name].tags, tags, "{}", agent.name);
    }
}

/// A server gets the second delivery, whereas a client agent waits for its periodic sync.
#[test]
fn missed_tag_change_is_synced_later() {
    for (seed, (role, secs_max)) in (0..10).zip([("consul", 4), ("node", 60)].into_iter().cycle()) {
        let mut network = converged_pool(seed, 5);
        let own_tags = MemberTags::from_iter([("role", role)]);
        network.with_membership(4, |membership, now| membership.set_tags(own_tags, now));
        let name = network.agents[1].name.clone();
        let tags = MemberTags::from_iter([("role", "node")]);
        let has_tags = |network: &GossipNetwork| {
            let members = &network.agents[4].members;
            members.get(&name).is_some_and(|member| *member.tags == tags)
        };
        network.run_for(Duration::from_secs(5));
        network.agents[4].side = 1;
        network.with_membership(1, |membership, now| membership.set_tags(tags.clone(), now));
        network.run_for(Duration::from_secs(2));
        network.agents[4].side = 0;
        assert!(!has_tags(&network), "seed {seed}");
        let time = network.run_until(Duration::from_secs(secs_max), has_tags);
        assert!(time.is_some(), "seed {seed}");
    }
}

#[test]
#[ignore = "slow"]
fn saved_member_expires_after_three_days() {
    let mut network = converged_pool(1, 2);
    network.run_for(Duration::from_secs(5));
    network.agents[1].state = ProcessState::PoweredOff;
    network.restart(0);
    let saved_count = |network: &mut GossipNetwork| {
        network.with_membership(0, |membership, _| membership.members_to_save().len())
    };
    network.run_for(Duration::from_hours(71));
    assert_eq!(saved_count(&mut network), 1);
    network.run_for(Duration::from_hours(2));
    assert_eq!(saved_count(&mut network), 0);
}

/// Returns an `(observer, member)` pair for each time that an agent marked a member as failed.
fn observed_failures(network: &GossipNetwork) -> Vec<(NodeName, NodeName)> {
    let agents = network.agents.iter();
    let histories = agents.flat_map(|agent| agent.history.iter().map(|entry| (&agent.name, entry)));
    let failures = histories.filter(|(_, (_, _, status))| *status == MemberStatus::Failed);
    failures.map(|(observer, (_, member, _))| (observer.clone(), member.clone())).collect()
}
