//! Catches panics and returns their message and location, so that the caller can continue.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::fmt;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, PanicHookInfo, catch_unwind};
use std::pin::pin;
use std::task::Poll;

/// The message and source location of a panic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CaughtPanic {
    pub reason: String,
    /// The location as `src/file.rs:line:column`; empty unless the panic hook calls
    /// [`intercept_panic`].
    pub location: String,
}

/// Runs `work` and catches any panic. The panic hook does not print it, so the caller must log it.
///
/// # Errors
/// Returns the panic if `work` panics.
pub fn catch_panic<T>(work: impl FnOnce() -> T) -> Result<T, CaughtPanic> {
    CATCH_DEPTH.set(CATCH_DEPTH.get() + 1);
    let result = catch_unwind(AssertUnwindSafe(work));
    CATCH_DEPTH.set(CATCH_DEPTH.get() - 1);
    let recorded = LAST_PANIC.take();
    result.map_err(|payload| recorded.unwrap_or_else(|| CaughtPanic::new(&*payload, String::new())))
}

/// Awaits `work` and catches any panic, like `catch_panic`.
///
/// # Errors
/// Returns the panic if `work` panics.
pub async fn catch_panic_async<T>(work: impl Future<Output = T>) -> Result<T, CaughtPanic> {
    let mut work = pin!(work);
    poll_fn(|context| match catch_panic(|| work.as_mut().poll(context)) {
        Ok(Poll::Pending) => Poll::Pending,
        Ok(Poll::Ready(output)) => Poll::Ready(Ok(output)),
        Err(panic) => Poll::Ready(Err(panic)),
    })
    .await
}

/// Must be called from the panic hook. Inside `catch_panic`, stores the panic for that function to
/// return, and returns `None`. Otherwise returns the panic, which the hook must then report.
#[must_use = "the caller must report the panic"]
pub fn intercept_panic(info: &PanicHookInfo<'_>) -> Option<CaughtPanic> {
    let panic =
        CaughtPanic::new(info.payload(), info.location().map_or_default(ToString::to_string));
    if CATCH_DEPTH.get() == 0 {
        return Some(panic);
    }
    LAST_PANIC.set(Some(panic));
    None
}

thread_local! {
    /// Nesting depth of [`catch_panic`] calls on this thread.
    static CATCH_DEPTH: Cell<usize> = const { Cell::new(0) };
    /// The most recent panic inside `catch_panic` on this thread.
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
