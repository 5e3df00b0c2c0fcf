//! What a panic costs.

use std::cell::Cell;
use std::panic;
use std::sync::{Arc, Mutex, Once};

use super::*;

/// Has panics of [`catch`] known with their place, and those of failing tests printed as before.
fn listen() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let before = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if heard(info).is_some() {
                before(info);
            }
        }));
    });
}

#[test]
fn a_panic_is_a_value_with_its_place() {
    listen();
    let panic = catch(|| panic!("{} broke", "it")).unwrap_err();
    assert_eq!(panic.reason, "it broke");
    assert!(panic.place.starts_with("src/base/supervise/tests.rs:"), "{panic}");
    assert_eq!(catch(|| 1), Ok(1));
}

#[test]
fn an_inner_panic_is_no_reason_of_an_outer_one() {
    listen();
    let panic = catch(|| {
        let inner = catch(|| panic!("inner")).unwrap_err();
        panic::resume_unwind(Box::new(format!("{} was caught", inner.reason)));
    });
    // Nothing runs the hook for it, so that it has no place.
    let reason = "inner was caught".to_owned();
    assert_eq!(panic, Err::<(), _>(Panic { reason, place: String::new() }));
}

#[tokio::test(start_paused = true)]
async fn a_part_goes_on_with_its_state_after_ever_longer_pauses() {
    listen();
    let (mut part, begun) = (Part::new("test", &CancellationToken::new()), Instant::now());
    let starts = Cell::new(Vec::new());
    let run = async || {
        let mut so_far = starts.take();
        so_far.push(begun.elapsed().as_millis());
        let count = so_far.len();
        starts.set(so_far);
        match count {
            // This one did well for a while.
            10 => sleep(PAUSE_FORGOTTEN_AFTER).await,
            12 => return,
            _ => {}
        }
        panic!("run {count}");
    };
    while part.has_panicked(run()).await {}
    let starts = starts.take();
    let pauses: Vec<u128> = starts.windows(2).map(|two| two[1] - two[0]).collect();
    let long = PAUSE_FORGOTTEN_AFTER.as_millis() + 100;
    assert_eq!(pauses, [100, 200, 400, 800, 1_600, 3_200, 6_400, 10_000, 10_000, long, 200]);
}

#[tokio::test(start_paused = true)]
async fn a_stop_ends_the_pause_and_a_part_that_panics_after_it_is_left() {
    listen();
    let (stop, begun, runs) = (CancellationToken::new(), Instant::now(), Cell::new(0));
    let mut part = Part::new("test", &stop);
    let run = async || {
        runs.set(runs.get() + 1);
        panic!("again");
    };
    let stopping = async {
        sleep(Duration::from_millis(150)).await;
        stop.cancel();
    };
    tokio::join!(async { while part.has_panicked(run()).await {} }, stopping);
    // At 0, 100 and, because of the stop, at 150 ms.
    assert_eq!((runs.get(), begun.elapsed().as_millis()), (3, 150));
}

#[test]
fn a_thread_goes_on_when_it_is_unparked() {
    listen();
    let runs = Arc::new(Mutex::new(0));
    let counted = Arc::clone(&runs);
    let thread = thread::spawn(move || {
        let mut part = Part::new("test", &CancellationToken::new());
        while part.has_panicked_here(|| {
            let mut runs = counted.lock().unwrap();
            *runs += 1;
            let count = *runs;
            drop(runs);
            assert!(3 < count, "run {count}");
        }) {}
    });
    while !thread.is_finished() {
        thread.thread().unpark();
    }
    assert_eq!(*runs.lock().unwrap(), 4);
}
