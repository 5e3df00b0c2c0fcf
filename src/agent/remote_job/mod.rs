//! Runs the jobs that `lictor exec` and `consul exec` announce in user events, and writes their
//! results to the KV store.
//!
//! ```text
//!   event ─► RemoteJobRunner::start ─ report.rs: acknowledges ─► program.rs: runs ─ report.rs: output, exit code ─► keys
//! ```
//!
//! Invariants:
//! - No job runs unless `disable_remote_exec = false` is configured.
//! - An agent runs a job at most once, even if its event is repeated.
//! - A program does not outlive the client that started it. The client's session locks the result
//!   keys, and a running job writes one every few seconds. If that write is rejected, the program's
//!   process group is killed.

mod program;

mod report;

use std::sync::Arc;

use lictor_base::model::cluster::event::UserEvent;
use lictor_base::model::cluster::remote_job::{RemoteJob, RemoteJobEvent};
use lictor_base::model::limits::REMOTE_JOBS_RUNNING_MAX;
use lictor_base::supervise::in_current_sim_process;
use lictor_state::cluster::Proposer;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::AgentOptions;
use crate::remote_job::report::{JobReportError, JobReporter};

/// Runs the `lictor exec` jobs that user events announce to this agent. Clones share one
/// concurrency limit.
#[derive(Clone)]
pub(crate) struct RemoteJobRunner {
    options: Arc<AgentOptions>,
    proposer: Arc<dyn Proposer>,
    /// Limits the number of concurrently running jobs.
    permits: Arc<Semaphore>,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl RemoteJobRunner {
    /// Creates a runner that spawns jobs on `tasks` and aborts them when `stop` is cancelled.
    pub(crate) fn new(
        options: Arc<AgentOptions>,
        proposer: Arc<dyn Proposer>,
        stop: CancellationToken,
        tasks: TaskTracker,
    ) -> Self {
        let permits = Arc::new(Semaphore::new(REMOTE_JOBS_RUNNING_MAX));
        Self { options, proposer, permits, stop, tasks }
    }

    /// Starts the job that `event` announces. Must be called on a Tokio runtime.
    pub(crate) fn spawn_announced_job(&self, event: &UserEvent) {
        if !self.options.runs_remote_jobs {
            tracing::info!(
                "ignored a remote job: `disable_remote_exec = false` would allow this agent to run it"
            );
            return;
        }
        let call: RemoteJobEvent = match serde_json::from_slice(&event.payload) {
            Ok(call) => call,
            Err(error) => {
                tracing::warn!(fault = %error, "ignored a remote job: its event cannot be parsed");
                return;
            }
        };
        let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() else {
            tracing::warn!(
                session = %call.session, running = REMOTE_JOBS_RUNNING_MAX,
                "ignored a remote job: too many jobs are running"
            );
            return;
        };
        let jobs = self.clone();
        self.tasks.spawn(in_current_sim_process(async move {
            // Cancellation drops the future, which kills the program.
            jobs.stop.run_until_cancelled(jobs.run(&call)).await;
            drop(permit);
        }));
    }

    /// Acknowledges a `lictor exec` job in the KV store, runs its program, and writes the exit code
    /// to the KV store.
    async fn run(&self, call: &RemoteJobEvent) {
        let mut reporter = JobReporter::new(&*self.proposer, &self.options.node, call);
        let result = async {
            let Some(job) = reporter.fetch_and_acknowledge_job().await? else { return Ok(()) };
            let exit_code = match serde_json::from_slice::<RemoteJob>(&job) {
                Ok(job) => program::run(&job, call.session, &mut reporter).await?,
                Err(error) => {
                    reporter
                        .write_output(format!("the job cannot be read: {error}\n").into())
                        .await?;
                    program::EXIT_CODE_NOT_RUN
                }
            };
            tracing::debug!(session = %call.session, exit_code, "a remote job finished");
            reporter.write_exit_code(exit_code).await
        };
        let result: Result<(), JobReportError> = result.await;
        if let Err(error) = result {
            tracing::warn!(session = %call.session, fault = %error, "aborted a remote job");
        }
    }
}

#[cfg(test)]
mod tests;
