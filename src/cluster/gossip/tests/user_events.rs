//! Tests on the simulated network that each agent receives each user event exactly once.

use std::time::Duration;

use foca::{Codec as _, Header, Message};
use lictor_base::fixture::scaled;
use lictor_base::model::cluster::event::{EventFilter, UserEvent};
use lictor_base::model::limits::{EVENT_BROADCASTS_MAX, EVENTS_SEEN_MAX};
use lictor_base::model::name::Datacenter;

use crate::gossip::tests::converged_pool;
use crate::gossip::tests::network::{GossipNetwork, ProcessState};
use crate::gossip::wire::{DatacenterHash, MemberBroadcast, SwimCodec, WireUserEvent};

fn deploy_event(id: u128) -> WireUserEvent {
    WireUserEvent::new(&UserEvent::new(id, "deploy", vec![1], EventFilter::default()).unwrap())
}

fn fire_event(network: &mut GossipNetwork, agent: usize, id: u128) -> u64 {
    network
        .with_membership(agent, |membership, now| membership.fire_event(deploy_event(id), now))
        .unwrap()
}

/// Returns the sorted IDs of the events that `agent` has received.
fn received_ids(network: &GossipNetwork, agent: usize) -> Vec<u128> {
    let mut ids: Vec<_> = network.agents[agent].events.iter().map(|event| event.id).collect();
    ids.sort_unstable();
    ids
}

#[test]
fn event_reaches_each_member_once() {
    for seed in 0..scaled(3, 10) {
        let mut network = converged_pool(seed, 10);
        network.loss_percent = 10;
        for id in 0..10_u8 {
            fire_event(&mut network, usize::from(id), id.into());
            network.run_for(Duration::from_millis(50));
        }
        network.run_for(Duration::from_secs(30));
        for agent in 0..10 {
            let others: Vec<_> = (0..10).filter(|id| *id != agent as u128).collect();
            assert_eq!(received_ids(&network, agent), others, "seed {seed}, agent {agent}");
        }
    }
}

#[test]
fn new_member_gets_no_old_events() {
    for seed in 0..20 {
        let mut network = GossipNetwork::new(seed, 4);
        for id in 0..5 {
            fire_event(&mut network, 0, id);
        }
        network.join(1, 0);
        network.join(2, 1);
        network.run_for(Duration::from_secs(1));
        fire_event(&mut network, 1, 5);
        // Join agent 3 while the event is still propagating.
        network.run_for(Duration::from_millis(50));
        network.join(3, 1);
        network.run_for(Duration::from_secs(5));
        fire_event(&mut network, 3, 6);
        network.run_for(Duration::from_secs(5));
        let seen = [0, 1, 2, 3].map(|agent| received_ids(&network, agent));
        assert_eq!(seen, [vec![5, 6], vec![6], vec![5, 6], vec![]], "seed {seed}");
    }
}

#[test]
fn events_of_restarted_agent_are_delivered() {
    let mut network = converged_pool(1, 3);
    for id in 0..5 {
        fire_event(&mut network, 0, id);
    }
    network.run_for(Duration::from_secs(5));
    network.agents[1].state = ProcessState::Killed;
    network.restart(1);
    network.run_for(Duration::from_secs(5));
    assert_eq!(
        fire_event(&mut network, 1, 5),
        6,
        "the Lamport time must exceed that of all earlier events"
    );
    network.run_for(Duration::from_secs(5));
    assert_eq!(received_ids(&network, 2), [0, 1, 2, 3, 4, 5]);
}

#[test]
fn event_flood_delivers_no_duplicates() {
    let mut network = converged_pool(1, 3);
    let count = EVENTS_SEEN_MAX + EVENT_BROADCASTS_MAX;
    for id in 0..count {
        fire_event(&mut network, id % 2, id as u128);
        if id % 64 == 0 {
            network.run_for(Duration::from_millis(20));
        }
    }
    network.run_for(Duration::from_secs(60));
    let mut seen = received_ids(&network, 2);
    let all = seen.len();
    seen.dedup();
    assert_eq!(seen.len(), all, "some events were delivered twice");
    assert!(EVENT_BROADCASTS_MAX <= all, "only {all} events were delivered");
    assert_eq!(seen.last(), Some(&(count as u128 - 1)), "the last one is missing");
}

/// Delivers `event` from agent `by` to agent `to`, without changing its Lamport time.
fn inject_event(network: &mut GossipNetwork, by: usize, to: usize, event: &WireUserEvent) {
    let [src, dst] =
        [by, to].map(|agent| network.with_membership(agent, |m, _| m.identity().clone()));
    let header = Header { src, src_incarnation: 0, dst, message: Message::Broadcast };
    let mut message = Vec::new();
    SwimCodec.encode_header(&header, &mut message).unwrap();
    let item = event.encode();
    message.extend(u16::try_from(item.len()).unwrap().to_be_bytes());
    message.extend(item);
    let datagram = DatacenterHash::new(&Datacenter::new("dc1").unwrap()).build_datagram(&message);
    network
        .with_membership(to, |membership, now| membership.receive_over_udp(&datagram, now))
        .unwrap();
}

#[test]
fn implausible_lamport_time_is_ignored() {
    let mut network = converged_pool(1, 3);
    for (id, time) in [(1, u64::MAX), (2, u64::MAX - 1), (3, 0), (4, 1), (4, 1)] {
        let mut event = deploy_event(id);
        event.lamport_time = time;
        inject_event(&mut network, 1, 0, &event);
    }
    assert_eq!(received_ids(&network, 0), [4]);
    assert_eq!(fire_event(&mut network, 0, 5), 2);
}

#[test]
fn event_item_is_no_member_broadcast() {
    assert!(MemberBroadcast::decode(&deploy_event(1).encode()).is_err());
}
