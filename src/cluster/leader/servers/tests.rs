use std::sync::Arc;
use std::time::Duration;

use lictor_state::cluster::PeerReport;

use super::*;

/// A server `nID`; `tags` are further ones, as `key=value`.
fn member(id: u64, status: MemberStatus, tags: &[&str]) -> Member {
    named(&format!("n{id}"), id, status, tags)
}

fn named(name: &str, id: u64, status: MemberStatus, tags: &[&str]) -> Member {
    let own = ["role=consul", "port=8300", "dc=dc1", &format!("raft_id={id}")].map(str::to_owned);
    let tags = own.into_iter().chain(tags.iter().map(|tag| (*tag).to_owned()));
    let tags =
        tags.map(|tag| tag.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned())));
    Member {
        name: NodeName::new(name).unwrap(),
        address: [10, 0, 0, 1].into(),
        port: 8301,
        tags: Arc::new(tags.map(Option::unwrap).collect()),
        status,
    }
}

/// A cluster that `n1` leads, of voters and of servers without a vote; all say that they are well.
fn cluster(voters: &[u64], others: &[u64]) -> ClusterStatus {
    let peer = |id: &u64| server(&member(*id, MemberStatus::Alive, &[])).unwrap().peer;
    let others = others.iter().map(|id| RaftPeer { is_voter: false, ..peer(id) });
    let peers: Vec<RaftPeer> = voters.iter().map(peer).chain(others).collect();
    let report = |peer: &RaftPeer| PeerReport {
        id: peer.id,
        last_contact: Duration::ZERO,
        last_log: 10,
        last_log_term: 1,
        is_sound: true,
        unchanged_for: Duration::ZERO,
        pace: 1,
        is_disk_full: false,
        level: None,
    };
    let reports = peers.iter().map(report).collect();
    ClusterStatus {
        peers,
        reports,
        leader: Some(1),
        is_leader: true,
        is_sound: true,
        last_log: 10,
        ..ClusterStatus::default()
    }
}

/// What changes at these seconds, one after the other, while nothing else does.
fn check(
    cluster: &ClusterStatus,
    members: &[Member],
    seconds: &[u64],
    expected: &[Option<PeerChange>],
) {
    let (own, dc) = (NodeName::new("n1").unwrap(), Datacenter::new("dc1").unwrap());
    let mut clock = ServerClock::default();
    let changes = seconds.iter().map(|second| {
        clock.sample(
            Now(second * 1_000),
            cluster,
            (&own, &dc),
            members,
            &AutopilotConfig::default(),
        )
    });
    assert_eq!(changes.collect::<Vec<_>>(), expected, "{members:?}");
}

const ALIVE: MemberStatus = MemberStatus::Alive;
const FAILED: MemberStatus = MemberStatus::Failed;

#[test]
fn a_new_server_copies_first_and_votes_once_it_was_healthy_for_a_while() {
    let members = [member(1, ALIVE, &[]), member(2, ALIVE, &[])];
    let added = server(&members[1]).unwrap().peer;
    check(&cluster(&[1], &[]), &members, &[0], &[Some(PeerChange::Add(added))]);
    let grown = cluster(&[1], &[2]);
    check(&grown, &members, &[0, 9, 10], &[None, None, Some(PeerChange::Promote(2))]);
    let mut late = grown.clone();
    late.reports[1].last_log = 0;
    late.last_log = 1_000;
    check(&late, &members, &[0, 100], &[None, None]);
    let replica = [member(1, ALIVE, &[]), member(2, ALIVE, &["nonvoter=1"])];
    check(&grown, &replica, &[0, 100], &[None, None]);
    check(&cluster(&[1, 2], &[]), &replica, &[0], &[Some(PeerChange::Demote(2))]);
}

#[test]
fn servers_that_left_or_lost_their_data_are_removed_at_once() {
    let left = [member(1, ALIVE, &[]), member(2, MemberStatus::Left, &[])];
    check(&cluster(&[1, 2], &[]), &left, &[0], &[Some(PeerChange::Remove(2))]);
    let wiped = [member(1, ALIVE, &[]), named("n2", 7, ALIVE, &[])];
    check(&cluster(&[1, 2, 3], &[]), &wiped, &[0], &[Some(PeerChange::Remove(2))]);
    let added = server(&wiped[1]).unwrap().peer;
    check(&cluster(&[1, 3], &[]), &wiped, &[0], &[Some(PeerChange::Add(added))]);
}

#[test]
fn a_server_that_does_not_fit_is_asked_again_later_and_holds_up_nothing() {
    let (own, dc) = (NodeName::new("n1").unwrap(), Datacenter::new("dc1").unwrap());
    let members = [member(1, ALIVE, &[]), member(2, ALIVE, &[]), member(3, ALIVE, &[])];
    let grown = cluster(&[1], &[3]);
    let mut clock = ServerClock::default();
    let sample = |second: u64, clock: &mut ServerClock| {
        clock.sample(
            Now(second * 1_000),
            &grown,
            (&own, &dc),
            &members,
            &AutopilotConfig::default(),
        )
    };
    let added = Some(PeerChange::Add(server(&members[1]).unwrap().peer));
    assert_eq!(sample(0, &mut clock), added);
    assert!(clock.refuse(Now(0), 2));
    assert_eq!(sample(4, &mut clock), None);
    assert_eq!(sample(5, &mut clock), added);
    // That is no news.
    assert!(!clock.refuse(Now(6_000), 2));
    assert_eq!(sample(10, &mut clock), Some(PeerChange::Promote(3)));
}

/// The clean-up of failed servers must cost nobody a server that was only cut off.
#[test]
fn a_server_that_was_removed_and_is_back_votes_again() {
    let members = [member(1, ALIVE, &[]), member(2, ALIVE, &[])];
    let back = server(&members[1]).unwrap().peer;
    check(&cluster(&[1, 3, 4, 5], &[]), &members, &[0], &[Some(PeerChange::Add(back))]);
    let added = cluster(&[1, 3, 4, 5], &[2]);
    check(&added, &members, &[0, 10], &[None, Some(PeerChange::Promote(2))]);
}

#[test]
fn failed_servers_are_removed_while_fewer_than_half_failed() {
    let members = |failed: &[u64], all: u64| -> Vec<Member> {
        let status = |id| if failed.contains(&id) { FAILED } else { ALIVE };
        (1..=all).map(|id| member(id, status(id), &[])).collect()
    };
    let removed = Some(PeerChange::Remove(5));
    check(&cluster(&[1, 2, 3, 4, 5], &[]), &members(&[5], 5), &[0, 9, 10], &[None, None, removed]);
    check(&cluster(&[1, 2, 3, 4, 5], &[]), &members(&[4, 5], 5), &[0, 100], &[None, None]);
    check(&cluster(&[1, 2, 3], &[]), &members(&[3], 3), &[0, 100], &[None, None]);
}

#[test]
fn the_settings_say_how_many_servers_have_to_stay() {
    let members: Vec<Member> =
        (1..=5).map(|id| member(id, if id == 5 { FAILED } else { ALIVE }, &[])).collect();
    let (own, dc) = (NodeName::new("n1").unwrap(), Datacenter::new("dc1").unwrap());
    for (min_quorum, expected) in [(4, Some(PeerChange::Remove(5))), (5, None)] {
        let settings = AutopilotConfig { min_quorum, ..AutopilotConfig::default() };
        let (mut clock, cluster) = (ServerClock::default(), cluster(&[1, 2, 3, 4, 5], &[]));
        let mut look = |now| clock.sample(Now(now), &cluster, (&own, &dc), &members, &settings);
        assert_eq!((look(0), look(100_000)), (None, expected), "{min_quorum}");
    }
}

#[test]
fn a_server_that_moved_is_noted_and_others_are_let_be() {
    let mut moved = member(2, ALIVE, &[]);
    moved.address = [10, 0, 0, 2].into();
    let added = server(&moved).unwrap().peer;
    check(
        &cluster(&[1, 2], &[]),
        &[member(1, ALIVE, &[]), moved],
        &[0],
        &[Some(PeerChange::Add(added))],
    );
    let mut client = member(2, ALIVE, &[]);
    Arc::make_mut(&mut client.tags).insert("role".to_owned(), "node".to_owned());
    let far = member(3, ALIVE, &["dc=dc2"]);
    check(&cluster(&[1], &[]), &[member(1, ALIVE, &[]), client, far], &[0], &[None]);
}

#[test]
fn servers_found_a_cluster_once_as_many_as_expected_are_there() {
    let dc = Datacenter::new("dc1").unwrap();
    let waits = |id, expect: &str| member(id, ALIVE, &[&format!("expect={expect}")]);
    let found = |members: &[Member]| founding(3, members, &dc);
    assert_eq!(found(&[waits(3, "3"), waits(2, "3")]), Founding::Waiting(2));
    let replica = member(4, ALIVE, &["nonvoter=1"]);
    assert_eq!(found(&[waits(3, "3"), replica, waits(2, "3")]), Founding::Waiting(2));
    let silent = |id| member(id, ALIVE, &[]);
    for (members, ids) in [
        ([waits(3, "3"), waits(2, "3"), waits(1, "3")], [1, 2, 3]),
        // One that does not say for how many it waits cannot begin.
        ([waits(3, "3"), silent(1), waits(2, "3")], [2, 3, 1]),
        ([silent(2), silent(1), waits(3, "3")], [3, 1, 2]),
    ] {
        let Founding::Ready(peers) = found(&members) else { panic!("all are there") };
        assert_eq!(peers.iter().map(|peer| peer.id).collect::<Vec<_>>(), ids);
    }
    let node = NodeName::new("n2").unwrap();
    let disagrees = Founding::Disagrees { node: node.clone(), expects: "5".to_owned() };
    assert_eq!(found(&[waits(3, "3"), waits(2, "5")]), disagrees);
    assert_eq!(found(&[waits(3, "3"), member(2, ALIVE, &["bootstrap=1"])]), Founding::Exists(node));
}

#[test]
fn a_removed_leader_does_not_add_itself_again() {
    let members = [1, 2, 3].map(|id| member(id, ALIVE, &[]));
    check(&cluster(&[2, 3], &[]), &members, &[0], &[None]);
}

fn client(cluster: u64) -> Member {
    named("c1", 0, ALIVE, &["role=node", &format!("cluster={cluster}")])
}

/// The Raft IDs of the servers that a client agent calls after it has seen `members` at `second`.
fn calls(binding: &mut ClusterBinding, second: u64, members: &[Member]) -> Vec<u64> {
    binding.update(members, Now(second * 1_000));
    binding.servers_to_call(members).unwrap().iter().map(|peer| peer.id).collect()
}

/// A server of another cluster, at another address.
fn stranger() -> Member {
    Member { address: [10, 0, 0, 9].into(), ..member(9, ALIVE, &["cluster=9"]) }
}

fn bound_to_n1() -> ClusterBinding {
    let mut binding = ClusterBinding::default();
    assert_eq!(calls(&mut binding, 0, &[member(1, ALIVE, &["cluster=1"])]), [1]);
    binding
}

#[test]
fn a_client_agent_leaves_its_cluster_only_when_that_cannot_return() {
    let left = member(1, MemberStatus::Left, &["cluster=1"]);
    for (members, expected) in [
        (vec![member(1, ALIVE, &["cluster=1"]), stranger()], vec![1]),
        (vec![member(1, FAILED, &["cluster=1"]), stranger()], vec![1]),
        // Another machine has its address.
        (vec![member(1, FAILED, &["cluster=1"]), member(9, ALIVE, &["cluster=9"])], vec![]),
        // Rolled back to version 0.1.0.
        (vec![member(1, ALIVE, &[]), stranger()], vec![1]),
        (vec![left, stranger()], vec![9]),
        // Wiped.
        (vec![named("n1", 5, ALIVE, &["cluster=5"])], vec![5]),
        // Recovered, while a failed server still advertises the old cluster.
        (vec![member(1, ALIVE, &["cluster=7"]), member(2, FAILED, &["cluster=1"])], vec![1]),
    ] {
        assert_eq!(calls(&mut bound_to_n1(), 3_600, &members), expected, "{members:?}");
    }
}

#[test]
fn a_client_agent_that_is_restarted_in_another_pool_follows_its_cluster() {
    let mut binding = ClusterBinding::new(bound_to_n1().identity().cloned());
    assert_eq!(calls(&mut binding, 0, &[member(9, ALIVE, &["cluster=none"])]), [0; 0]);
    assert_eq!(calls(&mut binding, 60, &[stranger()]), [0; 0]);
    assert_eq!(binding.deadline(), Some(Now(65_000)));
    assert_eq!(calls(&mut binding, 65, &[stranger()]), [9]);
}

#[test]
fn only_a_cluster_that_may_return_is_waited_for() {
    let (old, left) = (member(1, FAILED, &[]), member(1, MemberStatus::Left, &["cluster=1"]));
    let failed = member(1, FAILED, &["cluster=1"]);
    for (own, members, is_missing) in [
        (None, vec![failed.clone()], true),
        (None, vec![old.clone()], true),
        (None, vec![client(1)], true),
        (None, vec![left], false),
        (None, vec![member(1, FAILED, &["cluster=none"])], false),
        (Some(9), vec![stranger(), failed.clone(), client(1)], true),
        (Some(9), vec![stranger(), failed, old, client(9)], false),
    ] {
        assert_eq!(MissingCluster::find(own, &members).is_some(), is_missing, "{members:?}");
    }
}
