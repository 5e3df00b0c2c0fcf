use expect_test::expect;

use super::*;

fn entry(minute: u64, kind: ChangeSubject, id: &str, state: &str) -> RecentChange {
    let time = Now(minute * 60_000);
    let service = ServiceName::new("web").ok();
    RecentChange {
        time,
        kind,
        id: id.to_owned(),
        service,
        ..RecentChange::for_node(&NodeName::new("n1").unwrap(), state)
    }
}

#[test]
fn full_recorder_advances_its_start_time() {
    let recorder = ChangeRecorder::default();
    recorder.extend((1..=1_000).map(|minute| entry(minute, ChangeSubject::Node, "", "alive")));
    assert_eq!(recorder.snapshot(Now(7)).since, Now(7));
    recorder.extend([entry(1_001, ChangeSubject::Node, "", "alive")]);
    let snapshot = recorder.snapshot(Now(7));
    assert_eq!((snapshot.since, snapshot.entries.len()), (Now(250 * 60_000), 751));
}

#[test]
fn summary_has_one_line_per_subject() {
    let mut entries = vec![
        entry(0, ChangeSubject::Service, "web-1", "registered"),
        entry(1, ChangeSubject::Check, "first-run", "passing"),
        entry(50, ChangeSubject::Node, "", "failed"),
        entry(51, ChangeSubject::Node, "", "alive"),
    ];
    for (id, pause) in [("often", 30), ("seldom", 31)] {
        for minute in (1..=4).map(|round| round * pause) {
            let output = format!("HTTP 500 at {minute}");
            entries.push(RecentChange {
                output,
                ..entry(minute, ChangeSubject::Check, id, "critical")
            });
            entries.push(entry(minute + 1, ChangeSubject::Check, id, "passing"));
        }
    }
    entries.sort();
    let lines: Vec<String> =
        summarize_changes(&entries).into_iter().map(|line| line.text).collect();
    expect![[r"
        service `web` on n1: registered
        check `often` on n1 flaps: critical 4 times, now passing (HTTP 500 at 120)
        check `seldom` on n1: 4 × critical, 4 × passing; last passing (HTTP 500 at 124)
        node n1: failed, alive"]]
    .assert_eq(&lines.join("\n"));
}

#[test]
fn churn_of_other_services_hides_no_flapping() {
    let recorder = ChangeRecorder::default();
    for minute in 0..4 {
        recorder.extend(
            ["critical", "passing"].map(|it| entry(minute, ChangeSubject::Check, "up", it)),
        );
        for job in 0..600 {
            let change = |name: &str, state| RecentChange {
                service: ServiceName::new(name).ok(),
                ..entry(minute, ChangeSubject::Service, "", state)
            };
            recorder.extend(["registered", "passing"].map(|it| change(&format!("new-{job}"), it)));
            recorder
                .extend(["critical", "deregistered"].map(|it| change(&format!("job-{job}"), it)));
            recorder.extend(["critical", "passing"].map(|it| change("noisy", it)));
        }
    }
    assert_eq!(recorder.take_unsaved(false).iter().filter(|it| it.id == "up").count(), 8);
}

#[test]
fn deploy_of_many_machines_hides_neither_flapping_nor_a_lasting_failure() {
    let recorder = ChangeRecorder::default();
    let on_node = |node: &str, state| RecentChange {
        node: NodeName::new(node).unwrap(),
        ..entry(0, ChangeSubject::Check, node, state)
    };
    recorder.extend(["critical", "passing"].repeat(3).into_iter().map(|it| on_node("flaps", it)));
    recorder.extend([on_node("down", "critical")]);
    for number in 0..5_000 {
        recorder.extend(["critical", "passing"].map(|it| on_node(&format!("n{number}"), it)));
    }
    let entries = recorder.take_unsaved(true);
    assert_eq!(["flaps", "down"].map(|id| entries.iter().filter(|it| it.id == id).count()), [6, 1]);
}
