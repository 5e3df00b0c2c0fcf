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
pub struct Panic {
    pub reason: String,
    /// `src/file.rs:line:column`; empty where no [`heard`] runs in the hook.
    pub place: String,
}

/// Runs `work`. The caller says in the log what a panic costs: the hook prints nothing about it.
///
/// # Errors
/// The panic that ended it.
pub fn catch<T>(work: impl FnOnce() -> T) -> Result<T, Panic> {
    CATCHING.set(CATCHING.get() + 1);
    let result = catch_unwind(AssertUnwindSafe(work));
    CATCHING.set(CATCHING.get() - 1);
    let heard = HEARD.take();
    result.map_err(|payload| heard.unwrap_or_else(|| Panic::new(&*payload, String::new())))
}

/// The same for a future.
///
/// # Errors
/// The panic that ended it.
pub async fn catch_async<T>(work: impl Future<Output = T>) -> Result<T, Panic> {
    let mut work = pin!(work);
    poll_fn(|context| match catch(|| work.as_mut().poll(context)) {
        Ok(Poll::Pending) => Poll::Pending,
        Ok(Poll::Ready(output)) => Poll::Ready(Ok(output)),
        Err(panic) => Poll::Ready(Err(panic)),
    })
    .await
}

/// For the panic hook: the panic, unless [`catch`] returns it to a caller who tells of it.
#[must_use = "nobody else tells of it"]
pub fn heard(info: &PanicHookInfo<'_>) -> Option<Panic> {
    let panic =
        Panic::new(info.payload(), info.location().map(ToString::to_string).unwrap_or_default());
    if CATCHING.get() == 0 {
        return Some(panic);
    }
    HEARD.set(Some(panic));
    None
}

thread_local! {
    /// How many calls of [`catch`] this thread is in.
    static CATCHING: Cell<usize> = const { Cell::new(0) };
    /// The last panic in one of them.
    static HEARD: RefCell<Option<Panic>> = const { RefCell::new(None) };
}

impl Panic {
    fn new(payload: &(dyn Any + Send), place: String) -> Self {
        let text = payload.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| payload.downcast_ref::<&str>().copied());
        Self { reason: text.unwrap_or("no reason given").to_owned(), place }
    }
}

impl fmt::Display for Panic {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { reason, place } = self;
        if place.is_empty() { out.write_str(reason) } else { write!(out, "{reason} ({place})") }
    }
}
