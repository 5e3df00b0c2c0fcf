//! Spawns supervised tasks that stop together.

use futures_util::future::{BoxFuture, FutureExt as _};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::supervise::{TaskSupervisor, in_current_sim_process};

/// A set of tasks, and the token that stops them.
pub struct TaskGroup<'a>(pub &'a mut JoinSet<()>, pub &'a CancellationToken);

impl TaskGroup<'_> {
    /// Calls a clone of `run` in a new task, and another after each panic. Stopping the group
    /// cancels the task.
    pub fn spawn<F: Future + Send + 'static>(
        &mut self,
        name: &'static str,
        run: impl FnOnce() -> F + Clone + Send + 'static,
    ) {
        self.spawn_with_cleanup(name, |stop| stop.run_until_cancelled_owned(run()));
    }

    /// Like [`Self::spawn`], for a task that watches the token itself.
    pub fn spawn_with_cleanup<F: Future + Send + 'static>(
        &mut self,
        name: &'static str,
        run: impl FnOnce(CancellationToken) -> F + Clone + Send + 'static,
    ) {
        self.spawn_boxed(name, Box::new(move |stop| run.clone()(stop).map(drop).boxed()));
    }

    /// Not generic, because each type of task would get its own copy of Tokio's task code.
    fn spawn_boxed(&mut self, name: &'static str, run: Box<TaskFn>) {
        let stop = self.1.clone();
        self.0.spawn(in_current_sim_process(async move {
            let mut supervisor = TaskSupervisor::new(name, &stop);
            while supervisor.run_and_back_off_on_panic(run(stop.clone())).await {}
        }));
    }
}

type TaskFn = dyn Fn(CancellationToken) -> BoxFuture<'static, ()> + Send;
