//! Derives a check's status from consecutive probe results (`success_before_passing`,
//! `failures_before_warning` and `failures_before_critical`).

use lictor_base::model::check::Check;
use lictor_base::model::definition::CheckDefinition;
use lictor_base::model::external::ExternalCheckSettings;
use lictor_base::model::health::HealthStatus;
use serde::{Deserialize, Serialize};

/// Counts consecutive probe results, and decides when a check's status changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StatusThreshold {
    /// The number of consecutive passing or warning results after which the check changes to that
    /// status (`success_before_passing`).
    success: u32,
    /// Consecutive failures required before the check becomes warning.
    warning: u32,
    /// Consecutive failures required before the check becomes critical.
    critical: u32,
    pub(crate) streak: ResultStreak,
}

/// The kind and length of the current streak of probe results.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ResultStreak {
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

    /// Continues from the stored status of a check that another server may have run until now.
    pub(crate) fn resume(settings: &ExternalCheckSettings, check: &Check) -> Self {
        let success = settings.success_before_passing;
        let critical = settings.failures_before_critical;
        let streak = match check.status {
            HealthStatus::Passing | HealthStatus::Warning => ResultStreak::Successes(success),
            HealthStatus::Critical if check.has_passed() => ResultStreak::Failures(critical),
            HealthStatus::Critical => ResultStreak::Empty,
        };
        Self { success, warning: critical, critical, streak }
    }

    /// Records a probe result. Returns the check's new status, or `None` if no threshold has been
    /// reached.
    ///
    /// As in Consul, the first result takes effect immediately, because the initial status is only
    /// a guess.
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
