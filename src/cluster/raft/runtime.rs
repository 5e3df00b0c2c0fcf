//! Wraps Tokio as openraft's runtime, so that a [`SimProcess`] has its own randomness and can be
//! suspended, and so that the load of openraft's core task can be measured.

use std::any::TypeId;
use std::time::Duration;

use lictor_base::supervise::process::{SimProcess, in_current_sim_process};
use openraft::errors::{Fatal, Infallible};
use openraft::{AsyncRuntime, OptionalSend};
use openraft_rt_tokio::TokioRuntime;
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};

use crate::raft::telemetry::measure_core_saturation;
use crate::raft::types::TypeConfig;

#[derive(Debug)]
pub(in crate::raft) struct RaftRuntime(TokioRuntime);

/// The result of openraft's core task. openraft does not name its tasks, but no other one has this
/// result type.
type CoreOutput = Result<Infallible, Fatal<TypeConfig>>;

impl AsyncRuntime for RaftRuntime {
    type JoinError = <TokioRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = <TokioRuntime as AsyncRuntime>::Instant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> =
        <TokioRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = SmallRng;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = <TokioRuntime as AsyncRuntime>::Watch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        let is_core = TypeId::of::<T::Output>() == TypeId::of::<CoreOutput>();
        let mut task = in_current_sim_process(future);
        if is_core && SimProcess::current().is_none() {
            task = measure_core_saturation(task);
        }
        TokioRuntime::spawn(task)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        TokioRuntime::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        TokioRuntime::is_panic(join_error)
    }

    fn thread_rng() -> SmallRng {
        let seed = SimProcess::current().map(|process| process.random_u64());
        SmallRng::seed_from_u64(seed.unwrap_or_else(|| TokioRuntime::thread_rng().next_u64()))
    }

    fn new(threads: usize) -> Self {
        Self(TokioRuntime::new(threads))
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        self.0.block_on(future)
    }
}
