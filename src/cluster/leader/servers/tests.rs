use std::sync::Arc;
use std::time::Duration;

use lictor_state::cluster::PeerReport;

use super::*;

/// Returns a server named `n{id}` with additional `key=value` tags.
fn server_member(id: u64, status: MemberStatus, tags: &[&str]) -> Member {
    named_server(&format!("n{id}"), id, status, tags)
}

fn named_server(name: &str, id: u64, status: MemberStatus, tags: &[&str]) -> Member {
    let local = ["role=consul", "port=8300", "dc=dc1", &format!("raft_id={id}")].map(str::to_owned);
    let tags = local.into_iter().chain(tags.iter().map(|tag| (*tag).to_owned()));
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

/// Returns a healthy cluster led by `n1`, with the given voters and non-voters.
fn cluster_status(voters: &[u64], others: &[u64]) -> ClusterStatus {
    let peer =
        |id: &u64| parse_server_tags(&server_member(*id, MemberStatus::Alive, &[])).unwrap().peer;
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
        ..PeerReport::default()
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

/// Polls the planner at each of `seconds` with unchanged inputs, and checks the planned changes.
fn check_peer_changes(
    cluster: &ClusterStatus,
    members: &[Member],
    seconds: &[u64],
    expected: &[Option<PeerChange>],
) {
    let local = NodeName::new("n1").unwrap();
    let dc = Datacenter::new("dc1").unwrap();
    let mut planner = AutopilotPlanner::default();
    let changes = seconds.iter().map(|second| {
        planner.plan_next_membership_change(
            Now(second * 1_000),
            cluster,
            (&local, &dc),
            members,
            &AutopilotConfig::default(),
        )
    });
    assert_eq!(changes.collect::<Vec<_>>(), expected, "{members:?}");
}

const ALIVE: MemberStatus = MemberStatus::Alive;
const FAILED: MemberStatus = MemberStatus::Failed;

#[test]
fn server_of_an_unsupported_release_is_not_added() {
    let old = server_member(2, ALIVE, &["build=1.8.7:lictor-0.18.0"]);
    check_peer_changes(
        &cluster_status(&[1], &[]),
        &[server_member(1, ALIVE, &[]), old],
        &[0],
        &[None],
    );
}

#[test]
fn new_server_is_promoted_after_stabilization() {
    let members = [server_member(1, ALIVE, &[]), server_member(2, ALIVE, &[])];
    let added = parse_server_tags(&members[1]).unwrap().peer;
    check_peer_changes(&cluster_status(&[1], &[]), &members, &[0], &[Some(PeerChange::Add(added))]);
    let grown = cluster_status(&[1], &[2]);
    check_peer_changes(&grown, &members, &[0, 9, 10], &[None, None, Some(PeerChange::Promote(2))]);
    let mut late = grown.clone();
    late.reports[1].last_log = 0;
    late.last_log = 1_000;
    check_peer_changes(&late, &members, &[0, 100], &[None, None]);
    let replica = [server_member(1, ALIVE, &[]), server_member(2, ALIVE, &["nonvoter=1"])];
    check_peer_changes(&grown, &replica, &[0, 100], &[None, None]);
    check_peer_changes(
        &cluster_status(&[1, 2], &[]),
        &replica,
        &[0],
        &[Some(PeerChange::Demote(2))],
    );
}

#[test]
fn left_or_wiped_servers_are_removed_immediately() {
    let left = [server_member(1, ALIVE, &[]), server_member(2, MemberStatus::Left, &[])];
    check_peer_changes(&cluster_status(&[1, 2], &[]), &left, &[0], &[Some(PeerChange::Remove(2))]);
    let wiped = [server_member(1, ALIVE, &[]), named_server("n2", 7, ALIVE, &[])];
    check_peer_changes(
        &cluster_status(&[1, 2, 3], &[]),
        &wiped,
        &[0],
        &[Some(PeerChange::Remove(2))],
    );
    let added = parse_server_tags(&wiped[1]).unwrap().peer;
    check_peer_changes(
        &cluster_status(&[1, 3], &[]),
        &wiped,
        &[0],
        &[Some(PeerChange::Add(added))],
    );
}

#[test]
fn former_name_does_not_affect_a_renamed_server() {
    let cluster = cluster_status(&[1, 2, 3, 4], &[]);
    let members = |former, current| {
        let others = [1, 2, 3].map(|id| server_member(id, ALIVE, &[]));
        [&others[..], &[named_server("former", 4, former, &[]), server_member(4, current, &[])]]
            .concat()
    };
    for former in [ALIVE, FAILED, MemberStatus::Left] {
        check_peer_changes(&cluster, &members(former, ALIVE), &[0, 100], &[None, None]);
    }
    let down = members(MemberStatus::Left, FAILED);
    check_peer_changes(&cluster, &down, &[0, 10], &[None, Some(PeerChange::Remove(4))]);
    let renamed = members(ALIVE, MemberStatus::Left);
    let added = parse_server_tags(&renamed[3]).unwrap().peer;
    check_peer_changes(&cluster, &renamed, &[0], &[Some(PeerChange::Add(added))]);
}

#[test]
fn refusing_server_is_retried_without_blocking_others() {
    let local = NodeName::new("n1").unwrap();
    let dc = Datacenter::new("dc1").unwrap();
    let members =
        [server_member(1, ALIVE, &[]), server_member(2, ALIVE, &[]), server_member(3, ALIVE, &[])];
    let grown = cluster_status(&[1], &[3]);
    let mut planner = AutopilotPlanner::default();
    let sample = |second: u64, planner: &mut AutopilotPlanner| {
        planner.plan_next_membership_change(
            Now(second * 1_000),
            &grown,
            (&local, &dc),
            &members,
            &AutopilotConfig::default(),
        )
    };
    let added = Some(PeerChange::Add(parse_server_tags(&members[1]).unwrap().peer));
    assert_eq!(sample(0, &mut planner), added);
    assert!(planner.record_join_refusal(Now(0), 2));
    assert_eq!(sample(4, &mut planner), None);
    assert_eq!(sample(5, &mut planner), added);
    // Only a server's first refusal to join returns `true`.
    assert!(!planner.record_join_refusal(Now(6_000), 2));
    assert_eq!(sample(10, &mut planner), Some(PeerChange::Promote(3)));
}

/// Dead server cleanup must not permanently remove a server that was only partitioned.
#[test]
fn removed_server_is_promoted_again_after_return() {
    let members = [server_member(1, ALIVE, &[]), server_member(2, ALIVE, &[])];
    let back = parse_server_tags(&members[1]).unwrap().peer;
    check_peer_changes(
        &cluster_status(&[1, 3, 4, 5], &[]),
        &members,
        &[0],
        &[Some(PeerChange::Add(back))],
    );
    let added = cluster_status(&[1, 3, 4, 5], &[2]);
    check_peer_changes(&added, &members, &[0, 10], &[None, Some(PeerChange::Promote(2))]);
}

#[test]
fn failed_servers_are_removed_while_fewer_than_half_failed() {
    let members = |failed: &[u64], all: u64| -> Vec<Member> {
        let status = |id| if failed.contains(&id) { FAILED } else { ALIVE };
        (1..=all).map(|id| server_member(id, status(id), &[])).collect()
    };
    let removed = Some(PeerChange::Remove(5));
    check_peer_changes(
        &cluster_status(&[1, 2, 3, 4, 5], &[]),
        &members(&[5], 5),
        &[0, 9, 10],
        &[None, None, removed],
    );
    check_peer_changes(
        &cluster_status(&[1, 2, 3, 4, 5], &[]),
        &members(&[4, 5], 5),
        &[0, 100],
        &[None, None],
    );
    check_peer_changes(
        &cluster_status(&[1, 2, 3], &[]),
        &members(&[3], 3),
        &[0, 100],
        &[None, None],
    );
}

#[test]
fn dead_server_cleanup_respects_min_quorum() {
    let members: Vec<Member> =
        (1..=5).map(|id| server_member(id, if id == 5 { FAILED } else { ALIVE }, &[])).collect();
    let local = NodeName::new("n1").unwrap();
    let dc = Datacenter::new("dc1").unwrap();
    for (min_quorum, expected) in [(4, Some(PeerChange::Remove(5))), (5, None)] {
        let settings = AutopilotConfig { min_quorum, ..AutopilotConfig::default() };
        let mut planner = AutopilotPlanner::default();
        let cluster = cluster_status(&[1, 2, 3, 4, 5], &[]);
        let mut poll = |now| {
            planner.plan_next_membership_change(
                Now(now),
                &cluster,
                (&local, &dc),
                &members,
                &settings,
            )
        };
        assert_eq!((poll(0), poll(100_000)), (None, expected), "{min_quorum}");
    }
}

#[test]
fn moved_server_is_updated_and_others_are_ignored() {
    let mut moved = server_member(2, ALIVE, &[]);
    moved.address = [10, 0, 0, 2].into();
    let added = parse_server_tags(&moved).unwrap().peer;
    check_peer_changes(
        &cluster_status(&[1, 2], &[]),
        &[server_member(1, ALIVE, &[]), moved],
        &[0],
        &[Some(PeerChange::Add(added))],
    );
    let mut client = server_member(2, ALIVE, &[]);
    Arc::make_mut(&mut client.tags).set("role", Some("node".to_owned()));
    let far = server_member(3, ALIVE, &["dc=dc2"]);
    check_peer_changes(
        &cluster_status(&[1], &[]),
        &[server_member(1, ALIVE, &[]), client, far],
        &[0],
        &[None],
    );
}

#[test]
fn bootstrap_is_ready_once_expected_servers_are_alive() {
    let dc = Datacenter::new("dc1").unwrap();
    let expecting = |id, expect: &str| server_member(id, ALIVE, &[&format!("expect={expect}")]);
    let readiness = |members: &[Member]| check_bootstrap_readiness(3, members, &dc);
    assert_eq!(readiness(&[expecting(3, "3"), expecting(2, "3")]), BootstrapReadiness::Waiting(2));
    let replica = server_member(4, ALIVE, &["nonvoter=1"]);
    assert_eq!(
        readiness(&[expecting(3, "3"), replica, expecting(2, "3")]),
        BootstrapReadiness::Waiting(2)
    );
    let without_expect = |id| server_member(id, ALIVE, &[]);
    for (members, ids) in [
        ([expecting(3, "3"), expecting(2, "3"), expecting(1, "3")], [1, 2, 3]),
        // A server without `bootstrap_expect` cannot start the bootstrap, so it sorts last.
        ([expecting(3, "3"), without_expect(1), expecting(2, "3")], [2, 3, 1]),
        ([without_expect(2), without_expect(1), expecting(3, "3")], [3, 1, 2]),
    ] {
        let BootstrapReadiness::Ready(peers) = readiness(&members) else {
            panic!("expected the servers to be ready to bootstrap")
        };
        assert_eq!(peers.iter().map(|peer| peer.id).collect::<Vec<_>>(), ids);
    }
    let node = NodeName::new("n2").unwrap();
    let mismatch =
        BootstrapReadiness::ExpectMismatch { node: node.clone(), expects: "5".to_owned() };
    assert_eq!(readiness(&[expecting(3, "3"), expecting(2, "5")]), mismatch);
    assert_eq!(
        readiness(&[expecting(3, "3"), server_member(2, ALIVE, &["bootstrap=1"])]),
        BootstrapReadiness::ClusterExists(node)
    );
}

#[test]
fn removed_leader_does_not_add_itself_again() {
    let members = [1, 2, 3].map(|id| server_member(id, ALIVE, &[]));
    check_peer_changes(&cluster_status(&[2, 3], &[]), &members, &[0], &[None]);
}

fn client_member(cluster: u64) -> Member {
    named_server("c1", 0, ALIVE, &["role=node", &format!("cluster={cluster}")])
}

/// Passes the gossip `members` to a client agent's `ClusterBinding` at time `second`, and returns
/// the Raft IDs of the servers to which the agent would send RPCs.
fn called_server_ids(binding: &mut ClusterBinding, second: u64, members: &[Member]) -> Vec<u64> {
    binding.update_from_members(members, Now(second * 1_000));
    binding.select_servers_for_rpc(members).unwrap().iter().map(|peer| peer.id).collect()
}

/// Returns a server of another cluster, at a different address.
fn foreign_server() -> Member {
    Member { address: [10, 0, 0, 9].into(), ..server_member(9, ALIVE, &["cluster=9"]) }
}

fn bound_to_n1() -> ClusterBinding {
    let mut binding = ClusterBinding::default();
    assert_eq!(called_server_ids(&mut binding, 0, &[server_member(1, ALIVE, &["cluster=1"])]), [1]);
    binding
}

#[test]
fn client_agent_rebinds_only_if_cluster_cannot_return() {
    let left = server_member(1, MemberStatus::Left, &["cluster=1"]);
    for (members, expected) in [
        (vec![server_member(1, ALIVE, &["cluster=1"]), foreign_server()], vec![1]),
        (vec![server_member(1, FAILED, &["cluster=1"]), foreign_server()], vec![1]),
        // A server of another cluster has reused the failed server's address.
        (
            vec![server_member(1, FAILED, &["cluster=1"]), server_member(9, ALIVE, &["cluster=9"])],
            vec![],
        ),
        // The server was rolled back to version 0.1.0, which has no cluster tag.
        (vec![server_member(1, ALIVE, &[]), foreign_server()], vec![1]),
        (vec![left, foreign_server()], vec![9]),
        // The server's data directory was wiped.
        (vec![named_server("n1", 5, ALIVE, &["cluster=5"])], vec![5]),
        // `operator recover` gave the cluster a new ID, while a failed server still advertises the
        // old ID.
        (
            vec![server_member(1, ALIVE, &["cluster=7"]), server_member(2, FAILED, &["cluster=1"])],
            vec![1],
        ),
    ] {
        assert_eq!(called_server_ids(&mut bound_to_n1(), 3_600, &members), expected, "{members:?}");
    }
}

#[test]
fn client_agent_follows_a_recovered_server_only_if_the_others_fail_soon() {
    let members = |tag, other| {
        [
            server_member(1, ALIVE, &[tag]),
            Member { address: [10, 0, 0, 2].into(), ..server_member(2, other, &["cluster=1"]) },
        ]
    };
    for (second, expected) in [(10, 1), (600, 2)] {
        let mut binding = ClusterBinding::default();
        assert_eq!(called_server_ids(&mut binding, 0, &members("cluster=1", ALIVE)), [1, 2]);
        assert_eq!(called_server_ids(&mut binding, 1, &members("cluster=7", ALIVE)), [2]);
        assert_eq!(
            called_server_ids(&mut binding, second, &members("cluster=7", FAILED)),
            [expected]
        );
    }
}

#[test]
fn client_agent_restarted_in_another_pool_rebinds() {
    let mut binding = ClusterBinding::new(bound_to_n1().identity().cloned());
    assert_eq!(
        called_server_ids(&mut binding, 0, &[server_member(9, ALIVE, &["cluster=none"])]),
        [0; 0]
    );
    assert_eq!(called_server_ids(&mut binding, 60, &[foreign_server()]), [0; 0]);
    assert_eq!(binding.cluster_switch_deadline(), Some(Now(65_000)));
    assert_eq!(called_server_ids(&mut binding, 65, &[foreign_server()]), [9]);
}

#[test]
fn cluster_is_missing_only_if_it_may_return() {
    let left = server_member(1, MemberStatus::Left, &["cluster=1"]);
    let failed = server_member(1, FAILED, &["cluster=1"]);
    for (local, members, is_missing) in [
        (None, vec![failed.clone()], true),
        (None, vec![client_member(1)], true),
        (None, vec![left], false),
        (None, vec![server_member(1, FAILED, &["cluster=none"])], false),
        (Some(9), vec![foreign_server(), failed.clone(), client_member(1)], true),
        (Some(9), vec![foreign_server(), failed, client_member(9)], false),
    ] {
        assert_eq!(
            MissingCluster::find_among_members(local, &members).is_some(),
            is_missing,
            "{members:?}"
        );
    }
}
