//! Reports this node's network coordinate, as measured by the gossip pool, to the catalog.
//!
//! All agents send their updates at the same instants, so that the leader can persist the updates
//! of a large pool in one write.

use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::cluster::coordinate::Coordinate;
use lictor_base::model::name::NodeName;
use lictor_base::model::principal::Principal;
use lictor_base::model::time::Now;
use lictor_base::util::backoff::Backoff;
use lictor_state::catalog::Command;
use lictor_state::catalog::command::CoordinateUpdate;
use lictor_state::catalog::reply::Topic;
use lictor_state::cluster::Proposer;
use lictor_state::publish::ViewReader;
use tokio::time::{Instant, sleep_until};

use crate::clock;
use crate::cluster::pool::PoolHandle;

#[derive(Clone)]
pub(crate) struct CoordinateReporter {
    pub(crate) node: NodeName,
    pub(crate) members: PoolHandle,
    pub(crate) reader: ViewReader,
    pub(crate) proposer: Arc<dyn Proposer>,
    /// Whether the local catalog view contains network coordinates. False on a client agent, which
    /// does not cache them.
    pub(crate) view_has_coordinates: bool,
}

impl CoordinateReporter {
    /// Reports this node's coordinate immediately if the catalog has the node without one, and
    /// later whenever the coordinate has changed noticeably. Early measurements change the most, so
    /// the first updates are sent at short intervals.
    pub(crate) async fn run(self) {
        let mut rng =
            fastrand::Rng::with_seed(crc32fast::hash(self.node.folded().as_bytes()).into());
        let topics =
            vec![Topic::Node(self.node.clone()), Topic::NodeCoordinates(self.node.clone())];
        let mut changed = self.reader.register_waiter(topics);
        // A coordinate stored by a previous run is more accurate than this run's first
        // measurements.
        let delay = if self.stored_coordinate().is_some() { PERIOD_MIN } else { INITIAL_DELAY };
        let mut next = Instant::now() + delay;
        let mut backoff = Backoff::new(2 * delay, Duration::MAX);
        // The last coordinate sent. Only client agents need it, because they cannot read their
        // coordinate back from the catalog.
        let mut last = None;
        loop {
            let current = self.members.coordinate();
            let is_due = next <= Instant::now();
            let has_node = self.reader.load().node(self.node.folded()).is_some();
            if !has_node {
                last = None;
            }
            let reported = self.stored_coordinate().or(last);
            let should_report =
                reported.is_none_or(|reported| is_due && has_coordinate_moved(&reported, &current));
            if is_due {
                let delay =
                    backoff.next_delay().min(min_update_interval(self.members.members().len()));
                next = Instant::now()
                    + align_delay_to_batch_period(clock::now(), delay.mul_f32(1.0 + rng.f32()));
            }
            if should_report && has_node {
                let is_reported = self.write_coordinate_to_catalog(current).await;
                last = (is_reported && !self.view_has_coordinates).then_some(current);
            }
            tokio::select! {
                // If an update failed for lack of a leader, a later iteration retries it.
                biased;
                () = changed.changed() => {}
                () = sleep_until(next) => {}
            }
        }
    }

    /// Returns this node's coordinate as stored in the catalog.
    fn stored_coordinate(&self) -> Option<Coordinate> {
        self.reader.load().node_coordinates(self.node.folded())?.segments.get("").copied()
    }

    /// Writes `coordinate` to the catalog. Returns `true` on success.
    async fn write_coordinate_to_catalog(&self, coordinate: Coordinate) -> bool {
        let update =
            CoordinateUpdate { node: self.node.clone(), segment: String::new(), coordinate };
        let command = Command::UpdateCoordinate(Box::new(update));
        let reported = self.proposer.propose(&Principal::Agent, command).await;
        if let Err(error) = &reported {
            tracing::debug!(error = %error, "failed to update this node's coordinate in the catalog");
        }
        reported.is_ok()
    }
}

/// Returns whether the coordinate has changed enough to affect RTT estimates noticeably.
fn has_coordinate_moved(before: &Coordinate, after: &Coordinate) -> bool {
    let before = before.values();
    let after = after.values();
    let deltas = before.vec.iter().zip(&after.vec).map(|(before, after)| before - after);
    let shift = deltas.map(|delta| delta * delta).sum::<f64>().sqrt()
        + (before.height - after.height).abs()
        + (before.adjustment - after.adjustment).abs();
    SHIFT_MIN < shift
}

/// Extends `delay` so that it ends at a wall-clock multiple of `BATCH_PERIOD`. All agents then send
/// their updates at the same time, and the leader can write them together. Delays below
/// `PERIOD_MIN` are returned unchanged: they occur only just after startup, and few agents start at
/// once.
fn align_delay_to_batch_period(now: Now, delay: Duration) -> Duration {
    if delay < PERIOD_MIN {
        return delay;
    }
    let deadline = now.after(delay);
    let period = Now::default().after(BATCH_PERIOD).0;
    delay + Now(deadline.0.next_multiple_of(period)).since(deadline)
}

/// Returns the minimum interval between a node's updates. As in Consul, the whole pool sends at
/// most 64 per second.
fn min_update_interval(agents: usize) -> Duration {
    PERIOD_MIN.max(Duration::from_millis(1_000 / 64) * u32::try_from(agents).unwrap_or(u32::MAX))
}

/// Delay before the first periodic update if no coordinate was stored at startup. Each later delay
/// is twice as long.
const INITIAL_DELAY: Duration = Duration::from_secs(1);

/// Minimum interval between updates once a node has been running for a while.
const PERIOD_MIN: Duration = Duration::from_secs(15);

/// Agents align their updates to multiples of this period. Consul's servers batch updates over the
/// same 5 s.
const BATCH_PERIOD: Duration = Duration::from_secs(5);

/// The smallest coordinate change, in seconds of round-trip time, that is written to the catalog.
/// It is about a tenth of a round trip within a rack.
const SHIFT_MIN: f64 = 1e-5;

#[cfg(test)]
mod tests {
    use lictor_base::model::cluster::coordinate::CoordinateValues;

    use super::*;

    #[test]
    fn move_is_detected_when_rtt_estimates_change() {
        let origin = Coordinate::origin();
        let check = |change: fn(&mut CoordinateValues), expected| {
            let mut values = origin.values();
            change(&mut values);
            assert_eq!(has_coordinate_moved(&origin, &Coordinate::new(&values).unwrap()), expected);
        };
        check(|values| values.error = 0.1, false);
        check(|values| values.height += 5e-6, false);
        check(|values| values.height += 2e-5, true);
        check(|values| values.adjustment -= 2e-5, true);
        check(|values| values.vec[7] = 2e-5, true);
    }

    #[test]
    fn updates_align_to_the_batch_period() {
        for (now, delay) in [(0, 15_000), (1, 15_000), (4_999, 29_999), (1_234_567_890, 17_001)] {
            let wait = align_delay_to_batch_period(Now(now), Duration::from_millis(delay));
            let deadline = Now(now).after(wait);
            assert_eq!(deadline.0 % 5_000, 0);
            assert!((delay..=delay + 5_000).contains(&(deadline.0 - now)), "{deadline:?}");
        }
        let short = Duration::from_secs(2);
        assert_eq!(align_delay_to_batch_period(Now(1), short), short);
    }

    #[test]
    fn update_period_grows_with_pool_size() {
        assert_eq!([1, 960].map(min_update_interval), [PERIOD_MIN; 2]);
        assert_eq!(min_update_interval(64_000), Duration::from_mins(16));
    }
}
