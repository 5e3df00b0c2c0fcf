//! The files of `tests/sim`, some seeds, and histories with what is wrong with them.

#[path = "../../../tests/it/each_file.rs"]
#[macro_use]
mod each_file;

mod cluster;

mod identity;

mod hung_disk;

mod pace;

mod recovery;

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
    AgentAnswer, AgentHistory, InstanceState, InstanceWrite, STEADY, find_differences,
};
use crate::sim::command::{examine, run_command};
use crate::sim::generate::generate;
use crate::sim::history::{ClientOperation, HistoryMoment, OperationResult};
use crate::sim::oracle::find_violations;
use crate::sim::script::Script;
use crate::sim::shrink::shrink;

/// `cargo sim` runs this one alone, with its arguments behind the second `--`.
#[test]
fn seeds() {
    let arguments: Vec<String> = std::env::args().skip_while(|word| word != "--").skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let (text, is_well) = match run_command(&arguments) {
        Ok(text) => (text, true),
        Err(text) => (text, false),
    };
    std::io::stdout().write_all(text.as_bytes()).unwrap();
    assert!(is_well, "\n{text}");
}

fn hold(path: &Path) {
    let script: Script = fs::read_to_string(path).unwrap().parse().unwrap();
    let wrong = examine(&script).wrong;
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}

mod scripts {
    each_file! { "tests/sim", "sim", super::hold,
        agent_at_a_new_leader agent_at_a_removed_server agents_without_servers behind_server blocked_udp bridge
        dead_switch deaf_leader dns_during_elections dns_without_servers
        empty_majority ended_consensus failing_disk hand_over hung_follower hung_leader lease_after_restart moved_alone
        moved_apart moved_instance moved_together new_addresses removed_leader removed_lease restarted_leader
        slow_disk slow_disks slow_network updates
        updates_at_a_wrong_clock wiped_server write_at_a_failed_disk
    }
}

#[test]
fn a_script_is_what_it_prints() {
    for seed in 0..500 {
        let script = generate(seed);
        assert_eq!(script.to_string().parse(), Ok(script));
    }
    for (line, fault) in [
        ("servers 0", "this must be a number from 1 to 99"),
        ("clients 3 sleep", "clients cannot do `sleep`"),
        ("1s kill", "a server is missing"),
        ("1s kill m1", "`m1` is no server"),
        ("1s wipe a1", "only servers can do that"),
        ("1s stop a1 n1", "only agents can be stopped"),
        ("1s dance n1", "there is no such action"),
        ("1 heal", "missing unit in duration `1`; write `1s` for seconds"),
        ("2s heal\n1s heal", "the line before this one has a later time"),
    ] {
        let found = line.parse::<Script>().unwrap_err();
        assert!(found.ends_with(fault), "{found}");
    }
}

#[test]
fn the_same_script_has_the_same_history() {
    for seed in 0..3 {
        let script = generate(seed);
        let history = || examine(&script).show();
        assert_eq!(history(), history());
    }
}

#[test]
fn a_script_is_shortened_to_what_fails() {
    let script: Script = "1s heal\n2s kill n1\n3s heal\n4s kill n2\n5s heal\n".parse().unwrap();
    let kills = |script: &Script| script.to_string().matches("kill").count();
    let shortest = shrink(&script, |script| kills(script) == 2);
    assert_eq!(shortest.steps.len(), 2);
}

/// Checks operations, each as `begun ended server what key`, and `version` or `=value version` of a write, or
/// `value version index` of a read.
fn check(history: &[&str], expected: &[&str]) {
    let read = |line: &&str| {
        let words: Vec<&str> = line.split_whitespace().collect();
        let number = |at: usize| words.get(at).map_or(0, |word| word.parse::<u64>().unwrap());
        let moment =
            |at| HistoryMoment { number: number(at), time: Duration::from_secs(number(at)) };
        let mut operation = ClientOperation {
            client: 1,
            server: u8::try_from(number(2)).unwrap(),
            server_started: Duration::ZERO,
            begun: moment(0),
            ended: moment(1),
            kind: words[3].parse().unwrap(),
            key: u32::try_from(number(4)).unwrap(),
            expected: Revision(0),
            value: 0,
            result: OperationResult::Unknown,
        };
        if !operation.kind.is_write() {
            let (version, index) = (Revision(number(6)), Revision(number(7)));
            operation.result = OperationResult::Read { index, version, value: number(5) };
            return operation;
        }
        operation.value = number(5);
        operation.result = match words[6] {
            "unknown" => OperationResult::Unknown,
            "mismatch" => OperationResult::Mismatch,
            "not-made" => OperationResult::NotMade,
            version => OperationResult::Written(Revision(version.parse().unwrap())),
        };
        operation.expected = Revision(number(7));
        operation
    };
    let history: Vec<ClientOperation> = history.iter().map(read).collect();
    let found = find_violations(&history);
    let is_expected =
        found.iter().zip(expected).all(|(found, expected)| found.starts_with(expected));
    assert!(found.len() == expected.len() && is_expected, "{history:#?}\n{found:#?}");
}

#[test]
fn what_no_correct_cluster_does_is_found() {
    // Beside a write, reads see the old value or the new one.
    let beside = ["10 11 1 set 0 7 5", "13 14 1 default 0 7 5 5", "15 16 2 consistent 0 8 6 6"];
    check(&[&beside[..], &["12 17 1 set 0 8 6"]].concat(), &[]);
    check(
        &["10 11 1 set 0 7 5", "12 13 1 set 0 8 6", "14 15 2 consistent 0 7 5 5"],
        &["an operation missed another"],
    );
    check(&["10 11 1 set 0 7 5", "12 13 2 consistent 0 0 0 9"], &["a read lacks a write"]);
    check(&["10 11 1 set 0 7 5", "12 13 1 set 1 8 4"], &["an operation missed another"]);
    // Old, but true.
    check(&["10 11 1 set 0 7 5", "12 13 1 set 0 8 6", "14 15 2 stale 0 7 5 5"], &[]);
    check(
        &["10 11 1 set 0 7 5", "12 13 1 set 0 8 6", "14 15 2 stale 0 7 5 6"],
        &["a read lacks a write"],
    );
    check(
        &["10 11 1 set 0 7 5", "12 13 2 stale 0 7 5 5", "14 15 2 stale 0 0 0 4"],
        &["a server went back"],
    );
    check(&["10 11 1 set 0 7 not-made", "12 13 1 stale 0 7 5 5"], &["a write was made after all"]);
    check(&["10 11 1 set 0 7 unknown", "12 13 1 stale 0 7 5 5"], &[]);
    check(&["10 11 1 stale 0 7 5 5"], &["nobody wrote what was read"]);
    // Conditions.
    check(&["10 11 1 set 0 7 5", "12 13 1 cas 0 8 6 5", "14 15 1 cas 0 9 mismatch 5"], &[]);
    check(
        &["10 11 1 set 0 7 5", "12 13 1 set 0 8 6", "14 15 1 cas 0 9 7 5"],
        &["a write was made though its condition was not met"],
    );
    check(
        &["10 11 1 set 0 7 5", "14 15 1 cas 0 9 mismatch 5"],
        &["a write was refused though its condition was met"],
    );
}

/// Two machines with an instance of a service on each, whose checks have these numbers; zero for none.
fn catalog(numbers: [u64; 2]) -> View {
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
fn what_no_correct_agent_does_is_found() {
    let moment = |number| HistoryMoment { number, time: Duration::from_secs(number) };
    let is_about = (NodeName::new("m1").unwrap(), ServiceId::new("web").unwrap());
    let write = |number, result, state: InstanceState| InstanceWrite {
        is_about: is_about.clone(),
        through: "a1".to_owned(),
        begun: moment(number),
        ended: moment(number + 1),
        state: state.numbered(number),
        result,
        is_shown: true,
    };
    let (healthy, gone) = (InstanceState::from(HealthStatus::Passing), InstanceState::Absent);
    let (made, unknown) = (OperationResult::Written(Revision(9)), OperationResult::Unknown);
    let check = |writes: &[InstanceWrite], number, expected: &[&str]| {
        let history = AgentHistory { writes: writes.to_vec(), ..AgentHistory::default() };
        let found = history.find_violations(&catalog([number, 0]));
        let is_expected =
            found.iter().zip(expected).all(|(found, expected)| found.starts_with(expected));
        assert!(found.len() == expected.len() && is_expected, "{found:#?}");
    };
    check(&[write(1, made, healthy), write(3, made, healthy)], 3, &[]);
    check(&[write(1, made, healthy), write(3, made, healthy)], 1, &["a write was lost"]);
    check(&[write(1, made, healthy), write(3, made, gone)], 1, &["a write was lost"]);
    check(&[write(1, made, healthy)], 0, &["a write was lost"]);
    check(&[write(1, made, healthy), write(3, unknown, gone)], 0, &[]);
    check(&[write(1, unknown, healthy), write(3, made, gone)], 1, &[]);
    check(&[write(1, unknown, healthy), write(30, made, gone)], 1, &["a write was lost"]);
    check(&[write(1, OperationResult::NotMade, healthy)], 1, &["a write was lost"]);
    let hidden = InstanceWrite { is_shown: false, ..write(1, made, healthy) };
    check(std::slice::from_ref(&hidden), 1, &["an agent does not show what it wrote"]);
    // It waited for a server that could show it.
    check(&[InstanceWrite { ended: moment(4), ..hidden }], 1, &[]);
}

#[test]
fn an_agent_that_misses_a_healthy_service_is_found() {
    let moment = HistoryMoment { number: 1, time: Duration::ZERO };
    let check = |service, healthy, count| {
        let answer = AgentAnswer { agent: 1, service, begun: moment, ended: moment, healthy };
        let history = AgentHistory { answers: vec![answer], ..AgentHistory::default() };
        assert_eq!(history.find_violations(&catalog([0, 0])).len(), count);
    };
    check(STEADY, 1, 0);
    check(STEADY, 0, 1);
    check("web", 0, 0);
}

#[test]
fn an_agent_that_is_not_up_to_date_is_found() {
    let is_same = |held, other| find_differences(&catalog(held), &catalog(other)).is_empty();
    assert!(is_same([1, 2], [1, 2]));
    assert!(!is_same([1, 2], [1, 3]));
    assert!(!is_same([1, 0], [1, 2]));
    assert!(!is_same([1, 2], [0, 2]));
}
