use expect_test::expect;

use super::*;

fn entry(minute: u64, kind: HistoryKind, id: &str, state: &str) -> HistoryEntry {
    let time = Now(minute * 60_000);
    let service = ServiceName::new("web").ok();
    HistoryEntry {
        time,
        kind,
        id: id.to_owned(),
        service,
        ..HistoryEntry::for_node(&NodeName::new("n1").unwrap(), state)
    }
}

#[test]
fn full_history_advances_its_start_time() {
    let history = ChangeHistory::default();
    history.extend((1..=1_000).map(|minute| entry(minute, HistoryKind::Node, "", "alive")));
    assert_eq!(history.snapshot(Now(7)).since, Now(7));
    history.extend([entry(1_001, HistoryKind::Node, "", "alive")]);
    let snapshot = history.snapshot(Now(7));
    assert_eq!((snapshot.since, snapshot.entries.len()), (Now(250 * 60_000), 751));
}

#[test]
fn summary_has_one_line_per_subject() {
    let mut entries = vec![
        entry(0, HistoryKind::Service, "web-1", "registered"),
        entry(1, HistoryKind::Check, "first-run", "passing"),
        entry(50, HistoryKind::Node, "", "failed"),
        entry(51, HistoryKind::Node, "", "alive"),
    ];
    for (id, pause) in [("often", 30), ("seldom", 31)] {
        for minute in (1..=4).map(|round| round * pause) {
            let output = format!("HTTP 500 at {minute}");
            entries
                .push(HistoryEntry { output, ..entry(minute, HistoryKind::Check, id, "critical") });
            entries.push(entry(minute + 1, HistoryKind::Check, id, "passing"));
        }
    }
    entries.sort();
    let lines: Vec<String> =
        summarize_history(&entries).into_iter().map(|line| line.text).collect();
    expect![[r"
        service `web` on n1: registered
        check `often` on n1 flaps: critical 4 times, now passing (HTTP 500 at 120)
        check `seldom` on n1: 4 × critical, 4 × passing; last passing (HTTP 500 at 124)
        node n1: failed, alive"]]
    .assert_eq(&lines.join("\n"));
}

#[test]
fn churn_of_other_services_hides_no_flapping() {
    let history = ChangeHistory::default();
    for minute in 0..4 {
        history
            .extend(["critical", "passing"].map(|it| entry(minute, HistoryKind::Check, "up", it)));
        for job in 0..600 {
            let change = |name: &str, state| HistoryEntry {
                service: ServiceName::new(name).ok(),
                ..entry(minute, HistoryKind::Service, "", state)
            };
            history.extend(["registered", "passing"].map(|it| change(&format!("new-{job}"), it)));
            history
                .extend(["critical", "deregistered"].map(|it| change(&format!("job-{job}"), it)));
            history.extend(["critical", "passing"].map(|it| change("noisy", it)));
        }
    }
    assert_eq!(history.take_unsaved(false).iter().filter(|it| it.id == "up").count(), 8);
}

#[test]
fn deploy_of_many_machines_hides_neither_flapping_nor_a_lasting_failure() {
    let history = ChangeHistory::default();
    let on_node = |node: &str, state| HistoryEntry {
        node: NodeName::new(node).unwrap(),
        ..entry(0, HistoryKind::Check, node, state)
    };
    history.extend(["critical", "passing"].repeat(3).into_iter().map(|it| on_node("flaps", it)));
    history.extend([on_node("down", "critical")]);
    for number in 0..5_000 {
        history.extend(["critical", "passing"].map(|it| on_node(&format!("n{number}"), it)));
    }
    let entries = history.take_unsaved(true);
    assert_eq!(["flaps", "down"].map(|id| entries.iter().filter(|it| it.id == id).count()), [6, 1]);
}
