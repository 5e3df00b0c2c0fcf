//! Reports that the agent task is waiting for something other than its next event, such as a hung
//! disk. It processes no check result meanwhile, so a failed instance would stay in DNS unnoticed.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use lictor_base::model::report::agent_problem::{AgentProblem, ServiceNotice};
use lictor_base::problems::{ProblemList, ProblemSource};
use tokio::time::timeout;

use crate::LocalView;

pub(super) struct StallReporter {
    pub(super) problems: ProblemList,
    pub(super) local: Arc<ArcSwap<LocalView>>,
}

/// Ends the report when it is dropped, also after a panic.
struct StallReport<'a>(&'a ProblemList);

impl StallReporter {
    /// Awaits a step of the agent task.
    pub(super) async fn watch<T>(&self, step: impl Future<Output = T>) -> T {
        let mut step = pin!(step);
        if let Ok(result) = timeout(STEP_TIME_MAX, &mut step).await {
            return result;
        }
        let _report = self.report();
        step.await
    }

    fn report(&self) -> StallReport<'_> {
        let cause = "the agent has stopped processing check results, so DNS may be outdated";
        let next_step = "check that the disk of its data directory responds";
        self.problems.raise(SOURCE, AgentProblem::warning(SUBJECT, cause, next_step));
        let local = self.local.load();
        let notices = local.services.values().map(|it| ServiceNotice {
            service: it.definition.name.clone(),
            instance: Some(it.definition.id.clone()),
            text: "its agent processes no check results".to_owned(),
            is_unsynced: true,
            is_denied: false,
        });
        self.problems.set_notices(SOURCE, notices.collect());
        StallReport(&self.problems)
    }
}

impl Drop for StallReport<'_> {
    fn drop(&mut self) {
        self.0.clear(SOURCE, SUBJECT);
        self.0.set_notices(SOURCE, Vec::new());
    }
}

/// Only the stalled task sets the other problems of this source.
const SOURCE: ProblemSource = ProblemSource::LateChecks;

const SUBJECT: &str = "check results";

const STEP_TIME_MAX: Duration = Duration::from_secs(15);

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn step_is_reported_only_while_it_is_overdue() {
        let reporter = StallReporter { problems: ProblemList::default(), local: Arc::default() };
        let count_after = async |seconds| {
            sleep(Duration::from_secs(seconds)).await;
            reporter.problems.all().len()
        };
        let step = async { [count_after(14).await, count_after(2).await] };
        assert_eq!(reporter.watch(step).await, [0, 1]);
        assert_eq!(count_after(0).await, 0);
    }
}
