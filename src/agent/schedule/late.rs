//! Finds the checks that run late because they wait for a slot, or for a host name lookup.

use std::fmt;
use std::time::Duration;

use lictor_base::model::name::CheckId;
use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::model::time::{GoDuration, Now};

use crate::DefinitionSource;
use crate::schedule::{CheckSchedule, ProbeLane, QueueId, SlotSource};

/// Counts the checks that are overdue because too many others are running. Each source of definitions
/// has one count for its script checks, and one for its network checks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LateChecks<S = DefinitionSource> {
    pub source: S,
    pub count: usize,
    lane: ProbeLane,
    /// Whether the checks wait for a host name lookup instead.
    awaits_lookup: bool,
    longest_delay: Duration,
    /// The number of runs of the same source and lane that are in progress.
    running: usize,
    /// The oldest of those runs, and its duration so far.
    oldest_run: Option<(CheckId, Duration)>,
}

impl<S: SlotSource> CheckSchedule<S> {
    /// Returns the checks that have waited for a slot for at least [`LATE_DELAY_MIN`].
    pub(crate) fn late_checks(&self, now: Now) -> Vec<LateChecks<S>> {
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
                    awaits_lookup: false,
                    longest_delay: now.since(*earliest),
                    running: queue.running,
                    oldest_run,
                });
            }
        }
        for (id, since) in self.postponed.iter().filter(|(_, it)| it.after(LATE_DELAY_MIN) <= now) {
            let Some(entry) = self.entries.get(id) else { continue };
            let QueueId { lane, source } = entry.queue;
            let longest_delay = now.since(*since);
            match late.iter_mut().find(|it| (it.lane, it.source) == (lane, source)) {
                Some(group) => {
                    group.count += 1;
                    group.longest_delay = group.longest_delay.max(longest_delay);
                }
                None => late.push(LateChecks {
                    source,
                    count: 1,
                    lane,
                    awaits_lookup: true,
                    longest_delay,
                    running: 0,
                    oldest_run: None,
                }),
            }
        }
        late
    }

    /// Records whether a finished run could not start its lookup, and retries it soon if so.
    pub(crate) fn set_postponed(&mut self, id: &CheckId, is_postponed: bool, now: Now) {
        if is_postponed {
            self.postponed.entry(id.clone()).or_insert(now);
            self.run_by(id, now.after(LOOKUP_RETRY_DELAY));
        } else {
            self.postponed.remove(id);
        }
    }

    /// Returns whether any source has used up its slots, or any check waits for a lookup.
    pub(crate) fn has_blocked_checks(&self) -> bool {
        let mut blocked = ProbeLane::ALL.iter().flat_map(|lane| self.lane(*lane).blocked_queues());
        blocked.any(|(_, queue)| !queue.due.is_empty()) || !self.postponed.is_empty()
    }
}

impl LateChecks {
    /// Omits the figures, which change with every scan. The log has them once a minute.
    pub(crate) fn to_problem(&self) -> AgentProblem {
        let subject = self.subject();
        if self.awaits_lookup {
            let cause = format!("{subject} run late, {LOOKUPS_HANG}");
            return AgentProblem::warning(
                &subject,
                &cause,
                "repair the name servers that do not respond",
            );
        }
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
            "{} run up to {} late ({count} waiting), ",
            self.subject(),
            seconds(self.longest_delay)
        )?;
        if self.awaits_lookup {
            return out.write_str(LOOKUPS_HANG);
        }
        write!(out, "because slow checks hold all {running} slots available to them")?;
        match &self.oldest_run {
            Some((id, time)) => write!(out, "; `{id}` has been running for {}", seconds(*time)),
            None => Ok(()),
        }
    }
}

/// The delay from which a check counts as late.
pub(crate) const LATE_DELAY_MIN: Duration = Duration::from_secs(5);

const LOOKUP_RETRY_DELAY: Duration = Duration::from_secs(1);

const LOOKUPS_HANG: &str = "because too many lookups of other host names hang";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::CheckConcurrency;

    #[test]
    fn postponed_check_is_retried_and_late_until_it_runs() {
        let mut schedule =
            CheckSchedule::new(1, CheckConcurrency { scripts_max: 8, sockets_max: 8 });
        let id = CheckId::new("db").unwrap();
        let lane = ProbeLane::Socket;
        schedule.insert(
            &id,
            Duration::from_secs(3_600),
            QueueId { lane, source: DefinitionSource::Http },
            Now(0),
        );
        let counts = (0..8).map(|second| {
            let now = Now(second * 1_000);
            let run = schedule.start_due_runs(now).pop().unwrap();
            schedule.finish_run(&run);
            schedule.set_postponed(&id, second < 7, now);
            schedule.late_checks(now).len()
        });
        assert_eq!(counts.collect::<Vec<_>>(), [0, 0, 0, 0, 0, 1, 1, 0]);
    }
}
