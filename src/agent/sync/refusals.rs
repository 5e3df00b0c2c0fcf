//! Reports the registrations that the servers refused as problems of the agent.

use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::problems::{ProblemList, ProblemSource};

/// The registrations that the sync in progress could not write.
///
/// Every sync retries the writes that failed in the previous one. A problem therefore ends as soon
/// as the servers accept the registration or the agent no longer has it.
#[derive(Debug, Default)]
pub(crate) struct RefusedRegistrations(Vec<AgentProblem>);

impl RefusedRegistrations {
    /// Records a refusal. An empty `subject` denotes a deregistration, which is only logged.
    pub(super) fn record(&mut self, subject: &str, service: Option<String>, reason: &str) {
        if subject.is_empty() {
            tracing::warn!(reason, "the servers refused a deregistration");
            return;
        }
        let cause = format!("The servers refused {subject}: {reason}");
        let problem = AgentProblem::warning(subject, &cause, "see `lictor help troubleshooting`");
        self.0.push(AgentProblem { service, ..problem });
    }

    /// Replaces the agent's problems with the refusals that were recorded since the previous call.
    pub(super) fn finish_sync(&mut self, problems: &ProblemList) {
        problems.set(ProblemSource::RefusedRegistrations, std::mem::take(&mut self.0));
    }
}
