use std::time::Duration;

use lictor_base::model::time::Now;

use super::{SyncOutcome, SyncTimer, jitter_factor_for_cluster_size};

/// Asserts that the delay after repeated `outcome`s ranges from `min_s` to `max_s` seconds over
/// 1000 samples.
fn check(outcome: SyncOutcome, nodes: usize, min_s: u64, max_s: u64) {
    let mut rng = fastrand::Rng::with_seed(1);
    let waits: Vec<u64> = (0..1000)
        .map(|_| {
            let mut timer = SyncTimer::new(Now(0));
            (0..10).for_each(|_| timer.schedule_next_full_sync(outcome, nodes, Now(0), &mut rng));
            timer.next_deadline().0
        })
        .collect();
    let min = waits.iter().min().unwrap();
    let max = waits.iter().max().unwrap();
    assert!(min_s * 1000 <= *min && *min <= min_s * 1000 + 2_000, "{outcome:?} {min}");
    assert!(*max <= max_s * 1000 && max_s * 950 <= *max, "{outcome:?} {max}");
}

#[test]
fn intervals_match_consul() {
    check(SyncOutcome::InSync, 1, 60, 120);
    check(SyncOutcome::InSync, 10_000, 60, 60 + 8 * 60);
    check(SyncOutcome::Refused, 10_000, 15, 30);
}

#[test]
fn refused_write_backs_off_exponentially() {
    let mut rng = fastrand::Rng::with_seed(1);
    let mut timer = SyncTimer::new(Now(0));
    for min_ms in [250, 500, 1_000, 2_000, 4_000, 8_000, 15_000, 15_000] {
        let before = timer.next_deadline();
        timer.schedule_next_full_sync(SyncOutcome::Refused, 1, before, &mut rng);
        let wait_ms = timer.next_deadline().since(before).as_millis();
        assert!((min_ms..=2 * min_ms).contains(&wait_ms), "{wait_ms} after {min_ms}");
    }
}

#[test]
fn jitter_grows_with_cluster_size() {
    let scales =
        [0, 1, 128, 129, 256, 257, 512, 8_192, 8_193, 10_000].map(jitter_factor_for_cluster_size);
    assert_eq!(scales, [1, 1, 1, 2, 2, 3, 3, 7, 8, 8]);
}

#[test]
fn missing_leader_backs_off_exponentially() {
    let mut rng = fastrand::Rng::with_seed(1);
    let mut timer = SyncTimer::new(Now(0));
    let mut waits = Vec::new();
    for _ in 0..10 {
        let before = timer.next_deadline();
        timer.schedule_next_full_sync(SyncOutcome::NoLeader, 1, before, &mut rng);
        waits.push(u64::try_from(timer.next_deadline().since(before).as_millis()).unwrap());
    }
    assert_eq!(waits, [10, 20, 40, 80, 160, 320, 640, 1280, 2000, 2000]);
    timer.schedule_next_full_sync(SyncOutcome::InSync, 1, Now(0), &mut rng);
    timer.schedule_next_full_sync(SyncOutcome::NoLeader, 1, Now(0), &mut rng);
    assert_eq!(timer.next_deadline(), Now(0).after(Duration::from_millis(10)));
}
