use expect_test::expect;

use super::*;

fn entry(minute: u64, kind: HistoryKind, id: &str, state: &str) -> HistoryEntry {
    let (time, service) = (Now(minute * 60_000), ServiceName::new("web").ok());
    HistoryEntry {
        time,
        kind,
        id: id.to_owned(),
        service,
        ..HistoryEntry::of_node(&NodeName::new("n1").unwrap(), state)
    }
}

#[test]
fn a_full_history_says_since_when_it_is_whole() {
    let history = History::default();
    history.extend((1..=1_000).map(|minute| entry(minute, HistoryKind::Node, "", "alive")));
    assert_eq!(history.read(Now(7)).since, Now(7));
    history.extend([entry(1_001, HistoryKind::Node, "", "alive")]);
    let read = history.read(Now(7));
    assert_eq!((read.since, read.entries.len()), (Now(60_000), HISTORY_ENTRIES_MAX));
}

#[test]
fn each_thing_has_one_line() {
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
    let lines: Vec<String> = sum_up(&entries).into_iter().map(|line| line.text).collect();
    expect![[r"
        service `web` on n1: registered
        check `often` on n1 flaps: critical 4 times, now passing (HTTP 500 at 120)
        check `seldom` on n1: 4 × critical, 4 × passing; last passing (HTTP 500 at 124)
        node n1: failed, alive"]]
    .assert_eq(&lines.join("\n"));
}
