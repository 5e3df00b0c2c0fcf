//! Records the panics of a run, including those that Tokio or a supervised task catches.

use std::cell::RefCell;
use std::sync::Once;

/// Runs `work` and returns the message and location of each panic on this thread. This covers a
/// whole simulation, which is single-threaded.
pub(super) fn capture_panics<T>(work: impl FnOnce() -> T) -> (T, Vec<String>) {
    HOOK.call_once(|| {
        let previous = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            PANICS.with_borrow_mut(|panics| {
                if let Some(panics) = panics {
                    panics.push(info.to_string());
                }
            });
            previous(info);
        }));
    });
    PANICS.set(Some(Vec::new()));
    let result = work();
    (result, PANICS.take().unwrap_or_default())
}

static HOOK: Once = Once::new();

thread_local! {
    /// The panics recorded on this thread; `None` outside of `capture_panics`.
    static PANICS: RefCell<Option<Vec<String>>> = const { RefCell::new(None) };
}

#[test]
fn panic_caught_by_the_runtime_is_captured() {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let (is_caught, panics) = capture_panics(|| {
        runtime
            .block_on(async {
                tokio::task::JoinSet::from_iter([async { panic!("a bug") }]).join_next().await
            })
            .is_some_and(|joined: Result<(), _>| joined.is_err())
    });
    assert!(is_caught);
    assert!(matches!(&panics[..], [panic] if panic.ends_with("a bug")), "{panics:?}");
}
