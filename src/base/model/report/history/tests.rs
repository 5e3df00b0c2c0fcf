//! Tests the eviction of events, and the merging of several servers' records.

use std::sync::Arc;

use super::*;

fn name(text: &str) -> ServiceName {
    ServiceName::new(text).unwrap()
}

fn step(service: &str, second: u64, in_dns: u32, instances: u32) -> ServiceEvent {
    ServiceEvent {
        at: EventPosition { time: Now(second * 1_000), revision: Revision(second), number: 0 },
        service: Some(name(service)),
        counts: Some(InstanceCounts { in_dns, instances, ..InstanceCounts::default() }),
        ..ServiceEvent::default()
    }
}

/// Returns a store with room for 1,000 events. `coverage` is in seconds.
fn store(coverage: &[(u64, u64)], events: impl IntoIterator<Item = ServiceEvent>) -> HistoryStore {
    let mut store = HistoryStore::new(100_000);
    store.coverage.extend(coverage.iter().map(|it| (Now(it.0 * 1_000), Now(it.1 * 1_000))));
    events.into_iter().for_each(|event| store.insert(Arc::new(event), 100));
    store
}

/// Returns the periods and the number of events of `web` between the seconds 10 and 100.
fn read(servers: &[&HistoryStore]) -> String {
    let query = HistoryQuery { service: Some(name("WEB")), from: Now(10_000) };
    let extracts = servers.iter().map(|it| it.extract(&query, |_| true)).collect();
    let report = HistoryReport::merge(extracts, &(query.from..Now(100_000)));
    let periods =
        report.services[0].periods.iter().map(|it| format!("{:?} {}", it.state, it.seconds));
    format!("{}; {} events", periods.collect::<Vec<_>>().join(", "), report.events.len())
}

fn count(store: &HistoryStore, service: &str) -> usize {
    store.events().filter(|it| it.service == Some(name(service))).count()
}

#[test]
fn outage_lasts_across_restarts_until_an_instance_is_in_dns() {
    // Each step has its second, the instances in DNS, and all instances. The last second is 1,000.
    for (steps, expected) in [
        (&[(0, 1, 1), (900, 0, 0), (980, 0, 1)][..], false),
        (&[(0, 1, 1), (960, 0, 1), (975, 0, 0), (980, 0, 1)], true),
        (&[(0, 0, 1), (970, 1, 1), (975, 0, 0), (980, 0, 1)], false),
        (&[(0, 0, 1), (700, 0, 0), (999, 0, 1)], true),
        (&[(0, 0, 1), (600, 0, 0), (999, 0, 1)], false),
    ] {
        let store = store(&[], steps.iter().map(|it| step("web", it.0, it.1, it.2)));
        assert_eq!(store.has_lasting_outage(&name("web"), Now(1_000_000)), expected, "{steps:?}");
    }
}

#[test]
fn period_without_records_is_unknown_unless_another_server_has_them() {
    let observed = ServiceEvent { kind: EventKind::Observed, ..step("web", 60, 1, 2) };
    let restarted = store(&[(0, 20), (60, 100)], [step("web", 1, 2, 2), observed]);
    assert_eq!(read(&[&restarted]), "Up 10, Unknown 40, Degraded 40; 1 events");
    let other =
        store(&[(0, 70)], [step("web", 1, 2, 2), step("web", 30, 0, 2), step("web", 35, 1, 2)]);
    assert_eq!(read(&[&restarted, &other, &other]), "Up 20, Down 5, Degraded 65; 2 events");
}

#[test]
fn problem_that_several_servers_notice_is_listed_once() {
    let server = |delay: u64| {
        let problem =
            |kind, second| ServiceEvent { kind, counts: None, ..step("web", second + delay, 0, 0) };
        store(
            &[(0, 100)],
            [
                step("web", 1, 1, 1),
                problem(EventKind::Problem, 20),
                problem(EventKind::Resolved, 40),
            ],
        )
    };
    assert_eq!(read(&[&server(0), &server(3)]), "Up 90; 2 events");
}

#[test]
fn churn_evicts_only_its_own_events() {
    let outage = || (0..50).map(|second| step("web", second, 1, 1));
    let job = |number| [1, 0].map(|count| step(&format!("job-{number}"), number, count, count));
    let flapping = (0..10_000).map(|second| step("flap", second, 0, 1));
    let after_flapping = store(&[], outage().chain(job(0)).chain(flapping));
    assert_eq!(["web", "job-0"].map(|it| count(&after_flapping, it)), [50, 2]);
    let after_jobs = store(&[], outage().chain((0..10_000).flat_map(job)));
    assert_eq!(["web", "job-0", "job-9999"].map(|it| count(&after_jobs, it)), [50, 0, 2]);
    for store in [after_flapping, after_jobs] {
        assert!((700..=1_000).contains(&store.events().count()));
    }
}

#[test]
fn quiet_service_keeps_its_counts_when_its_events_expire() {
    let events = [step("web", 1, 0, 1), step("web", 2, 1, 1), step("gone", 3, 0, 0)];
    let mut store = store(&[(0, 100)], events);
    assert!(store.expire(Now(10_000)));
    assert_eq!(store.events().count(), 1);
    assert_eq!(read(&[&store]), "Up 90; 0 events");
    assert!(!store.expire(Now(10_000)));
}

#[test]
fn vanished_name_with_an_alarm_is_not_a_finished_job() {
    let alarm = ServiceEvent { kind: EventKind::Problem, counts: None, ..step("web", 3, 0, 0) };
    let jobs = (4..5_000).map(|number| step(&format!("job-{number}"), number, 0, 0));
    let store =
        store(&[], [step("web", 1, 1, 1), step("web", 2, 0, 0), alarm].into_iter().chain(jobs));
    assert!(store.find_vanishing(&name("web")).is_some());
}

#[test]
fn damage_makes_only_its_own_period_unknown() {
    let mut store = store(&[(0, 100)], [step("web", 1, 1, 1), step("web", 90, 0, 1)]);
    store.remove_coverage(&(Now(20_000)..Now(30_000)));
    assert_eq!(read(&[&store]), "Up 10, Unknown 10, Up 60, Down 10; 1 events");
}

#[test]
fn availability_begins_with_the_first_result_or_when_that_is_overdue() {
    let mut starting = step("web", 20, 0, 1);
    starting.counts.as_mut().unwrap().starting = 1;
    for (passed_at, expected) in [(25, "Unknown 15, Up 75"), (70, "Unknown 40, Down 20, Up 30")] {
        let store = store(&[(0, 100)], [starting.clone(), step("web", passed_at, 1, 1)]);
        assert_eq!(read(&[&store]), format!("{expected}; 2 events"));
    }
}

#[test]
fn gap_is_reported_only_if_no_server_had_a_leader() {
    let leaderless =
        |second| ServiceEvent { service: None, counts: None, ..step("-", second, 0, 0) };
    let cut_off = store(&[(0, 5), (30, 40), (80, 100)], [leaderless(8), leaderless(43)]);
    let query = HistoryQuery { service: None, from: Now(10_000) };
    let extracts = [cut_off, store(&[(30, 70)], [])].map(|it| it.extract(&query, |_| true));
    let report = HistoryReport::merge(extracts.into(), &(query.from..Now(100_000)));
    let gaps: Vec<_> = report.gaps.iter().map(|it| (it.seconds, it.is_leaderless)).collect();
    assert_eq!((gaps, report.events.len()), (vec![(20.0, true), (10.0, false)], 0));
}

#[test]
fn short_lived_service_is_listed_only_after_an_outage() {
    let life = |name, end| [step(name, 1, 1, 1), step(name, 20, 0, 1), step(name, end, 0, 0)];
    let store = store(&[], [life("job", 21), life("web", 40)].concat());
    let extract = store.extract(&HistoryQuery { service: None, from: Now(0) }, |_| false);
    assert_eq!(extract.steps.into_keys().collect::<Vec<_>>(), [name("web")]);
}

#[test]
fn event_that_an_older_server_numbers_differently_is_listed_once() {
    let mut event = step("web", 10, 1, 1);
    let older = store(&[(0, 100)], [event.clone()]);
    event.at.number += 1;
    assert_eq!(read(&[&older, &store(&[], [event])]), "Up 90; 1 events");
}

#[test]
fn short_lived_service_is_listed_if_its_outages_add_up() {
    for (removed_at, is_listed) in [(29, false), (32, true)] {
        let steps = [(15, 1, 1), (20, 0, 1), (26, 0, 2), (removed_at, 0, 0)];
        let store = store(&[(0, 100)], steps.map(|it| step("job", it.0, it.1, it.2)));
        let extract = store.extract(&HistoryQuery { service: None, from: Now(0) }, |_| false);
        assert_eq!(extract.steps.contains_key(&name("job")), is_listed, "{removed_at}");
    }
}

#[test]
fn warnings_count_as_failures_with_only_passing() {
    let counts =
        InstanceCounts { in_dns: 1, instances: 1, warning: 1, ..InstanceCounts::default() };
    let warning = ServiceEvent { counts: Some(counts), ..step("job", 20, 1, 1) };
    let store = store(&[(0, 100)], [step("job", 15, 1, 1), warning, step("job", 35, 0, 0)]);
    let mut extract = store.extract(&HistoryQuery { service: None, from: Now(0) }, |_| false);
    let mut policy = SelectionPolicy::default();
    policy.fail_open.insert("job", Some(0));
    extract.apply_settings(true, &policy);
    let report = HistoryReport::merge(vec![extract], &(Now(20_000)..Now(30_000)));
    assert_eq!(report.services[0].periods[0].state, AvailabilityState::Degraded);
}

#[test]
fn instances_that_fail_open_in_one_command_never_leave_dns() {
    let failure = |failing| ServiceEvent {
        kind: EventKind::Left,
        eligibility: Some([Eligibility::Passing, Eligibility::Failing]),
        counts: Some(InstanceCounts {
            in_dns: 2 - failing,
            instances: 2,
            failing,
            ..InstanceCounts::default()
        }),
        ..step("web", 20, 0, 0)
    };
    let mut extract =
        HistoryExtract { events: vec![failure(2), failure(1)], ..HistoryExtract::default() };
    let mut policy = SelectionPolicy::default();
    policy.fail_open.insert("web", Some(0));
    extract.apply_settings(false, &policy);
    assert_eq!(
        extract.events.iter().map(|it| it.kind).collect::<Vec<_>>(),
        [EventKind::Changed; 2]
    );
}

/// Returns an outage of 12 s from which 60 instances return one by one, and then many restarts.
fn outage_and_restarts(restarts: u64) -> impl Iterator<Item = ServiceEvent> {
    let returns = (1..=60).map(|count| (32, count));
    let restarts = (0..restarts).flat_map(|_| [(99, 59), (99, 60)]);
    let steps = [(0, 60), (20, 0)].into_iter().chain(returns).chain(restarts);
    steps.zip(0..).map(|((second, in_dns), number)| {
        let mut event = step("web", second, in_dns, 60);
        event.at.revision = Revision(number);
        event
    })
}

#[test]
fn outage_outlasts_restarts_in_the_store_and_in_a_response() {
    let full_store = store(&[(0, 100)], outage_and_restarts(5_000));
    let mut large_store = HistoryStore::new(usize::MAX);
    large_store.coverage.clone_from(&full_store.coverage);
    outage_and_restarts(15_000).for_each(|it| large_store.insert(Arc::new(it), 100));
    for store in [full_store, large_store] {
        let periods = read(&[&store]);
        assert!(periods.starts_with("Unknown 10, Down 12, Up 68;"), "{periods}");
    }
}

#[test]
fn flapping_outlasts_the_restarts_of_other_instances() {
    let restart = |id: String, second| {
        [(EventKind::Left, 9), (EventKind::Entered, 10)].map(|(kind, in_dns)| ServiceEvent {
            kind,
            id: id.clone(),
            ..step("web", second, in_dns, 10)
        })
    };
    let flapping = (0..3).flat_map(|second| restart("flaps".to_owned(), second));
    let store = store(&[], flapping.chain((3..5_000).flat_map(|it| restart(it.to_string(), it))));
    assert_eq!(store.events().filter(|it| it.id == "flaps").count(), 6);
}
