//! Finds the checks that run late because they wait for a slot.

use std::fmt;
use std::time::Duration;

use lictor_base::model::name::CheckId;
use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::model::time::{GoDuration, Now};

use crate::DefinitionSource;
use crate::schedule::{CheckSchedule, ProbeLane};

/// The script checks or the network checks of one source that are overdue for lack of a slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LateChecks {
    pub source: DefinitionSource,
    pub count: usize,
    lane: ProbeLane,
    longest_delay: Duration,
    /// The number of runs of the same source and lane that are in progress.
    running: usize,
    /// The oldest of those runs, and its duration so far.
    oldest_run: Option<(CheckId, Duration)>,
}

impl CheckSchedule {
    /// Returns the checks that have waited for a slot for at least [`LATE_DELAY_MIN`].
    pub(crate) fn late_checks(&self, now: Now) -> Vec<LateChecks> {
        let mut late = Vec::new();
        for lane in ProbeLane::ALL {
            for (source, queue) in self.lane(lane).blocked_queues() {
                let mut waiting = (queue.due.iter())
                    .take_while(|(due, _)| due.after(LATE_DELAY_MIN) <= now)
                    .filter(|(_, id)| !self.running.contains_key(id));
                let Some((earliest, _)) = waiting.next() else { continue };
                let oldest_run = (self.running.iter())
                    .filter(|(_, run)| (run.queue.lane, run.queue.source) == (lane, source))
                    .min_by_key(|(_, run)| run.id)
                    .map(|(id, run)| (id.clone(), now.since(run.started)));
                late.push(LateChecks {
                    source,
                    count: 1 + waiting.count(),
                    lane,
                    longest_delay: now.since(*earliest),
                    running: queue.running,
                    oldest_run,
                });
            }
        }
        late
    }

    /// Returns whether any source has used up its slots.
    pub(crate) fn has_blocked_checks(&self) -> bool {
        let mut blocked = ProbeLane::ALL.iter().flat_map(|lane| self.lane(*lane).blocked_queues());
        blocked.any(|(_, queue)| !queue.due.is_empty())
    }
}

impl LateChecks {
    /// Omits the figures, which change with every scan. The log has them once a minute.
    pub(crate) fn to_problem(&self) -> AgentProblem {
        let subject = self.subject();
        let cause = format!("{subject} run late, because slow checks hold all of their slots");
        AgentProblem::warning(
            &subject,
            &cause,
            "lower the timeouts of the slow checks that the log names",
        )
    }

    fn subject(&self) -> String {
        let kind = match self.lane {
            ProbeLane::Script => "Script",
            ProbeLane::Socket => "Network",
        };
        let source = match self.source {
            DefinitionSource::File => "configuration files",
            DefinitionSource::Http => "the API",
            DefinitionSource::Container => "containers",
        };
        format!("{kind} checks from {source}")
    }
}

impl fmt::Display for LateChecks {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { count, running, .. } = self;
        let seconds = |time: Duration| GoDuration(Duration::from_secs(time.as_secs()));
        write!(
            out,
            "{} run up to {} late ({count} waiting), because slow checks \
             hold all {running} slots available to them",
            self.subject(),
            seconds(self.longest_delay)
        )?;
        match &self.oldest_run {
            Some((id, time)) => write!(out, "; `{id}` has been running for {}", seconds(*time)),
            None => Ok(()),
        }
    }
}

/// The delay from which a check counts as late.
pub(crate) const LATE_DELAY_MIN: Duration = Duration::from_secs(5);
