//! Decides for how long a client agent's DNS ignores the node failures of an outage.
//!
//! The fault that cut this agent off may have cut off other nodes too. When it is repaired, the
//! catalog lists them as failed until the leader has heard from each of them again.

use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::limits::NODE_FAILURE_TIMEOUT_MIN;
use lictor_state::catalog::apply::OutageBaseline;
use tokio::time::Instant;

/// Retains an [`OutageBaseline`] from the loss of contact until at most [`GRACE`] after its return.
#[derive(Default)]
pub(super) struct OutageTracker {
    outage: Option<Outage>,
    /// The setting `node_failure_timeout`. A shorter outage cannot have failed a node.
    pub(super) failure_timeout: Duration,
}

struct Outage {
    baseline: Arc<OutageBaseline>,
    /// `None` while the agent has contact.
    lost_at: Option<Instant>,
    grace_end: Instant,
    /// The number of grace periods that have started with this baseline.
    grace_periods: u32,
}

impl OutageTracker {
    /// Records that the agent has no contact. During a grace period the earlier baseline stays,
    /// because the cache already contains the failures that are in doubt.
    pub(super) fn record_loss(&mut self, capture: impl FnOnce() -> OutageBaseline) {
        let now = Instant::now();
        match &mut self.outage {
            Some(outage) if outage.lost_at.is_some() => {}
            Some(outage) if now < outage.grace_end && outage.grace_periods < GRACE_PERIODS_MAX => {
                outage.lost_at = Some(now);
            }
            Some(_) | None => {
                let baseline = Arc::new(capture());
                let lost_at = Some(now);
                self.outage = Some(Outage { baseline, lost_at, grace_end: now, grace_periods: 0 });
            }
        }
    }

    pub(super) fn forget(&mut self) {
        self.outage = None;
    }

    pub(super) fn record_contact(&mut self) {
        let outage_min = self.failure_timeout.saturating_sub(DETECTION_TIME).max(OUTAGE_MIN);
        if let Some(outage) = &mut self.outage
            && let Some(length) = outage.lost_at.take().map(|lost_at| lost_at.elapsed())
            && outage_min <= length
        {
            // A short outage may only have been the search for a live server. If the network did
            // fail, the other agents have not backed off yet, and return quickly.
            outage.grace_end =
                outage.grace_end.max(Instant::now() + (length * 3 / 2).clamp(GRACE_MIN, GRACE));
            outage.grace_periods += 1;
        }
    }

    /// Returns the baseline during an outage and its grace period.
    pub(super) fn baseline(&mut self) -> Option<Arc<OutageBaseline>> {
        self.outage.take_if(|it| it.lost_at.is_none() && it.grace_end <= Instant::now());
        self.outage.as_ref().map(|outage| Arc::clone(&outage.baseline))
    }
}

/// The time that the leader gets to find the nodes of a repaired network alive.
const GRACE: Duration = Duration::from_secs(10);

/// The grace period after a short outage, from which the other agents return quickly.
const GRACE_MIN: Duration = Duration::from_secs(3);

/// A start or a switch to another server takes less time, and must not delay real failures.
const OUTAGE_MIN: Duration = Duration::from_millis(1_300);
const _: () = assert!(OUTAGE_MIN.as_millis() < NODE_FAILURE_TIMEOUT_MIN.as_millis());

/// An outage begins up to this long before the agent notices that its server is silent.
const DETECTION_TIME: Duration = Duration::from_secs(2);

/// Keeps a flapping link from hiding a real failure indefinitely.
const GRACE_PERIODS_MAX: u32 = 3;

#[cfg(test)]
mod tests {
    use lictor_base::model::number::Revision;
    use lictor_state::catalog::View;
    use tokio::time::advance;

    use super::*;

    /// Simulates an outage that begins at `revision`, and returns the baseline's revision after it.
    async fn interrupt(tracker: &mut OutageTracker, revision: u64, time: Duration) -> Option<u64> {
        let revision = Revision(revision);
        tracker.record_loss(|| OutageBaseline { view: View::not_ready(), revision });
        advance(time).await;
        tracker.record_contact();
        tracker.baseline().map(|baseline| baseline.revision.0)
    }

    #[tokio::test(start_paused = true)]
    async fn switch_of_servers_neither_starts_nor_extends_a_grace_period() {
        let tracker = &mut OutageTracker::default();
        assert_eq!(interrupt(tracker, 1, OUTAGE_MIN / 2).await, None);
        assert_eq!(interrupt(tracker, 2, GRACE * 100).await, Some(2));
        advance(GRACE / 2).await;
        assert_eq!(interrupt(tracker, 3, Duration::ZERO).await, Some(2));
        advance(GRACE / 2).await;
        assert!(tracker.baseline().is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn grace_needs_an_outage_that_can_fail_a_node() {
        for (timeout_s, outage_ms, has_grace) in
            [(3, 1_200, false), (3, 1_500, true), (10, 7_000, false), (10, 8_000, true)]
        {
            let tracker = &mut OutageTracker {
                outage: None,
                failure_timeout: Duration::from_secs(timeout_s),
            };
            // A switch of clusters must keep the timeout.
            tracker.forget();
            let baseline = interrupt(tracker, 1, Duration::from_millis(outage_ms)).await;
            assert_eq!(baseline.is_some(), has_grace, "{timeout_s} s, {outage_ms} ms");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn short_outage_has_a_short_grace_period() {
        let tracker = &mut OutageTracker::default();
        assert_eq!(interrupt(tracker, 1, OUTAGE_MIN).await, Some(1));
        advance(Duration::from_secs(3)).await;
        assert!(tracker.baseline().is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn flapping_link_retains_a_baseline_only_three_times() {
        let tracker = &mut OutageTracker::default();
        for (revision, expected) in [(1, 1), (2, 1), (3, 1), (4, 4)] {
            assert_eq!(interrupt(tracker, revision, GRACE).await, Some(expected));
        }
    }
}
