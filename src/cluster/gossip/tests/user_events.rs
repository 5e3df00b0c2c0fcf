//! User events on the network in memory: each agent gets each of them once.

use std::time::Duration;

use foca::{Codec as _, Header, Message};
use lictor_base::model::event::{EventFilter, UserEvent};
use lictor_base::model::limits::{EVENT_BROADCASTS_MAX, EVENTS_SEEN_MAX};
use lictor_base::model::name::Datacenter;

use crate::gossip::tests::network::{Condition, Network};
use crate::gossip::tests::pool;
use crate::gossip::wire::{EventItem, Mark, News, SwimCodec};

fn event(id: u128) -> EventItem {
    EventItem::new(&UserEvent::new(id, "deploy", vec![1], EventFilter::default()).unwrap())
}

fn fire(network: &mut Network, agent: usize, id: u128) -> u64 {
    network.call(agent, |membership, now| membership.fire(event(id), now)).unwrap()
}

/// The ids that an agent got, in order.
fn ids(network: &Network, agent: usize) -> Vec<u128> {
    let mut ids: Vec<_> = network.agents[agent].events.iter().map(|event| event.id).collect();
    ids.sort_unstable();
    ids
}

#[test]
fn an_event_reaches_all_others_once() {
    for seed in 0..10 {
        let mut network = pool(seed, 10);
        network.loss_percent = 10;
        for id in 0..10_u8 {
            fire(&mut network, usize::from(id), id.into());
            network.run(Duration::from_millis(50));
        }
        network.run(Duration::from_secs(30));
        for agent in 0..10 {
            let others: Vec<_> = (0..10).filter(|id| *id != agent as u128).collect();
            assert_eq!(ids(&network, agent), others, "seed {seed}, agent {agent}");
        }
    }
}

#[test]
fn new_member_gets_no_old_events() {
    for seed in 0..20 {
        let mut network = Network::new(seed, 4);
        for id in 0..5 {
            fire(&mut network, 0, id);
        }
        network.join(1, 0);
        network.join(2, 1);
        network.run(Duration::from_secs(1));
        fire(&mut network, 1, 5);
        // The others are still telling each other.
        network.run(Duration::from_millis(50));
        network.join(3, 1);
        network.run(Duration::from_secs(5));
        fire(&mut network, 3, 6);
        network.run(Duration::from_secs(5));
        let seen = [0, 1, 2, 3].map(|agent| ids(&network, agent));
        assert_eq!(seen, [vec![5, 6], vec![6], vec![5, 6], vec![]], "seed {seed}");
    }
}

#[test]
fn an_agent_that_starts_again_is_heard() {
    let mut network = pool(1, 3);
    for id in 0..5 {
        fire(&mut network, 0, id);
    }
    network.run(Duration::from_secs(5));
    network.agents[1].condition = Condition::Killed;
    network.restart(1);
    network.run(Duration::from_secs(5));
    assert_eq!(fire(&mut network, 1, 5), 6, "later than all that were fired before");
    network.run(Duration::from_secs(5));
    assert_eq!(ids(&network, 2), [0, 1, 2, 3, 4, 5]);
}

#[test]
fn of_too_many_events_none_comes_twice() {
    let mut network = pool(1, 3);
    let count = EVENTS_SEEN_MAX + EVENT_BROADCASTS_MAX;
    for id in 0..count {
        fire(&mut network, id % 2, id as u128);
        if id % 64 == 0 {
            network.run(Duration::from_millis(20));
        }
    }
    network.run(Duration::from_secs(60));
    let mut seen = ids(&network, 2);
    let all = seen.len();
    seen.dedup();
    assert_eq!(seen.len(), all, "some came twice");
    assert!(EVENT_BROADCASTS_MAX <= all, "only {all} came");
    assert_eq!(seen.last(), Some(&(count as u128 - 1)), "the last one is missing");
}

/// Has an agent receive an event from another one, as that one says it.
fn tell(network: &mut Network, by: usize, to: usize, event: &EventItem) {
    let [src, dst] = [by, to].map(|agent| network.call(agent, |m, _| m.identity().clone()));
    let header = Header { src, src_incarnation: 0, dst, message: Message::Broadcast };
    let mut message = Vec::new();
    SwimCodec.encode_header(&header, &mut message).unwrap();
    let item = event.encode();
    message.extend(u16::try_from(item.len()).unwrap().to_be_bytes());
    message.extend(item);
    let datagram = Mark::new(&Datacenter::new("dc1").unwrap()).wrap(&message);
    network.call(to, |membership, now| membership.receive(&datagram, now)).unwrap();
}

#[test]
fn an_event_from_the_end_of_time_ends_nothing() {
    let mut network = pool(1, 3);
    for (id, time) in [(1, u64::MAX), (2, u64::MAX - 1), (3, 0), (4, 1), (4, 1)] {
        let mut event = event(id);
        event.lamport_time = time;
        tell(&mut network, 1, 0, &event);
    }
    assert_eq!(ids(&network, 0), [4]);
    assert_eq!(fire(&mut network, 0, 5), 2);
}

#[test]
fn agents_without_user_events_leave_them_out() {
    // They read each item as news, and drop what is none.
    assert!(News::decode(&event(1).encode()).is_err());
}
