//! Results of a check → whether it stays critical because it flaps (`check_flap_hold`).

use std::time::Duration;

use lictor_base::model::health::HealthStatus;
use lictor_base::model::history::{FLAP_FAILURES, is_flapping};
use lictor_base::model::time::Now;

#[derive(Debug, Default)]
pub(crate) struct FlapDamper {
    /// The last [`FLAP_FAILURES`] moments at which good results ended.
    failures: Vec<Now>,
    /// Since when no result was critical; nothing while the last one is.
    good_since: Option<Now>,
}

impl FlapDamper {
    /// Notes a result. Returns whether it is a good one that does not count yet; a failure always counts at once.
    pub(crate) fn should_hold(&mut self, status: HealthStatus, hold: Duration, now: Now) -> bool {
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

    /// One result each five minutes: `.` is good, `x` critical, and `h` good but held.
    fn check(expected: &str) {
        let (mut damper, hold) = (FlapDamper::default(), Duration::from_secs(600));
        let found = expected.chars().zip(0..).map(|(letter, step)| {
            let (status, letter) = if letter == 'x' {
                (HealthStatus::Critical, 'x')
            } else {
                (HealthStatus::Passing, '.')
            };
            if damper.should_hold(status, hold, Now(step * 300_000)) { 'h' } else { letter }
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
