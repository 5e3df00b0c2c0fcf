//! Gives Raft a runtime of its own, so that a heartbeat never waits behind the tasks of clients.
//!
//! Tokio has no priorities: with thousands of runnable tasks, each waits for all others, and sockets
//! are polled late. The operating system, in contrast, promptly runs a thread that is mostly idle.
//! openraft's tasks and both ends of its connections therefore run on separate threads.

use std::io;
use std::panic::resume_unwind;
use std::sync::OnceLock;

use futures_util::future::BoxFuture;
use lictor_base::platform::process::worker_count;
use lictor_state::cluster::RpcLane;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinSet;

/// Starts the threads, which last as long as the process. Without this call, as in the simulator,
/// Raft uses the caller's runtime.
///
/// # Errors
/// Returns an error if the runtime cannot be created.
pub fn start() -> io::Result<()> {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(worker_count().min(THREADS_MAX)).thread_name("raft").enable_all();
    let _ = RUNTIME.set(builder.build()?);
    Ok(())
}

/// Runs `work` on Raft's threads, which also run the tasks that it spawns. Dropping the future
/// cancels `work`.
pub(crate) async fn run<T: Send + 'static>(work: BoxFuture<'static, T>) -> T {
    let Some(runtime) = RUNTIME.get() else { return work.await };
    let mut task = JoinSet::new();
    task.spawn_on(work, runtime.handle());
    match task.join_next().await {
        Some(Ok(output)) => output,
        Some(Err(error)) if error.is_panic() => resume_unwind(error.into_panic()),
        _ => unreachable!("the runtime is never shut down"),
    }
}

/// Returns Raft's runtime if it exists, and the connections of `lane` belong on it.
pub(crate) fn runtime_for_lane(lane: RpcLane) -> Option<&'static Handle> {
    let is_raft = matches!(lane, RpcLane::Urgent | RpcLane::Log);
    if is_raft { RUNTIME.get().map(Runtime::handle) } else { None }
}

static RUNTIME: OnceLock<Runtime> = OnceLock::new();

/// One thread each for openraft's core, the state machine and two followers.
const THREADS_MAX: usize = 4;
