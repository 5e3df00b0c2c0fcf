//! Panic → a value with its text and place, for code that goes on without what panicked.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::fmt;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, PanicHookInfo, catch_unwind};
use std::pin::pin;
use std::task::Poll;

/// What a panic said, and where.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CaughtPanic {
    pub reason: String,
    /// `src/file.rs:line:column`; empty where no [`intercept_panic`] runs in the hook.
    pub location: String,
}

/// Runs `work`. The caller says in the log what a panic costs: the hook prints nothing about it.
///
/// # Errors
/// The panic that ended it.
pub fn catch_panic<T>(work: impl FnOnce() -> T) -> Result<T, CaughtPanic> {
    CATCH_DEPTH.set(CATCH_DEPTH.get() + 1);
    let result = catch_unwind(AssertUnwindSafe(work));
    CATCH_DEPTH.set(CATCH_DEPTH.get() - 1);
    let recorded = LAST_PANIC.take();
    result.map_err(|payload| recorded.unwrap_or_else(|| CaughtPanic::new(&*payload, String::new())))
}

/// The same for a future.
///
/// # Errors
/// The panic that ended it.
pub async fn catch_panic_async<T>(work: impl Future<Output = T>) -> Result<T, CaughtPanic> {
    let mut work = pin!(work);
    poll_fn(|context| match catch_panic(|| work.as_mut().poll(context)) {
        Ok(Poll::Pending) => Poll::Pending,
        Ok(Poll::Ready(output)) => Poll::Ready(Ok(output)),
        Err(panic) => Poll::Ready(Err(panic)),
    })
    .await
}

/// For the panic hook: the panic, unless [`catch_panic`] returns it to a caller who tells of it.
#[must_use = "nobody else tells of it"]
pub fn intercept_panic(info: &PanicHookInfo<'_>) -> Option<CaughtPanic> {
    let panic = CaughtPanic::new(
        info.payload(),
        info.location().map(ToString::to_string).unwrap_or_default(),
    );
    if CATCH_DEPTH.get() == 0 {
        return Some(panic);
    }
    LAST_PANIC.set(Some(panic));
    None
}

thread_local! {
    /// How many calls of [`catch_panic`] this thread is in.
    static CATCH_DEPTH: Cell<usize> = const { Cell::new(0) };
    /// The last panic in one of them.
    static LAST_PANIC: RefCell<Option<CaughtPanic>> = const { RefCell::new(None) };
}

impl CaughtPanic {
    fn new(payload: &(dyn Any + Send), location: String) -> Self {
        let text = payload.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| payload.downcast_ref::<&str>().copied());
        Self { reason: text.unwrap_or("no reason given").to_owned(), location }
    }
}

impl fmt::Display for CaughtPanic {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { reason, location } = self;
        if location.is_empty() {
            out.write_str(reason)
        } else {
            write!(out, "{reason} ({location})")
        }
    }
}
