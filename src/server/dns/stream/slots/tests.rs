use super::*;

const A: &str = "192.0.2.1";
const B: &str = "192.0.2.2";
const C: &str = "2001:db8::1";

fn acquire(limiter: &Arc<ConnectionSlots>, address: &str) -> Option<ConnectionSlot> {
    limiter.try_acquire(address.parse().unwrap())
}

/// Opens idle connections from `addresses` in order, marks those in `busy` as busy, and then admits
/// `newcomer`. `expected` is the index of the evicted connection, or `Err` for a refusal.
fn check(addresses: &[&str], busy: &[usize], newcomer: &str, expected: Result<Option<usize>, ()>) {
    let limiter = Arc::new(ConnectionSlots::new(4, 2));
    let slots: Vec<ConnectionSlot> =
        addresses.iter().map(|address| acquire(&limiter, address).unwrap()).collect();
    slots.iter().for_each(ConnectionSlot::mark_idle);
    for at in busy {
        slots[*at].mark_busy();
    }
    let acquired = acquire(&limiter, newcomer);
    let evicted = slots.iter().position(is_evicted);
    assert_eq!(
        acquired.is_some().then_some(evicted).ok_or(()),
        expected,
        "{addresses:?} {newcomer}"
    );
}

fn is_evicted(slot: &ConnectionSlot) -> bool {
    use futures_util::FutureExt;
    slot.wait_for_eviction().now_or_never().is_some()
}

#[test]
fn longest_idle_connection_is_evicted() {
    check(&[], &[], A, Ok(None));
    check(&[A], &[], A, Ok(None));
    check(&[A, B, B], &[], C, Ok(None));
    // A client at its per-client limit evicts only its own connections.
    check(&[A, B, B], &[], B, Ok(Some(1)));
    check(&[A, B, B], &[1], B, Ok(Some(2)));
    check(&[A, B, B], &[1, 2], B, Err(()));
    check(&[A, A, B, B], &[], C, Ok(Some(0)));
    check(&[A, A, B, B], &[0, 1], C, Ok(Some(2)));
    check(&[A, A, B, B], &[0, 1, 2, 3], C, Err(()));
    check(&[A, A, B, B], &[0, 1], A, Err(()));
}

#[test]
fn ipv6_prefix_counts_as_one_client() {
    check(&[C, C], &[], "2001:db8::2:3:4:5", Ok(Some(0)));
    check(&[C, C], &[], "2001:db8:0:1::1", Ok(None));
    check(&[A, A], &[], "::ffff:192.0.2.1", Ok(Some(0)));
}

#[test]
fn most_recently_active_is_evicted_last() {
    let limiter = Arc::new(ConnectionSlots::new(2, 2));
    let slots = [acquire(&limiter, A).unwrap(), acquire(&limiter, A).unwrap()];
    slots.iter().for_each(ConnectionSlot::mark_idle);
    slots[0].mark_busy();
    slots[0].mark_idle();
    let _third = acquire(&limiter, A).unwrap();
    assert_eq!(slots.each_ref().map(is_evicted), [false, true]);
    // A connection that was already evicted is not chosen again.
    let _fourth = acquire(&limiter, A).unwrap();
    assert_eq!(slots.each_ref().map(is_evicted), [true, false]);
}

#[test]
fn pending_evictions_are_limited() {
    let limiter = Arc::new(ConnectionSlots::new(8, 8));
    let acquire_idle = || acquire(&limiter, A).inspect(ConnectionSlot::mark_idle);
    let slots: Vec<ConnectionSlot> = std::iter::from_fn(acquire_idle).collect();
    assert_eq!(slots.len(), 8 + 8);
    drop(slots);
    assert_eq!(limiter.count.load(Ordering::Relaxed), 0);
    assert!(acquire_idle().is_some());
}

#[test]
fn idle_timeout_shrinks_at_three_quarters_full() {
    let limiter = Arc::new(ConnectionSlots::new(8, 8));
    let mut slots: Vec<ConnectionSlot> = (0..5).map(|_| acquire(&limiter, A).unwrap()).collect();
    assert_eq!(slots[0].idle_timeout(), DNS_TCP_IDLE_TIMEOUT);
    slots.push(acquire(&limiter, A).unwrap());
    assert_eq!(slots[0].idle_timeout(), DNS_TCP_BUSY_IDLE_TIMEOUT);
    slots.pop();
    assert_eq!(slots[0].idle_timeout(), DNS_TCP_IDLE_TIMEOUT);
}

#[test]
fn large_buffer_is_refused_over_total_limit() {
    let limiter = Arc::new(ConnectionSlots::new(8, 8));
    let [one, other] = [A, B].map(|address| acquire(&limiter, address).unwrap());
    let most = DNS_TCP_BUFFERED_BYTES_MAX;
    assert!(one.try_set_buffered_bytes(most));
    assert!(other.try_set_buffered_bytes(DNS_TCP_BUFFER_EXEMPT_BYTES));
    assert!(!other.try_set_buffered_bytes(DNS_TCP_BUFFER_EXEMPT_BYTES + 1));
    assert!(!one.try_set_buffered_bytes(most), "the other connection's bytes still count");
    drop(other);
    assert!(one.try_set_buffered_bytes(most));
    assert!(!one.try_set_buffered_bytes(most + 1));
    drop(one);
    assert_eq!(limiter.buffered_bytes.load(Ordering::Relaxed), 0);
}
