//! Runs the probes and proposes the commands of the leader's [`ExternalMonitor`].

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, FuturesUnordered, StreamExt as _};
use lictor_agent::ExternalMonitor;
use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::model::time::Now;
use lictor_base::problems::ProblemSource;
use lictor_state::catalog::reply::Topic;
use tokio::time::{Instant, sleep};

use crate::external::ExternalAccess;
use crate::leader::{LeaderTask, LeaderTerm};

pub(super) struct ExternalChecks(pub(super) Arc<ExternalAccess>);

impl LeaderTask for ExternalChecks {
    const NAME: &'static str = "external checks";

    /// Returns when a reload changes the settings, which cancels the probes that they allowed.
    async fn run(&self, term: &LeaderTerm) {
        let mut changes = self.0.checks.subscribe();
        let settings = changes.borrow_and_update().clone();
        let is_enabled = !settings.networks.is_empty();
        let monitor = ExternalMonitor::new(settings, self.0.checks_running_max);
        tokio::select! {
            biased;
            _ = changes.changed() => {}
            () = self.drive(monitor, term), if is_enabled => {}
        }
    }

    fn clean_up(&self) {
        self.0.problems.set(ProblemSource::LateExternalChecks, []);
    }
}

impl ExternalChecks {
    async fn drive(&self, mut monitor: ExternalMonitor, term: &LeaderTerm) {
        let started = Instant::now();
        let now = || Now::default().after(started.elapsed());
        let waiter =
            term.reader.register_waiter(vec![Topic::Nodes, Topic::Services, Topic::Checks]);
        let mut updates = Box::pin(stream::unfold(waiter, async |mut waiter| {
            sleep(UPDATE_INTERVAL_MIN).await;
            waiter.changed().await;
            Some(((), waiter))
        }));
        let mut probes = FuturesUnordered::new();
        let mut writes = FuturesUnordered::new();
        let mut report_at = now();
        monitor.update(&term.reader.load(), now());
        while term.is_current() {
            let may_start = writes.len() < WRITES_RUNNING_MAX;
            for run in if may_start { monitor.start_due_runs(now()) } else { Vec::new() } {
                probes.push(async move { (Box::pin(self.0.run_check(&run.check)).await, run) });
            }
            if report_at <= now() || probes.is_empty() {
                report_at = now().after(REPORT_INTERVAL);
                let problem = monitor.is_late(now()).then(describe_lateness);
                self.0.problems.set(ProblemSource::LateExternalChecks, problem);
            }
            let delay = monitor.next_deadline().map(|it| it.since(now()).max(BATCH_DELAY));
            tokio::select! {
                biased;
                _ = updates.next() => monitor.update(&term.reader.load(), now()),
                Some(_) = writes.next() => {}
                Some((result, run)) = probes.next() => {
                    let command = monitor.finish_run(&run, result, &term.reader.load(), now());
                    writes.extend(command.map(|command| term.propose(command)));
                }
                () = sleep(delay.unwrap_or_default()), if delay.is_some() => {}
            }
        }
    }
}

fn describe_lateness() -> AgentProblem {
    let cause = "external checks run late, because slow ones hold all slots or host name lookups";
    AgentProblem::warning("external checks", cause, "lower the timeouts of the failing checks")
}

/// One update covers all changes of the catalog within this time.
const UPDATE_INTERVAL_MIN: Duration = Duration::from_millis(250);
/// Starts the probes of a large site in batches, which saves wakeups.
const BATCH_DELAY: Duration = Duration::from_millis(20);
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
const WRITES_RUNNING_MAX: usize = 256;
