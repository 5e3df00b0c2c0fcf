//! When the catalog is compared with what is stated, if nothing changes: every minute and a bit, and soon
//! again after a failure.

use std::time::Duration;

use lictor_base::model::time::Now;

/// The time of the next full comparison.
#[derive(Debug)]
pub(super) struct SyncTimer {
    due: Now,
    /// The next wait for a leader.
    no_leader_backoff: Duration,
    /// The next wait after a refusal, at least.
    refusal_backoff: Duration,
}

/// The result of a comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SyncOutcome {
    InSync,
    /// Nobody leads: try again within moments, since it takes no more to elect somebody.
    NoLeader,
    /// A write was refused or failed.
    Refused,
}

impl SyncTimer {
    pub(super) fn new(now: Now) -> Self {
        Self {
            due: now,
            no_leader_backoff: NO_LEADER_BACKOFF_MIN,
            refusal_backoff: REFUSAL_BACKOFF_MIN,
        }
    }

    /// When the next one is due.
    pub(super) fn next_deadline(&self) -> Now {
        self.due
    }

    /// Notes what a comparison came to, in a cluster of so many nodes.
    pub(super) fn record_outcome(
        &mut self,
        outcome: SyncOutcome,
        node_count: usize,
        now: Now,
        rng: &mut fastrand::Rng,
    ) {
        let wait = match outcome {
            SyncOutcome::InSync => {
                FULL_SYNC_INTERVAL
                    + FULL_SYNC_INTERVAL.mul_f64(rng.f64()) * jitter_scale(node_count)
            }
            SyncOutcome::Refused => self.refusal_backoff.mul_f64(1.0 + rng.f64()),
            SyncOutcome::NoLeader => self.no_leader_backoff,
        };
        self.no_leader_backoff = match outcome {
            SyncOutcome::NoLeader => (self.no_leader_backoff * 2).min(NO_LEADER_BACKOFF_MAX),
            SyncOutcome::InSync | SyncOutcome::Refused => NO_LEADER_BACKOFF_MIN,
        };
        self.refusal_backoff = match outcome {
            SyncOutcome::Refused => (self.refusal_backoff * 2).min(REFUSAL_BACKOFF_MAX),
            SyncOutcome::InSync | SyncOutcome::NoLeader => REFUSAL_BACKOFF_MIN,
        };
        self.due = now.after(wait);
    }
}

/// How much wider agents spread in a large cluster, so that the leader sees a steady trickle: 1 up to 128
/// nodes, one more for each doubling beyond it, as in Consul.
fn jitter_scale(node_count: usize) -> u32 {
    if node_count <= 128 {
        return 1;
    }
    // ceil(log2(n)) is the number of bits of n − 1.
    let bits = usize::BITS - (node_count - 1).leading_zeros();
    bits - 7 + 1
}

/// Between two full comparisons, at least.
const FULL_SYNC_INTERVAL: Duration = Duration::from_secs(60);

/// After a refused write, at least: where a cluster is new, the agent's token may be there moments later.
const REFUSAL_BACKOFF_MIN: Duration = Duration::from_millis(250);

/// The same after several.
const REFUSAL_BACKOFF_MAX: Duration = Duration::from_secs(15);

/// First look for a leader: an agent that starts with its server is in DNS moments later.
const NO_LEADER_BACKOFF_MIN: Duration = Duration::from_millis(10);

const NO_LEADER_BACKOFF_MAX: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests;
