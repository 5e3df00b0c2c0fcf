//! Groups tasks into a simulated process that has its own clock and random number generator and can
//! be suspended.
//!
//! The simulator runs many agents in one program, and suspends or kills each together with all of
//! its tasks. Outside the simulator there is no `SimProcess`, and this module's functions use Tokio
//! and the operating system directly.

mod schedule;

use std::cell::RefCell;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{SystemTime, UNIX_EPOCH};

use fastrand::Rng;
use futures_util::future::{BoxFuture, FutureExt as _};
use parking_lot::Mutex;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tracing::Span;

use crate::model::time::Now;
use crate::supervise::process::schedule::{WakeScheduler, WakeSlot};

/// A simulated process. Clones refer to the same process.
#[derive(Clone)]
pub struct SimProcess {
    state: Arc<Mutex<SimProcessState>>,
    /// Identifies the process in log messages.
    span: Span,
}

struct SimProcessState {
    rng: Rng,
    is_suspended: bool,
    is_killed: bool,
    /// Wakers of the futures that were polled while the process was suspended.
    waiting: Vec<Waker>,
    /// The Tokio instant at which the simulated wall clock was last set, and the time it was set
    /// to. The current time is that time plus the virtual time elapsed since.
    clock: (Instant, Now),
    schedule: WakeScheduler,
}

impl SimProcess {
    /// Creates a process on `host` whose wall clock reads [`SIM_START_TIME`] at `sim_start`.
    pub fn new(host: &str, seed: u64, sim_start: Instant) -> Self {
        let state = SimProcessState {
            rng: Rng::with_seed(seed),
            is_suspended: false,
            is_killed: false,
            waiting: Vec::new(),
            clock: (sim_start, SIM_START_TIME),
            schedule: WakeScheduler::new(),
        };
        Self { state: Arc::new(Mutex::new(state)), span: tracing::error_span!("at", host) }
    }

    /// Returns the process whose future is currently being polled, if any.
    pub fn current() -> Option<Self> {
        CURRENT.with_borrow(Clone::clone)
    }

    /// Wraps `work` so that it runs as part of this process.
    pub fn run<'a, T>(&self, work: impl Future<Output = T> + Send + 'a) -> ProcessFuture<'a, T> {
        let slot = self.state.lock().schedule.allocate_wake_slot();
        ProcessFuture { process: self.clone(), slot, work: Some(Box::pin(work)) }
    }

    /// Stops polling the process's futures until it is resumed. Its clock keeps running.
    pub fn suspend(&self) {
        self.state.lock().is_suspended = true;
    }

    #[must_use]
    pub fn is_suspended(&self) -> bool {
        self.state.lock().is_suspended
    }

    /// Stops polling the process's futures permanently.
    pub fn kill(&self) {
        self.state.lock().is_killed = true;
    }

    pub fn resume(&self) {
        let waiting = {
            let mut state = self.state.lock();
            state.is_suspended = false;
            std::mem::take(&mut state.waiting)
        };
        waiting.into_iter().for_each(Waker::wake);
    }

    /// Returns the next number from the process's seeded generator.
    #[must_use]
    pub fn random_u64(&self) -> u64 {
        self.state.lock().rng.u64(..)
    }

    /// Returns the wall-clock time of the current process.
    #[must_use]
    pub fn now() -> Now {
        Self::current().map_or(SIM_START_TIME, |process| process.read_clock())
    }

    fn read_clock(&self) -> Now {
        let (set_at, time) = self.state.lock().clock;
        time.after(set_at.elapsed())
    }

    /// Sets the wall clock. `time` maps the current reading to the new one.
    pub fn set_clock(&self, time: impl FnOnce(Now) -> Now) {
        let mut state = self.state.lock();
        let (set_at, old) = state.clock;
        state.clock = (Instant::now(), time(old.after(set_at.elapsed())));
    }
}

/// Returns the wall-clock time of the system, or of the calling simulated process.
#[must_use]
#[expect(clippy::disallowed_methods, reason = "this function wraps the system clock")]
pub fn wall_time() -> Now {
    match SimProcess::current() {
        Some(process) => process.read_clock(),
        None => Now(0).after(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()),
    }
}

/// Creates an RNG that is not suitable for secrets. In a simulated process, its seed depends only
/// on the process's seed.
#[must_use]
#[expect(clippy::disallowed_methods, reason = "this is the root source of randomness")]
pub fn new_rng() -> Rng {
    SimProcess::current().map_or_else(Rng::new, |process| Rng::with_seed(process.random_u64()))
}

/// Prepares `task` for spawning. In the simulator, it becomes part of the calling simulated process,
/// so that it is suspended and killed with that process.
///
/// The result is boxed, because each type of future would get its own copy of Tokio's task code.
pub fn in_current_sim_process<T: 'static>(
    task: impl Future<Output = T> + Send + 'static,
) -> BoxFuture<'static, T> {
    match SimProcess::current() {
        Some(process) => Box::pin(process.run(task)),
        None => Box::pin(task),
    }
}

/// Runs `work` on Tokio's blocking pool. In a simulated process it runs as a task instead, because
/// threads finish in a nondeterministic order.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    spawn_blocking_boxed(Box::new(work))
}

/// Closures with the same result type share this function's copy of Tokio's task code.
#[expect(clippy::disallowed_methods, reason = "the caller awaits the returned handle")]
fn spawn_blocking_boxed<T: Send + 'static>(work: Box<dyn FnOnce() -> T + Send>) -> JoinHandle<T> {
    match SimProcess::current() {
        Some(process) => tokio::spawn(process.run(async { work() }).boxed()),
        None => tokio::task::spawn_blocking(work),
    }
}

/// Runs long `work` on this thread, after moving the thread's other tasks to another one. Unlike
/// with [`spawn_blocking`], `work` may borrow. A single-threaded runtime simply calls it.
pub fn block_in_place<T>(work: impl FnOnce() -> T) -> T {
    if Handle::try_current().is_ok_and(|it| it.runtime_flavor() == RuntimeFlavor::MultiThread) {
        tokio::task::block_in_place(work)
    } else {
        work()
    }
}

/// A future that runs in a simulated process, and makes no progress while the process is suspended.
pub struct ProcessFuture<'a, T> {
    process: SimProcess,
    slot: WakeSlot,
    /// `None` only during the drop.
    work: Option<BoxFuture<'a, T>>,
}

impl<T> Future for ProcessFuture<'_, T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        {
            let mut state = self.process.state.lock();
            if state.is_killed {
                return Poll::Pending;
            }
            if state.is_suspended {
                state.waiting.push(context.waker().clone());
                return Poll::Pending;
            }
        }
        let _guard = CurrentProcessGuard(CURRENT.replace(Some(self.process.clone())));
        let span = self.process.span.clone();
        let _entered = span.enter();
        let waker = self.slot.ordered_waker(context.waker());
        let context = &mut Context::from_waker(&waker);
        self.work.as_mut().map_or(Poll::Pending, |work| work.poll_unpin(context))
    }
}

impl<T> Drop for ProcessFuture<'_, T> {
    /// Destructors read the clock too, so they must also run in the process.
    fn drop(&mut self) {
        let _guard = CurrentProcessGuard(CURRENT.replace(Some(self.process.clone())));
        self.work = None;
    }
}

/// On drop, resets the thread's current simulated process to the previous one. There can be a
/// previous one because a future of one process may poll a future of another.
struct CurrentProcessGuard(Option<SimProcess>);

impl Drop for CurrentProcessGuard {
    fn drop(&mut self) {
        CURRENT.set(self.0.take());
    }
}

thread_local! {
    static CURRENT: RefCell<Option<SimProcess>> = const { RefCell::new(None) };
}

/// The initial wall-clock time of every simulated process.
pub const SIM_START_TIME: Now = Now(1_000_000_000_000);
