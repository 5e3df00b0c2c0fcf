//! Keeps a flapping check critical until it has been stable for `check_flap_hold`.

use std::time::Duration;

use lictor_base::model::health::HealthStatus;
use lictor_base::model::report::recent_changes::{FLAP_FAILURES, is_flapping};
use lictor_base::model::time::Now;

#[derive(Debug, Default)]
pub(crate) struct FlapDamper {
    /// The times of the last [`FLAP_FAILURES`] transitions to critical.
    failures: Vec<Now>,
    /// Start of the current streak of non-critical results. `None` if the last result was critical.
    good_since: Option<Now>,
}

impl FlapDamper {
    /// Records a check result. Returns `true` if the result is not critical, but the check is
    /// flapping and must be reported as critical until it has been stable for `hold`.
    pub(crate) fn record_and_detect_flapping(
        &mut self,
        status: HealthStatus,
        hold: Duration,
        now: Now,
    ) -> bool {
        if status != HealthStatus::Critical {
            return now.since(*self.good_since.get_or_insert(now)) < hold
                && is_flapping(&self.failures);
        }
        if self.good_since.take().is_some() {
            if self.failures.len() == FLAP_FAILURES {
                self.failures.remove(0);
            }
            self.failures.push(now);
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Feeds the damper one result every five minutes. In `expected`, `.` is passing, `x` is
    /// critical, and `h` is passing but held critical.
    fn check(expected: &str) {
        let mut damper = FlapDamper::default();
        let hold = Duration::from_secs(600);
        let found = expected.chars().zip(0..).map(|(letter, step)| {
            let (status, letter) = if letter == 'x' {
                (HealthStatus::Critical, 'x')
            } else {
                (HealthStatus::Passing, '.')
            };
            if damper.record_and_detect_flapping(status, hold, Now(step * 300_000)) {
                'h'
            } else {
                letter
            }
        });
        assert_eq!(found.collect::<String>(), expected);
    }

    #[test]
    fn flapping_check_stays_critical_until_stable() {
        check(".x.x.xhxhh..............x.");
        check("xxx.xxx.xxx.");
        check(".x......x......x.");
    }
}
