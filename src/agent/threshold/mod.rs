//! Results of single runs → the word that counts: `success_before_passing` and its sisters.

use lictor_base::model::definition::CheckDefinition;
use lictor_base::model::health::HealthStatus;

/// How many runs in a row it takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StatusThreshold {
    /// Good runs in a row that turn it good.
    success: u32,
    /// Bad runs in a row that turn it warning.
    warning: u32,
    /// Bad runs in a row that turn it critical.
    critical: u32,
    /// Runs of one kind in a row, until now.
    streak: ResultStreak,
}

/// What was seen last, and how often in a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ResultStreak {
    Empty,
    Successes(u32),
    Failures(u32),
}

impl StatusThreshold {
    pub(crate) fn new(definition: &CheckDefinition) -> Self {
        let critical = definition.failures_before_critical.max(1);
        Self {
            success: definition.success_before_passing.max(1),
            warning: match definition.failures_before_warning {
                0 => critical,
                failures => failures,
            },
            critical,
            streak: ResultStreak::Empty,
        }
    }

    /// Counts a run; the word that counts now, or `None` while the old one does.
    ///
    /// The first run of all decides at once, as Consul's does: the word before it is only a guess.
    pub(crate) fn record_result(&mut self, status: HealthStatus) -> Option<HealthStatus> {
        let is_first = self.streak == ResultStreak::Empty;
        match status {
            HealthStatus::Passing | HealthStatus::Warning => {
                let runs = match self.streak {
                    ResultStreak::Successes(runs) => runs.saturating_add(1),
                    ResultStreak::Empty => self.success,
                    ResultStreak::Failures(_) => 1,
                };
                self.streak = ResultStreak::Successes(runs);
                (is_first || self.success <= runs).then_some(status)
            }
            HealthStatus::Critical => {
                let runs = match self.streak {
                    ResultStreak::Failures(runs) => runs.saturating_add(1),
                    ResultStreak::Empty => self.critical,
                    ResultStreak::Successes(_) => 1,
                };
                self.streak = ResultStreak::Failures(runs);
                if is_first || self.critical <= runs {
                    return Some(HealthStatus::Critical);
                }
                (self.warning <= runs).then_some(HealthStatus::Warning)
            }
        }
    }
}

#[cfg(test)]
mod tests;
