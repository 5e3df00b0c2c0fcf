//! Implements the Vivaldi network coordinate algorithm with heights (Dabek et al., 2004).
//!
//! Each round-trip sample acts like a spring that moves this agent towards or away from the other
//! agent. Serf's extensions are included, with its constants: a median filter over each agent's
//! recent latencies, an adjustment term for errors that a Euclidean space cannot model, and
//! gravity, which keeps the pool centered on the origin.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use lictor_base::model::cluster::coordinate::{
    COORDINATE_DIMENSIONS, Coordinate, CoordinateValues,
};
use lictor_base::model::name::NodeName;

/// Estimates this agent's network coordinate from round-trip samples.
pub(in crate::gossip) struct Vivaldi {
    local: Coordinate,
    /// Recent differences between the measured round-trip time and the coordinate distance, in
    /// seconds.
    adjustment_samples: VecDeque<f64>,
    /// Recent round-trip times to each agent, in seconds.
    latencies: BTreeMap<NodeName, VecDeque<f64>>,
    rng: fastrand::Rng,
}

type CoordinateVector = [f64; COORDINATE_DIMENSIONS];

impl Vivaldi {
    pub(in crate::gossip) fn new(seed: u64) -> Self {
        Self {
            local: Coordinate::origin(),
            adjustment_samples: VecDeque::new(),
            latencies: BTreeMap::new(),
            rng: fastrand::Rng::with_seed(seed),
        }
    }

    pub(in crate::gossip) fn coordinate(&self) -> Coordinate {
        self.local
    }

    /// Updates the local coordinate with a round-trip sample. Returns `false` if the sample is
    /// rejected as implausible.
    pub(in crate::gossip) fn try_apply_rtt_sample(
        &mut self,
        agent: &NodeName,
        other: &Coordinate,
        round_trip: Duration,
    ) -> bool {
        if ROUND_TRIP_MAX < round_trip || !is_plausible_coordinate(&other.values()) {
            return false;
        }
        let secs =
            self.record_and_get_median_rtt(agent, round_trip.as_secs_f64()).max(ZERO_THRESHOLD);
        let mut local = self.local.values();
        self.update_position(&mut local, other, secs);
        local.adjustment = self.update_adjustment(&local, &other.values(), secs);
        self.pull_towards_origin(&mut local);
        // Reset to the origin if a value is no longer finite, since it would never recover.
        self.local = Coordinate::new(&local).unwrap_or_else(|_| Coordinate::origin());
        true
    }

    /// Drops the latencies of agents that are no longer members.
    pub(in crate::gossip) fn retain_member_latencies(
        &mut self,
        is_member: impl Fn(&NodeName) -> bool,
    ) {
        self.latencies.retain(|agent, _| is_member(agent));
    }

    /// Records a sample and returns the median of the agent's recent latencies, which filters out
    /// spikes caused by a busy host.
    fn record_and_get_median_rtt(&mut self, agent: &NodeName, secs: f64) -> f64 {
        let latencies = self.latencies.entry(agent.clone()).or_default();
        push_evicting_oldest(latencies, secs, LATENCIES_MAX);
        let mut sorted: Vec<f64> = latencies.iter().copied().collect();
        sorted.sort_by(f64::total_cmp);
        sorted.get(sorted.len() / 2).copied().unwrap_or(secs)
    }

    /// Moves the local coordinate so that its distance to `other` approaches the measured
    /// round-trip time.
    fn update_position(&mut self, local: &mut CoordinateValues, other: &Coordinate, secs: f64) {
        let estimate = self.local.estimate_rtt(other).as_secs_f64();
        let other = other.values();
        // The agent with the larger error estimate moves further.
        let weight = local.error / (local.error + other.error).max(ZERO_THRESHOLD);
        let relative_error = (estimate - secs).abs() / secs;
        let share = VIVALDI_CE * weight;
        local.error = (share * relative_error + (1.0 - share) * local.error).min(ERROR_MAX);
        self.apply_force(local, &other, VIVALDI_CC * weight * (secs - estimate));
    }

    /// Records a round-trip sample and returns the new adjustment term, a per-agent offset that is
    /// added to distance estimates. The term is half of the mean difference between measured
    /// round-trip times and coordinate distances, because an estimate adds the terms of both
    /// agents.
    fn update_adjustment(
        &mut self,
        local: &CoordinateValues,
        other: &CoordinateValues,
        secs: f64,
    ) -> f64 {
        push_evicting_oldest(
            &mut self.adjustment_samples,
            secs - local.distance(other),
            ADJUSTMENT_WINDOW.into(),
        );
        self.adjustment_samples.iter().sum::<f64>() / (2.0 * f64::from(ADJUSTMENT_WINDOW))
    }

    /// Pulls the local coordinate towards the origin, so that the pool as a whole does not drift.
    fn pull_towards_origin(&mut self, local: &mut CoordinateValues) {
        let origin = Coordinate::origin();
        let distance =
            Coordinate::new(local).map_or(0.0, |local| local.estimate_rtt(&origin).as_secs_f64());
        self.apply_force(local, &origin.values(), -(distance / GRAVITY_DISTANCE).powi(2));
    }

    /// Moves `local` away from `from`, or towards it if `force` is negative.
    fn apply_force(&mut self, local: &mut CoordinateValues, from: &CoordinateValues, force: f64) {
        let mut direction = local.vec;
        direction.iter_mut().zip(&from.vec).for_each(|(local, from)| *local -= from);
        let distance = magnitude(&direction);
        if ZERO_THRESHOLD < distance {
            direction = direction.map(|component| component / distance);
            local.height += (local.height + from.height) * force / distance;
            local.height = local.height.max(HEIGHT_MIN);
        } else {
            // The two coordinates coincide, so pick a random direction.
            direction = self.random_unit_vector();
        }
        local
            .vec
            .iter_mut()
            .zip(&direction)
            .for_each(|(local, component)| *local += component * force);
    }

    fn random_unit_vector(&mut self) -> CoordinateVector {
        let direction: CoordinateVector = std::array::from_fn(|_| self.rng.f64() - 0.5);
        let length = magnitude(&direction).max(ZERO_THRESHOLD);
        direction.map(|component| component / length)
    }
}

/// Returns whether a peer's coordinate is within realistic bounds. A bogus one would distort the
/// coordinates of other agents.
fn is_plausible_coordinate(values: &CoordinateValues) -> bool {
    let CoordinateValues { vec, error, adjustment, height } = values;
    let farthest = ROUND_TRIP_MAX.as_secs_f64();
    magnitude(vec) <= farthest
        && adjustment.abs() <= farthest
        && (0.0..=farthest).contains(height)
        && (0.0..=ERROR_MAX).contains(error)
}

fn magnitude(vector: &CoordinateVector) -> f64 {
    vector.iter().map(|component| component * component).sum::<f64>().sqrt()
}

fn push_evicting_oldest(values: &mut VecDeque<f64>, value: f64, count_max: usize) {
    if count_max <= values.len() {
        values.pop_front();
    }
    values.push_back(value);
}

/// Maximum accepted round-trip time. A longer one indicates a broken clock or a paused host rather
/// than network latency.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(10);

/// Values below this are treated as zero, in seconds.
const ZERO_THRESHOLD: f64 = 1e-6;

/// The maximum fraction by which one sample corrects the error estimate (`c_e` in the Vivaldi
/// paper) and the position (`c_c`).
const VIVALDI_CE: f64 = 0.25;
const VIVALDI_CC: f64 = 0.25;

/// Upper bound of the error estimate, equal to the error of an agent that has no samples yet.
const ERROR_MAX: f64 = 1.5;

/// Minimum height (latency to the network core), in seconds.
const HEIGHT_MIN: f64 = 1e-5;

/// Scale of the pull that keeps coordinates near the origin, in seconds. The pull grows with the
/// ratio of a coordinate's distance from the origin to this value.
const GRAVITY_DISTANCE: f64 = 150.0;

/// Number of samples per agent in the median filter.
const LATENCIES_MAX: usize = 3;

/// Number of samples over which the adjustment term is averaged.
const ADJUSTMENT_WINDOW: u8 = 20;
