//! Tests catching panics and restarting components.

use std::cell::Cell;
use std::panic;
use std::sync::{Arc, Once};

use parking_lot::Mutex;

use super::*;

/// Installs a hook that records the location of panics inside [`catch_panic`], and prints all other
/// panics as usual.
fn install_panic_hook() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let previous_hook = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if intercept_panic(info).is_some() {
                previous_hook(info);
            }
        }));
    });
}

#[test]
fn caught_panic_has_reason_and_location() {
    install_panic_hook();
    let panic = catch_panic(|| panic!("{} broke", "it")).unwrap_err();
    assert_eq!(panic.reason, "it broke");
    assert!(panic.location.starts_with("src/base/supervise/tests.rs:"), "{panic}");
    assert_eq!(catch_panic(|| 1), Ok(1));
}

#[test]
fn inner_panic_does_not_leak_into_outer() {
    install_panic_hook();
    let panic = catch_panic(|| {
        let inner = catch_panic(|| panic!("inner")).unwrap_err();
        panic::resume_unwind(Box::new(format!("{} was caught", inner.reason)));
    });
    // `resume_unwind` does not run the panic hook, so there is no location.
    let reason = "inner was caught".to_owned();
    assert_eq!(panic, Err::<(), _>(CaughtPanic { reason, location: String::new() }));
}

#[tokio::test(start_paused = true)]
async fn restarts_keep_state_and_back_off_exponentially() {
    install_panic_hook();
    let mut supervisor = TaskSupervisor::new("test", &CancellationToken::new());
    let started = Instant::now();
    let starts = Cell::new(Vec::new());
    let run = async || {
        let mut so_far = starts.take();
        so_far.push(started.elapsed().as_millis());
        let count = so_far.len();
        starts.set(so_far);
        match count {
            // This run lasts long enough to reset the backoff.
            10 => sleep(BACKOFF_RESET_AFTER).await,
            12 => return,
            _ => {}
        }
        panic!("run {count}");
    };
    while supervisor.run_and_back_off_on_panic(run()).await {}
    let starts = starts.take();
    let pauses: Vec<u128> = starts.windows(2).map(|two| two[1] - two[0]).collect();
    let long = BACKOFF_RESET_AFTER.as_millis() + 100;
    assert_eq!(pauses, [100, 200, 400, 800, 1_600, 3_200, 6_400, 10_000, 10_000, long, 200]);
}

#[tokio::test(start_paused = true)]
async fn stop_interrupts_backoff_and_ends_restarts() {
    install_panic_hook();
    let stop = CancellationToken::new();
    let started = Instant::now();
    let runs = Cell::new(0);
    let mut supervisor = TaskSupervisor::new("test", &stop);
    let run = async || {
        runs.set(runs.get() + 1);
        panic!("again");
    };
    let stopping = async {
        sleep(Duration::from_millis(150)).await;
        stop.cancel();
    };
    tokio::join!(async { while supervisor.run_and_back_off_on_panic(run()).await {} }, stopping);
    // The component starts three times: at 0 ms, after the first backoff at 100 ms, and at 150 ms,
    // when the shutdown cuts the second backoff short.
    assert_eq!((runs.get(), started.elapsed().as_millis()), (3, 150));
}

#[test]
fn unpark_interrupts_blocking_backoff() {
    install_panic_hook();
    let runs = Arc::new(Mutex::new(0));
    let counted = Arc::clone(&runs);
    let thread = thread::spawn(move || {
        let mut supervisor = TaskSupervisor::new("test", &CancellationToken::new());
        while supervisor.run_sync_and_back_off_on_panic(|| {
            let mut runs = counted.lock();
            *runs += 1;
            let count = *runs;
            drop(runs);
            assert!(3 < count, "run {count}");
        }) {}
    });
    while !thread.is_finished() {
        thread.thread().unpark();
    }
    assert_eq!(*runs.lock(), 4);
}
