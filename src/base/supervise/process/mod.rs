//! Tasks → a process with randomness and a clock of its own, which can be suspended.
//!
//! The simulator runs many agents in one program, and pauses or kills each with all of its tasks. Outside of it there is
//! no [`SimProcess`], and [`in_current_process`] and [`spawn_blocking`] hand their work to Tokio as it is.

mod schedule;

use std::cell::RefCell;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use fastrand::Rng;
use futures_util::future::Either;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tracing::Span;

use crate::model::lock::lock;
use crate::model::time::Now;
use crate::supervise::process::schedule::{WakeScheduler, WakeSlot};

/// A simulated process; clones are the same one.
#[derive(Clone)]
pub struct SimProcess {
    state: Arc<Mutex<SimProcessState>>,
    /// Names the process in the log.
    span: Span,
}

struct SimProcessState {
    rng: Rng,
    is_suspended: bool,
    is_killed: bool,
    /// What wanted to work while the process was suspended.
    waiting: Vec<Waker>,
    /// When the clock was set, and to what.
    clock: (Instant, Now),
    schedule: WakeScheduler,
}

impl SimProcess {
    /// A process on the machine of this name, whose clock shows [`SIM_START_TIME`] at the beginning of the simulation.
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

    /// The process that is working, if there is one.
    pub fn current() -> Option<Self> {
        CURRENT.with_borrow(Clone::clone)
    }

    /// Has the process do something.
    pub fn run<'a, T>(&self, work: impl Future<Output = T> + Send + 'a) -> ProcessFuture<'a, T> {
        let slot = lock(&self.state).schedule.new_slot();
        ProcessFuture { process: self.clone(), slot, work: Box::pin(work) }
    }

    /// Has the process do nothing until it is resumed. Time goes on for it.
    pub fn suspend(&self) {
        lock(&self.state).is_suspended = true;
    }

    /// Has the process do nothing ever again.
    pub fn kill(&self) {
        lock(&self.state).is_killed = true;
    }

    pub fn resume(&self) {
        let waiting = {
            let mut state = lock(&self.state);
            state.is_suspended = false;
            std::mem::take(&mut state.waiting)
        };
        waiting.into_iter().for_each(Waker::wake);
    }

    /// A number that the seed determines.
    #[must_use]
    pub fn random_u64(&self) -> u64 {
        lock(&self.state).rng.u64(..)
    }

    /// The time of the clock on the wall of the process that is working.
    #[must_use]
    pub fn now() -> Now {
        let Some(process) = Self::current() else { return SIM_START_TIME };
        let (set_at, time) = lock(&process.state).clock;
        time.after(set_at.elapsed())
    }

    /// Turns the clock on the wall.
    pub fn set_clock(&self, time: impl FnOnce(Now) -> Now) {
        let mut state = lock(&self.state);
        let (set_at, old) = state.clock;
        state.clock = (Instant::now(), time(old.after(set_at.elapsed())));
    }
}

/// Has a task belong to the process that starts it, if that is a simulated one.
pub fn in_current_process<F>(task: F) -> Either<ProcessFuture<'static, F::Output>, F>
where
    F: Future + Send + 'static,
{
    match SimProcess::current() {
        Some(process) => Either::Left(process.run(task)),
        None => Either::Right(task),
    }
}

/// Runs what may block on a thread for that. In a simulated process it is a task, because threads end in any order.
#[expect(clippy::disallowed_methods, reason = "whoever asks for the work waits for it")]
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    match SimProcess::current() {
        Some(process) => tokio::spawn(process.run(async { work() })),
        None => tokio::task::spawn_blocking(work),
    }
}

/// What a process does. It rests while the process is suspended.
pub struct ProcessFuture<'a, T> {
    process: SimProcess,
    slot: WakeSlot,
    work: Pin<Box<dyn Future<Output = T> + Send + 'a>>,
}

impl<T> Future for ProcessFuture<'_, T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        {
            let mut state = lock(&self.process.state);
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
        let waker = self.slot.waker(context.waker());
        self.work.as_mut().poll(&mut Context::from_waker(&waker))
    }
}

/// The process that goes on when this is dropped: one process does within its own work what another one calls it for.
struct CurrentProcessGuard(Option<SimProcess>);

impl Drop for CurrentProcessGuard {
    fn drop(&mut self) {
        CURRENT.set(self.0.take());
    }
}

thread_local! {
    static CURRENT: RefCell<Option<SimProcess>> = const { RefCell::new(None) };
}

/// What all clocks show at first.
pub const SIM_START_TIME: Now = Now(1_000_000_000_000);
