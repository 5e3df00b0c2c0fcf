//! Tasks → a process with randomness and a clock of its own, which can be suspended.
//!
//! The simulator runs many agents in one program, and pauses or kills each with all of its tasks. Outside of it there is
//! no [`Process`], and [`in_process`] and [`spawn_blocking`] hand their work to Tokio as it is.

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
use crate::supervise::process::schedule::{Schedule, Slot};

/// A simulated process; clones are the same one.
#[derive(Clone)]
pub struct Process {
    state: Arc<Mutex<ProcessInner>>,
    /// Names the process in the log.
    span: Span,
}

struct ProcessInner {
    rng: Rng,
    is_suspended: bool,
    is_killed: bool,
    /// What wanted to work while the process was suspended.
    waiting: Vec<Waker>,
    /// When the clock was set, and to what.
    clock: (Instant, Now),
    schedule: Schedule,
}

impl Process {
    /// A process on the machine of this name, whose clock shows [`START`] at the beginning of the simulation.
    pub fn new(machine: &str, seed: u64, beginning: Instant) -> Self {
        let state = ProcessInner {
            rng: Rng::with_seed(seed),
            is_suspended: false,
            is_killed: false,
            waiting: Vec::new(),
            clock: (beginning, START),
            schedule: Schedule::new(),
        };
        Self { state: Arc::new(Mutex::new(state)), span: tracing::error_span!("at", machine) }
    }

    /// The process that is working, if there is one.
    pub fn current() -> Option<Self> {
        CURRENT.with_borrow(Clone::clone)
    }

    /// Has the process do something.
    pub fn run<'a, T>(&self, work: impl Future<Output = T> + Send + 'a) -> Working<'a, T> {
        let slot = lock(&self.state).schedule.slot();
        Working { process: self.clone(), slot, work: Box::pin(work) }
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
    pub fn draw(&self) -> u64 {
        lock(&self.state).rng.u64(..)
    }

    /// The time of the clock on the wall of the process that is working.
    #[must_use]
    pub fn now() -> Now {
        let Some(process) = Self::current() else { return START };
        let (set, time) = lock(&process.state).clock;
        time.after(set.elapsed())
    }

    /// Turns the clock on the wall.
    pub fn set_clock(&self, time: impl FnOnce(Now) -> Now) {
        let mut state = lock(&self.state);
        let (set, old) = state.clock;
        state.clock = (Instant::now(), time(old.after(set.elapsed())));
    }
}

/// Has a task belong to the process that starts it, if that is a simulated one.
pub fn in_process<F>(task: F) -> Either<Working<'static, F::Output>, F>
where
    F: Future + Send + 'static,
{
    match Process::current() {
        Some(process) => Either::Left(process.run(task)),
        None => Either::Right(task),
    }
}

/// Runs what may block on a thread for that. In a simulated process it is a task, because threads end in any order.
#[expect(clippy::disallowed_methods, reason = "whoever asks for the work waits for it")]
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    match Process::current() {
        Some(process) => tokio::spawn(process.run(async { work() })),
        None => tokio::task::spawn_blocking(work),
    }
}

/// What a process does. It rests while the process is suspended.
pub struct Working<'a, T> {
    process: Process,
    slot: Slot,
    work: Pin<Box<dyn Future<Output = T> + Send + 'a>>,
}

impl<T> Future for Working<'_, T> {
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
        let _outer = Outer(CURRENT.replace(Some(self.process.clone())));
        let span = self.process.span.clone();
        let _entered = span.enter();
        let waker = self.slot.waker(context.waker());
        self.work.as_mut().poll(&mut Context::from_waker(&waker))
    }
}

/// The process that goes on when this is dropped: one process does within its own work what another one calls it for.
struct Outer(Option<Process>);

impl Drop for Outer {
    fn drop(&mut self) {
        CURRENT.set(self.0.take());
    }
}

thread_local! {
    static CURRENT: RefCell<Option<Process>> = const { RefCell::new(None) };
}

/// What all clocks show at first.
pub const START: Now = Now(1_000_000_000_000);
