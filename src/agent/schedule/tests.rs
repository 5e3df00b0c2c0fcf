use std::collections::BTreeMap;
use std::time::Duration;

use lictor_base::model::limits::{
    NETWORK_PROBES_RUNNING_MAX, PROBES_RUNNING_MAX, SCRIPTS_RUNNING_MAX,
};
use lictor_base::model::name::CheckId;
use lictor_base::model::time::Now;

use super::{CheckSchedule, DueRun, ProbeLane, QueueId};
use crate::{CheckConcurrency, DefinitionSource};

fn check_id(text: &str) -> CheckId {
    CheckId::new(text).unwrap()
}

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Polls the schedule up to `until`, finishing each run immediately. Returns the start time and
/// check ID of every run.
fn run_until(schedule: &mut CheckSchedule, until: Now) -> Vec<(Now, CheckId)> {
    let mut starts = Vec::new();
    while let Some(now) = schedule.next_deadline().filter(|now| *now < until) {
        for due in schedule.start_due_runs(now) {
            starts.push((now, due.id.clone()));
            assert!(schedule.finish_run(&due));
        }
    }
    starts
}

#[test]
fn checks_are_spread_over_their_interval() {
    for seed in [0, 1, 0xdead_beef] {
        let mut schedule = CheckSchedule::new(seed, CheckConcurrency::MAX);
        for number in 0..1000 {
            schedule.insert(
                &check_id(&format!("service:web-{number}")),
                seconds(30),
                SOCKET,
                Now(0),
            );
        }
        assert_eq!(run_until(&mut schedule, Now(1)).len(), 1000, "each runs at once");
        let starts = run_until(&mut schedule, Now(60_001));
        assert_eq!(starts.len(), 2000, "each twice in two intervals");
        assert!(starts.iter().all(|(now, _)| now.0 % 250 == 0), "runs share their wake-ups");
        let mut bins = BTreeMap::<u64, u64>::new();
        for (now, _) in &starts {
            *bins.entry((now.0 - 1) / 1000).or_default() += 1;
        }
        // On average, 33 checks start per second.
        let fullest = bins.values().max().unwrap();
        assert!(*fullest <= 66, "{fullest} checks start in one second");
        assert!(bins.len() == 60, "no check starts in some seconds");
    }
}

#[test]
fn runs_keep_phase_after_late_poll() {
    let mut schedule = CheckSchedule::new(3, CheckConcurrency::MAX);
    schedule.insert(&check_id("c"), seconds(10), SOCKET, Now(500));
    assert_eq!(run_until(&mut schedule, Now(501)).len(), 1);
    let first = schedule.next_deadline().unwrap();
    assert!(Now(500) <= first && first < Now(10_500));
    let late = first.after(seconds(25));
    let due = schedule.start_due_runs(late);
    assert_eq!(due.len(), 1, "one run, not one for each that was missed");
    assert_eq!(schedule.next_deadline(), Some(first.after(seconds(30))));
}

#[test]
fn running_check_is_skipped() {
    let mut schedule = CheckSchedule::new(3, CheckConcurrency::MAX);
    schedule.insert(&check_id("c"), seconds(1), SOCKET, Now(0));
    let due = schedule.start_due_runs(Now(1_000));
    assert_eq!(due.len(), 1);
    for now in (2_000..60_000).step_by(500) {
        assert_eq!(schedule.start_due_runs(Now(now)), []);
    }
    assert!(schedule.finish_run(&due[0]));
    assert_eq!(schedule.start_due_runs(Now(61_000)).len(), 1);
}

#[test]
fn result_of_redefined_check_is_discarded() {
    let mut schedule = CheckSchedule::new(3, CheckConcurrency::MAX);
    schedule.insert(&check_id("c"), seconds(1), SOCKET, Now(0));
    let old = schedule.start_due_runs(Now(1_000)).remove(0);
    schedule.insert(&check_id("c"), seconds(1), SOCKET, Now(1_000));
    assert_eq!(schedule.start_due_runs(Now(5_000)), [], "the old run is still in progress");
    assert!(!schedule.finish_run(&old));
    let new = schedule.start_due_runs(Now(5_000)).remove(0);
    assert!(!schedule.finish_run(&old), "a run can finish only once");
    assert!(schedule.finish_run(&new));
    schedule.remove(&check_id("c"));
    assert_eq!(schedule.next_deadline(), None);
}

#[test]
fn concurrency_is_limited_and_most_overdue_runs_next() {
    // The reserves of the other sources stay free.
    for (lane, running_max) in
        [(SCRIPT, SCRIPTS_RUNNING_MAX / 8 * 7), (SOCKET, NETWORK_PROBES_RUNNING_MAX / 8 * 6)]
    {
        let mut schedule = CheckSchedule::new(3, CheckConcurrency::MAX);
        for number in 0..running_max + 2 {
            schedule.insert(&check_id(&format!("c{number}")), seconds(10), lane, Now(0));
        }
        let running: Vec<DueRun> = schedule.start_due_runs(Now(0));
        assert_eq!(running.len(), running_max);
        assert_eq!(schedule.next_deadline(), None, "the lane is full until a run finishes");
        assert_eq!(schedule.start_due_runs(Now(11_000)), []);
        assert!(schedule.finish_run(&running[0]));
        let next = schedule.start_due_runs(Now(11_000));
        assert_eq!(next.len(), 1);
        assert!(!running.contains(&next[0]));
    }
}

#[test]
fn hung_runs_do_not_block_other_lane() {
    for (hung, other) in [(SCRIPT, SOCKET), (SOCKET, SCRIPT)] {
        let mut schedule = CheckSchedule::new(3, CheckConcurrency::MAX);
        for number in 0..PROBES_RUNNING_MAX {
            schedule.insert(&check_id(&format!("hung{number}")), seconds(10), hung, Now(0));
        }
        schedule.insert(&check_id("other"), seconds(10), other, Now(0));
        let starts = schedule.start_due_runs(Now(10_000));
        let due = starts.iter().find(|due| due.id == check_id("other")).unwrap();
        assert!(schedule.finish_run(due));
        assert!(schedule.next_deadline().is_some(), "{other:?} has free capacity");
        let starts = schedule.start_due_runs(Now(20_000));
        assert_eq!(starts.len(), 1, "all other checks are hung");
        // If a check is redefined from a script check to a network check or vice versa, a run in
        // progress still counts against the concurrency limit of the old kind.
        schedule.insert(&check_id("other"), seconds(10), hung, Now(20_000));
        assert!(!schedule.finish_run(&starts[0]));
        assert_eq!(schedule.start_due_runs(Now(30_000)), []);
    }
}

/// Schedules `count` checks named `{prefix}0` and so on, and starts the runs that have a slot.
fn start_checks(
    schedule: &mut CheckSchedule,
    queue: QueueId,
    prefix: &str,
    count: usize,
) -> Vec<DueRun> {
    for number in 0..count {
        schedule.insert(&check_id(&format!("{prefix}{number}")), seconds(1), queue, Now(0));
    }
    schedule.start_due_runs(Now(1_000))
}

#[test]
fn hung_runs_leave_slots_for_every_other_source() {
    for (sockets_max, expected) in [(3, [1, 1, 1]), (7, [5, 1, 1]), (1_024, [768, 128, 128])] {
        let mut sources = DefinitionSource::ALL;
        for _ in 0..sources.len() {
            sources.rotate_left(1);
            let limits = CheckConcurrency { sockets_max, ..CheckConcurrency::MAX };
            let mut schedule = CheckSchedule::new(3, limits);
            let started = sources.map(|source| {
                let queue = QueueId { source, ..SOCKET };
                start_checks(&mut schedule, queue, source.as_str(), sockets_max).len()
            });
            assert_eq!(started, expected, "{sources:?}");
        }
    }
}

#[test]
fn free_slot_goes_to_the_source_with_the_fewest_runs() {
    let limits = CheckConcurrency { sockets_max: 9, ..CheckConcurrency::MAX };
    let mut schedule = CheckSchedule::new(3, limits);
    let api = QueueId { source: DefinitionSource::Http, ..SOCKET };
    let first = start_checks(&mut schedule, api, "api", 50);
    assert_eq!((first.len(), start_checks(&mut schedule, SOCKET, "file", 50).len()), (7, 1));
    for run in &first {
        schedule.finish_run(run);
    }
    let next = schedule.start_due_runs(Now(1_000));
    let files = next.iter().filter(|run| run.id.as_str().starts_with("file")).count();
    assert_eq!((next.len(), files), (7, 3), "each source now has four runs");
}

#[test]
fn check_that_changes_its_source_uses_that_reserve() {
    let limits = CheckConcurrency { sockets_max: 3, ..CheckConcurrency::MAX };
    let mut schedule = CheckSchedule::new(3, limits);
    assert_eq!(start_checks(&mut schedule, SOCKET, "hung", 1).len(), 1);
    assert_eq!(start_checks(&mut schedule, SOCKET, "moved", 1), []);
    schedule.set_source(&check_id("moved0"), DefinitionSource::Http);
    assert_eq!(schedule.start_due_runs(Now(1_000)).len(), 1);
}

const SCRIPT: QueueId = QueueId { lane: ProbeLane::Script, source: DefinitionSource::File };

const SOCKET: QueueId = QueueId { lane: ProbeLane::Socket, source: DefinitionSource::File };
