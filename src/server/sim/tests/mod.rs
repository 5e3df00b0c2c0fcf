//! Runs the fault scripts in `tests/sim` and some randomly generated ones, and tests the script
//! parser and the consistency checkers.

#[path = "../../../../tests/it/each_file.rs"]
#[macro_use]
mod each_file;

mod cluster;

mod audit;

mod identity;

mod hung_disk;

mod leader_loss;

mod sessions;

mod notices;
mod outage;

mod outdated;

mod rollback;

mod addresses;

mod large_services;

mod response_cache;

mod blocked_leader;

mod timing;

mod recovery;

mod enrolment;

mod second_cluster;

mod succession;

mod external;

mod kubernetes;

mod absence;

mod alarms;

mod gates;

mod revoked_token;

mod unsynced;

mod gossip_key;

mod history;

mod key_history;

use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use fs_err as fs;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::{NodeName, ServiceId};
use lictor_base::model::number::Revision;
use lictor_base::model::time::Now;
use lictor_state::catalog::apply::apply;
use lictor_state::catalog::{Catalog, Command, View};

use crate::sim::agent_history::{
    AgentHistory, AgentRead, InstanceState, InstanceWrite, STEADY_SERVICE, find_cache_differences,
};
use crate::sim::command::{run_catching_panics, run_command};
use crate::sim::generate::generate_script;
use crate::sim::history::{ClientOperation, HistoryTimestamp, OperationResult};
use crate::sim::oracle::find_violations;
use crate::sim::script::SimScript;
use crate::sim::shrink::minimize_failing_script;

/// The entry point of `cargo sim`, which runs only this test and passes its arguments after a
/// second `--`.
#[test]
fn seeds() {
    let arguments: Vec<String> = std::env::args().skip_while(|word| word != "--").skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let (text, is_success) = match run_command(&arguments) {
        Ok(text) => (text, true),
        Err(text) => (text, false),
    };
    std::io::stdout().write_all(text.as_bytes()).unwrap();
    assert!(is_success, "\n{text}");
}

/// The invariant for "OK" proves nothing unless a server gives that verdict.
#[test]
fn verdict_of_ok_is_checked_after_a_harmless_fault() {
    let script = "servers 3\nagents 1\nunrepaired\n1s pause a1 500ms\n".parse().unwrap();
    let report = run_catching_panics(&script);
    assert_eq!((report.violations, report.has_said_ok), (Vec::new(), true));
}

fn check_script_file(path: &Path) {
    let script: SimScript = fs::read_to_string(path).unwrap().parse().unwrap();
    let violations = run_catching_panics(&script).violations;
    assert!(violations.is_empty(), "\n{}", violations.join("\n"));
}

mod scripts {
    each_file! { "../../tests/sim", "sim", super::check_script_file,
        lease_after_restart removed_leader;
        slow:
        agent_at_a_new_leader agent_at_a_removed_server agent_crash agents_without_servers
        behind_server blocked_gossip_port blocked_udp bridge cold_start dead_switch deaf_leader
        deaths_behind_blocked_port deaths_just_after_port_is_blocked
        disk_failure_after_a_restart disk_failure_while_timeouts_change
        dns_during_elections dns_without_servers empty_majority ended_consensus expired_certificates
        failing_disk followers_cannot_reach_each_other full_disks revoked_token
        updates_cancelled_in_a_partition renumbered_while_enrolling
        hand_over hung_follower hung_leader isolated_leader isolated_servers
        key_rotated_after_servers_moved lost_zone
        merged_pool moved_agent moved_alone moved_and_restarted moved_apart moved_instance
        moved_together narrow_link narrow_link_with_short_queue narrow_link_without_late_acks
        narrow_link_with_varying_delay new_addresses outage_on_a_longer_route outdated_server
        paused_while_loading primary_agent_restarts
        primary_cut_off primary_gets_a_check_while_starting primary_on_a_server primary_starts_late
        primary_starts_slowly rejected_agent removed_lease renumbered_and_wiped renumbered_site
        renumbered_during_a_conflict restarted_during_a_conflict
        renumbered_while_joining returns_with_the_old_key
        response_cut_after_headers restarted_leader routine_restarts
        servers_die_before_prefetch site_shutdown slow_agent slow_disk slow_disks slow_leader
        slow_network standbys_lost_with_primary tags_change_behind_a_bridge
        tags_change_during_isolation tags_change_without_budget token_after_restart updates
        updates_at_a_wrong_clock wiped_server write_at_a_failed_disk
        leader_stops_under_relayed_writes missed_key_rotation pruned_nodes
        renamed_after_a_crash renamed_server rolled_back_before_joining rolled_back_behind_the_log
        rolled_back_follower standby_returns_during_the_wait
        backups_of_different_times cloned_agent cloned_server cut_off_read_replica import_over_narrow_link
        large_packets_lost own_call_from_a_former_address rehearsal_before_a_reboot
        handshake_under_packet_loss requests_at_former_addresses restart_after_a_disk_failure
        rotation_after_all_have_moved
    }
}

#[test]
fn script_round_trips_through_text() {
    for seed in 0..500 {
        let script = generate_script(seed);
        assert_eq!(script.to_string().parse(), Ok(script));
    }
    for (line, message) in [
        ("servers 0", "this must be a number from 1 to 99"),
        ("clients 3 sleep", "unknown request kind `sleep`"),
        ("1s kill", "a server is missing"),
        ("1s kill m1", "`m1` is not a server"),
        ("1s fail a1", "only servers can do that"),
        ("1s dance n1", "there is no such action"),
        ("1 heal", "missing unit in duration `1`; write `1s` for seconds"),
        ("2s heal\n1s heal", "the line before this one has a later time"),
    ] {
        let actual = line.parse::<SimScript>().unwrap_err();
        assert!(actual.ends_with(message), "{actual}");
    }
}

#[test]
fn generator_combines_a_rollback_with_no_other_loss() {
    let scripts: Vec<_> = (0..500).map(generate_script).filter(SimScript::has_rollback).collect();
    assert!(!scripts.is_empty());
    for text in scripts.iter().map(ToString::to_string) {
        assert!(!["wipe", "restore", "remove"].iter().any(|it| text.contains(it)), "{text}");
    }
}

#[test]
#[ignore = "slow"]
fn same_script_produces_the_same_history() {
    for seed in 0..3 {
        let script = generate_script(seed);
        let history = || run_catching_panics(&script).format_history();
        assert_eq!(history(), history());
    }
}

#[test]
fn failing_script_is_shrunk() {
    let script: SimScript = "1s heal\n2s kill n1\n3s heal\n4s kill n2\n5s heal\n".parse().unwrap();
    let kills = |script: &SimScript| script.to_string().matches("kill").count();
    let shortest = minimize_failing_script(&script, |script| kills(script) == 2);
    assert_eq!(shortest.steps.len(), 2);
}

/// Checks a history against the expected violations. Each line is `start end server kind key`,
/// followed by `value result [expected_version]` for a write or `value version index` for a read.
fn check_history(history: &[&str], expected: &[&str]) {
    let read = |line: &&str| {
        let words: Vec<&str> = line.split_whitespace().collect();
        let number = |at: usize| words.get(at).map_or(0, |word| word.parse::<u64>().unwrap());
        let timestamp =
            |at| HistoryTimestamp { sequence: number(at), time: Duration::from_secs(number(at)) };
        let mut operation = ClientOperation {
            client: 1,
            server: u8::try_from(number(2)).unwrap(),
            server_started: Duration::ZERO,
            disk_had_failed: false,
            started: timestamp(0),
            ended: timestamp(1),
            kind: words[3].parse().unwrap(),
            key: u32::try_from(number(4)).unwrap(),
            expected: Revision(0),
            value: 0,
            result: OperationResult::Unknown,
        };
        if !operation.kind.is_write() {
            let version = Revision(number(6));
            let index = Revision(number(7));
            operation.result = OperationResult::Read { index, version, value: number(5) };
            return operation;
        }
        operation.value = number(5);
        operation.result = match words[6] {
            "unknown" => OperationResult::Unknown,
            "mismatch" => OperationResult::CasMismatch,
            "not-made" => OperationResult::NotApplied,
            version => OperationResult::Written(Revision(version.parse().unwrap())),
        };
        operation.expected = Revision(number(7));
        operation
    };
    let history: Vec<ClientOperation> = history.iter().map(read).collect();
    let actual = find_violations(&history);
    let is_expected =
        actual.iter().zip(expected).all(|(actual, expected)| actual.starts_with(expected));
    assert!(actual.len() == expected.len() && is_expected, "{history:#?}\n{actual:#?}");
}

#[test]
fn oracle_detects_linearizability_violations() {
    // A read that is concurrent with a write may see the old value or the new one.
    let concurrent = ["10 11 1 set 0 7 5", "13 14 1 default 0 7 5 5", "15 16 2 consistent 0 8 6 6"];
    check_history(&[&concurrent[..], &["12 17 1 set 0 8 6"]].concat(), &[]);
    check_history(
        &["10 11 1 set 0 7 5", "12 13 1 set 0 8 6", "14 15 2 consistent 0 7 5 5"],
        &["an operation missed another"],
    );
    check_history(&["10 11 1 set 0 7 5", "12 13 2 consistent 0 0 0 9"], &["a read missed a write"]);
    check_history(&["10 11 1 set 0 7 5", "12 13 1 set 1 8 4"], &["an operation missed another"]);
    // A stale read may be outdated, but must be consistent with its index.
    check_history(&["10 11 1 set 0 7 5", "12 13 1 set 0 8 6", "14 15 2 stale 0 7 5 5"], &[]);
    check_history(
        &["10 11 1 set 0 7 5", "12 13 1 set 0 8 6", "14 15 2 stale 0 7 5 6"],
        &["a read missed a write"],
    );
    check_history(
        &["10 11 1 set 0 7 5", "12 13 2 stale 0 7 5 5", "14 15 2 stale 0 0 0 4"],
        &["a server's index decreased"],
    );
    check_history(
        &["10 11 1 set 0 7 not-made", "12 13 1 stale 0 7 5 5"],
        &["a rejected write was applied"],
    );
    check_history(&["10 11 1 set 0 7 unknown", "12 13 1 stale 0 7 5 5"], &[]);
    check_history(&["10 11 1 stale 0 7 5 5"], &["a read returned a value that was never written"]);
    // A CAS write must succeed if and only if its condition holds.
    check_history(&["10 11 1 set 0 7 5", "12 13 1 cas 0 8 6 5", "14 15 1 cas 0 9 mismatch 5"], &[]);
    check_history(
        &["10 11 1 set 0 7 5", "12 13 1 set 0 8 6", "14 15 1 cas 0 9 7 5"],
        &["a write was applied although its condition was not met"],
    );
    check_history(
        &["10 11 1 set 0 7 5", "14 15 1 cas 0 9 mismatch 5"],
        &["a write was rejected although its condition was met"],
    );
}

/// Builds a catalog with a `web` instance on each of the nodes `m1` and `m2`. Each entry of
/// `numbers` is the ID of the write that created one instance, stored as its check's name; 0 omits
/// that node.
fn catalog_with_checks(numbers: [u64; 2]) -> View {
    let mut catalog = Catalog::default();
    for (node, number) in ["m1", "m2"].into_iter().zip(numbers).filter(|(_, number)| 0 < *number) {
        let command = serde_json::json!({
            "op": "register", "node": node, "machine": {"address": "10.2.0.1"},
            "service": {"id": "web", "name": "web"},
            "checks": [{"id": "web", "name": number.to_string(), "status": "passing", "service_id": "web"}],
        });
        let command: Command = serde_json::from_value(command).unwrap();
        apply(&mut catalog, Revision(number), Now(0), &command);
    }
    View::new(catalog)
}

#[test]
fn oracle_detects_lost_and_invisible_writes() {
    let timestamp =
        |number| HistoryTimestamp { sequence: number, time: Duration::from_secs(number) };
    let instance = (NodeName::new("m1").unwrap(), ServiceId::new("web").unwrap());
    let write = |number, result, state: InstanceState| InstanceWrite {
        instance: instance.clone(),
        via: "a1".to_owned(),
        started: timestamp(number),
        ended: timestamp(number + 1),
        state: state.with_write_number(number),
        result,
        is_visible: true,
    };
    let healthy = InstanceState::from(HealthStatus::Passing);
    let gone = InstanceState::Absent;
    let acknowledged = OperationResult::Written(Revision(9));
    let unknown = OperationResult::Unknown;
    let check = |writes: &[InstanceWrite], number, expected: &[&str]| {
        let history = AgentHistory { writes: writes.to_vec(), ..AgentHistory::default() };
        let actual = history.find_violations(&catalog_with_checks([number, 0]));
        let is_expected =
            actual.iter().zip(expected).all(|(actual, expected)| actual.starts_with(expected));
        assert!(actual.len() == expected.len() && is_expected, "{actual:#?}");
    };
    check(&[write(1, acknowledged, healthy), write(3, acknowledged, healthy)], 3, &[]);
    check(
        &[write(1, acknowledged, healthy), write(3, acknowledged, healthy)],
        1,
        &["a write was lost"],
    );
    check(
        &[write(1, acknowledged, healthy), write(3, acknowledged, gone)],
        1,
        &["a write was lost"],
    );
    check(&[write(1, acknowledged, healthy)], 0, &["a write was lost"]);
    check(&[write(1, acknowledged, healthy), write(3, unknown, gone)], 0, &[]);
    check(&[write(1, unknown, healthy), write(3, acknowledged, gone)], 1, &[]);
    check(&[write(1, unknown, healthy), write(30, acknowledged, gone)], 1, &["a write was lost"]);
    check(&[write(1, OperationResult::NotApplied, healthy)], 1, &["a write was lost"]);
    let hidden = InstanceWrite { is_visible: false, ..write(1, acknowledged, healthy) };
    check(std::slice::from_ref(&hidden), 1, &["an agent does not see its own write"]);
    // It is not a violation if an agent does not see its own write after it waited the full
    // `LEADER_HOLD` for it.
    check(&[InstanceWrite { ended: timestamp(8), ..hidden }], 1, &[]);
}

#[test]
fn oracle_detects_a_missing_healthy_service() {
    let timestamp = HistoryTimestamp { sequence: 1, time: Duration::ZERO };
    let check = |service, healthy, revision, count| {
        let started = timestamp;
        let ended = timestamp;
        let revision = Revision(revision);
        let reads = vec![AgentRead {
            mismatches: 0,
            agent: 1,
            service,
            started,
            ended,
            healthy,
            revision,
            newest: None,
            process: Duration::ZERO,
        }];
        let history = AgentHistory { reads, steady_since: Revision(5), ..AgentHistory::default() };
        assert_eq!(history.find_violations(&catalog_with_checks([0, 0])).len(), count);
    };
    check(STEADY_SERVICE, 1, 5, 0);
    check(STEADY_SERVICE, 0, 5, 1);
    check(STEADY_SERVICE, 0, 4, 0);
    check("web", 0, 5, 0);
}

#[test]
fn oracle_detects_an_answer_that_goes_back() {
    let now = HistoryTimestamp { sequence: 1, time: Duration::ZERO };
    let read = |(process, newest)| AgentRead {
        mismatches: 0,
        agent: 1,
        service: STEADY_SERVICE,
        started: now,
        ended: now,
        healthy: 1,
        revision: Revision(1),
        newest: Some(newest),
        process: Duration::from_secs(process),
    };
    for (second, count) in [((1, 5), 0), ((1, 4), 1), ((2, 4), 0)] {
        let history =
            AgentHistory { reads: [(1, 5), second].map(read).into(), ..AgentHistory::default() };
        assert_eq!(history.find_violations(&catalog_with_checks([0, 0])).len(), count);
    }
}

#[test]
fn oracle_detects_a_stale_agent_cache() {
    let is_same = |cached, other| {
        find_cache_differences(&catalog_with_checks(cached), &catalog_with_checks(other)).is_empty()
    };
    assert!(is_same([1, 2], [1, 2]));
    assert!(!is_same([1, 2], [1, 3]));
    assert!(!is_same([1, 0], [1, 2]));
    assert!(!is_same([1, 2], [0, 2]));
}
