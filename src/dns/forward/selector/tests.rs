use std::net::SocketAddr;
use std::time::Duration;

use lictor_base::model::config::forward::RecursorStrategy;
use lictor_base::model::time::Now;

use super::{ForwardingPath, RecursorSelector, RecursorStatus};

fn address(number: u16) -> SocketAddr {
    SocketAddr::from(([192, 0, 2, 1], number))
}

fn three_recursors(strategy: RecursorStrategy) -> RecursorSelector {
    RecursorSelector::new(&[address(1), address(2), address(3)], strategy)
}

fn ports_in_order(selector: &RecursorSelector, seconds: u64) -> Vec<u16> {
    let mut rng = fastrand::Rng::with_seed(seconds);
    let order = selector.candidates_in_query_order(Now(seconds * 1_000), &mut rng);
    order.iter().map(|candidate| candidate.address.port()).collect()
}

#[test]
fn failed_recursor_backs_off_exponentially() {
    let mut selector = three_recursors(RecursorStrategy::Sequential);
    assert_eq!(ports_in_order(&selector, 0), [1, 2, 3]);
    selector.record_failure(address(1), Now(0));
    selector.record_failure(address(2), Now(1_000));
    let orders = [(1, vec![3, 1, 2]), (2, vec![1, 3, 2]), (3, vec![1, 2, 3])];
    for (seconds, expected) in orders {
        assert_eq!(ports_in_order(&selector, seconds), expected, "at {seconds}");
    }
    // A second failure doubles the backoff, and an answer resets it.
    selector.record_failure(address(1), Now(20_000));
    assert_eq!(ports_in_order(&selector, 23), [2, 3, 1]);
    assert_eq!(ports_in_order(&selector, 24), [1, 2, 3]);
    selector.record_failure(address(1), Now(40_000));
    selector.record_success(address(1));
    assert_eq!(ports_in_order(&selector, 41), [1, 2, 3]);
    for _ in 0..100 {
        selector.record_failure(address(1), Now(50_000));
    }
    assert_eq!(ports_in_order(&selector, 50 + 15), [2, 3, 1]);
    assert_eq!(ports_in_order(&selector, 50 + 16), [1, 2, 3], "the backoff is capped");
}

#[test]
fn random_strategy_puts_failed_recursor_last() {
    let mut selector = three_recursors(RecursorStrategy::Random);
    selector.record_failure(address(2), Now(0));
    let mut first = [0; 4];
    for seed in 0..300 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let order = selector.candidates_in_query_order(Now(1), &mut rng);
        assert_eq!((order.len(), order[2].address), (3, address(2)));
        first[usize::from(order[0].address.port())] += 1;
    }
    assert!(first[2] == 0 && 100 < first[1] && 100 < first[3], "{first:?}");
}

#[test]
fn looping_recursor_is_excluded_until_loop_ends() {
    let mut selector = three_recursors(RecursorStrategy::Sequential);
    assert!(!selector.are_all_recursors_looping());
    assert!(
        selector.record_forwarding_loop_status(address(2), ForwardingPath::Loop),
        "the path changed"
    );
    assert!(
        !selector.record_forwarding_loop_status(address(2), ForwardingPath::Loop),
        "the path is unchanged"
    );
    assert_eq!(ports_in_order(&selector, 0), [1, 3]);
    selector.record_forwarding_loop_status(address(1), ForwardingPath::Loop);
    selector.record_forwarding_loop_status(address(3), ForwardingPath::Loop);
    assert!(selector.are_all_recursors_looping());
    assert_eq!(ports_in_order(&selector, 0), [0_u16; 0]);
    assert!(selector.record_forwarding_loop_status(address(3), ForwardingPath::Onward));
    assert_eq!(ports_in_order(&selector, 0), [3]);
    assert!(
        !selector.record_forwarding_loop_status(address(9), ForwardingPath::Loop),
        "unknown recursors are ignored"
    );
    assert!(!RecursorSelector::new(&[], RecursorStrategy::Random).are_all_recursors_looping());
    assert_eq!(
        ports_in_order(&RecursorSelector::new(&[], RecursorStrategy::Random), 0),
        [0_u16; 0]
    );
}

#[test]
fn probe_detects_recovery() {
    let mut selector = three_recursors(RecursorStrategy::Sequential);
    for _ in 0..10 {
        selector.record_failure(address(1), Now(0));
    }
    assert!(selector.is_any_recursor_unhealthy(Now(0)));
    selector.record_missed_probe(address(1));
    assert_eq!(ports_in_order(&selector, 16), [1, 2, 3], "some recursors never answer probes");
    assert!(!selector.record_probe_response(address(1), false), "it still fails real queries");
    assert_eq!(ports_in_order(&selector, 1), [2, 3, 1]);
    selector.record_missed_probe(address(1));
    assert_eq!(ports_in_order(&selector, 1_000), [2, 3, 1], "it is down");
    assert!(selector.record_probe_response(address(1), false), "it has recovered");
    assert_eq!(ports_in_order(&selector, 1), [1, 2, 3]);
    assert!(!selector.is_any_recursor_unhealthy(Now(0)));
}

#[test]
fn statuses_report_each_recursor() {
    let mut selector = three_recursors(RecursorStrategy::Sequential);
    selector.record_failure(address(1), Now(0));
    selector.record_forwarding_loop_status(address(2), ForwardingPath::Loop);
    let status = |now| selector.statuses(now).into_iter().map(|(_, s)| s).collect::<Vec<_>>();
    assert_eq!(status(Now(0)), [RecursorStatus::Lame, RecursorStatus::Loops, RecursorStatus::Good]);
    let later = Now(0).after(Duration::from_secs(2));
    assert_eq!(status(later), [RecursorStatus::Good, RecursorStatus::Loops, RecursorStatus::Good]);
}

#[test]
fn reload_keeps_the_failures_of_a_recursor() {
    let addresses = [1, 2].map(|host| SocketAddr::from(([127, 0, 0, host], 53)));
    let [mut old, mut new] =
        [(); 2].map(|()| RecursorSelector::new(&addresses, RecursorStrategy::Sequential));
    old.record_failure(addresses[0], Now(0));
    new.inherit_probe_results(&old);
    assert_eq!(addresses.map(|it| new.has_failures(it)), [true, false]);
}
