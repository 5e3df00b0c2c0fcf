//! HTTP requests to an agent that is no server → answers of a server, over HTTP/2 on the port of the RPC.
//!
//! ```text
//!   client ──HTTP/1.1──► agent: api ──► ServerRelay ══HTTP/2══► RelayedRequests ──► api :server
//! ```
//! One connection carries many requests, each of which may wait for minutes; the bodies of one do not hold up the others.
//! A client that hangs up ends its request at the server, too.
//!
//! Invariants
//! - A request that no server got goes to the next one, whatever it is. One that a server may have got is repeated only if
//!   it is a read.
//! - A request waits for a server as long as `rpc_hold_timeout`, and not longer.
//! - A stop of the agent has its blocking queries answered with the data of that moment.
//!
//! Suggested reading: [`mod@forward`] and [`mod@connections`] run at the agent, [`mod@handler`] at the server.

mod forward;

mod connections;

mod handler;

mod shared_stream;

use std::sync::{Arc, Mutex, Weak};

use hyper::rt::Executor;
use lictor_base::model::lock::lock;
use tokio::task::JoinSet;

pub(in crate::server) use self::forward::ServerRelay;
pub(in crate::server) use self::handler::RelayHandler;

/// The tasks of one connection, which end with it.
#[derive(Default)]
struct ConnectionTasks(Arc<Mutex<JoinSet<()>>>);

/// Where the connection starts them. They hold it too, and so it does not keep them.
#[derive(Clone)]
struct TaskSpawner(Weak<Mutex<JoinSet<()>>>);

impl ConnectionTasks {
    fn spawner(&self) -> TaskSpawner {
        TaskSpawner(Arc::downgrade(&self.0))
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut tasks = lock(&self.0);
        while tasks.try_join_next().is_some() {}
        tasks.spawn(task);
    }
}

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for TaskSpawner {
    fn execute(&self, task: F) {
        if let Some(tasks) = self.0.upgrade() {
            ConnectionTasks(tasks).spawn(task);
        }
    }
}

#[cfg(test)]
mod tests;
