//! Forwards HTTP requests from a client agent to a server, over HTTP/2 on the RPC port.
//!
//! ```text
//!   client ──HTTP/1.1──► agent: API ──► ServerRelay ══HTTP/2══► RelayHandler ──► server: API
//! ```
//! One connection multiplexes many requests, each of which may block for minutes without delaying
//! the others. If a client disconnects, its request is also cancelled on the server.
//!
//! Invariants:
//! - A request that no server received is always retried on the next server. A request that a
//!   server may have received is retried only if it is a read.
//! - A request waits up to `rpc_hold_timeout` for an available server. Settings below two seconds
//!   are raised to that value.
//! - For the same time, a request that gets 429 is repeated, unless its body is streamed.
//! - When the agent stops, its blocking queries return the current data.
//!
//! Suggested reading order: [`mod@forward`], [`mod@connections`] and [`mod@client`] for the client
//! agent, then [`mod@handler`] for the server.

mod forward;

mod connections;

mod client;

mod handler;

mod shared_stream;

use std::sync::{Arc, Weak};

use hyper::rt::Executor;
use lictor_base::supervise::in_current_sim_process;
use parking_lot::Mutex;
use tokio::task::JoinSet;

pub(crate) use self::forward::ServerRelay;
pub(crate) use self::handler::RelayHandler;

/// Owns the tasks of one HTTP/2 connection, and aborts them when dropped.
#[derive(Default)]
struct ConnectionTasks(Arc<Mutex<JoinSet<()>>>);

/// The executor through which hyper spawns an HTTP/2 connection's tasks. It holds only a weak
/// reference to the task set: the tasks own clones of the executor, so a strong one would form a
/// cycle.
#[derive(Clone)]
struct TaskSpawner(Weak<Mutex<JoinSet<()>>>);

impl ConnectionTasks {
    fn spawner(&self) -> TaskSpawner {
        TaskSpawner(Arc::downgrade(&self.0))
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut tasks = self.0.lock();
        while tasks.try_join_next().is_some() {}
        tasks.spawn(in_current_sim_process(task));
    }
}

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for TaskSpawner {
    fn execute(&self, task: F) {
        if let Some(tasks) = self.0.upgrade() {
            ConnectionTasks(tasks).spawn(task);
        }
    }
}

/// Marks the response of a server that has no leader. The forwarding agent removes it.
const NO_LEADER_HEADER: &str = "x-lictor-no-leader";

#[cfg(test)]
mod tests;
