//! Round trips to other agents × where those are → where this agent is.
//!
//! Vivaldi with heights (Dabek et al., 2004): each measurement pulls the agent nearer to the other one, or pushes it
//! away, like a spring. Serf's additions are here too, with its constants: the median of the last latencies of an agent
//! counts, an adjustment takes up what no space can show, and gravity keeps the agents of a pool around the origin.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use lictor_base::model::coordinate::{COORDINATE_DIMENSIONS, Coordinate, CoordinateValues};
use lictor_base::model::name::NodeName;

/// Where this agent is, as far as it has measured.
pub(in crate::gossip) struct Vivaldi {
    local: Coordinate,
    /// By how many seconds the last measurements were longer than the space says.
    adjustment_samples: VecDeque<f64>,
    /// The last round trips to each agent, in seconds.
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

    /// Takes a measurement; whether it made sense.
    pub(in crate::gossip) fn observe_rtt(
        &mut self,
        agent: &NodeName,
        other: &Coordinate,
        round_trip: Duration,
    ) -> bool {
        if ROUND_TRIP_MAX < round_trip || !is_plausible(&other.values()) {
            return false;
        }
        let secs = self.filter_latency(agent, round_trip.as_secs_f64()).max(ZERO_THRESHOLD);
        let mut local = self.local.values();
        self.update_position(&mut local, other, secs);
        local.adjustment = self.update_adjustment(&local, &other.values(), secs);
        self.apply_gravity(&mut local);
        // Numbers that went astray would never come back.
        self.local = Coordinate::new(&local).unwrap_or_else(|_| Coordinate::origin());
        true
    }

    /// Forgets the latencies of agents that are gone.
    pub(in crate::gossip) fn retain(&mut self, is_member: impl Fn(&NodeName) -> bool) {
        self.latencies.retain(|agent, _| is_member(agent));
    }

    /// The median of an agent's last latencies, since single ones are long where a machine was busy.
    fn filter_latency(&mut self, agent: &NodeName, secs: f64) -> f64 {
        let latencies = self.latencies.entry(agent.clone()).or_default();
        push_bounded(latencies, secs, LATENCIES_MAX);
        let mut sorted: Vec<f64> = latencies.iter().copied().collect();
        sorted.sort_by(f64::total_cmp);
        sorted.get(sorted.len() / 2).copied().unwrap_or(secs)
    }

    /// Moves this agent so that its distance to another one comes nearer to what was measured.
    fn update_position(&mut self, local: &mut CoordinateValues, other: &Coordinate, secs: f64) {
        let estimate = self.local.estimate_rtt(other).as_secs_f64();
        let other = other.values();
        // Whoever is less sure of its place moves more.
        let weight = local.error / (local.error + other.error).max(ZERO_THRESHOLD);
        let relative_error = (estimate - secs).abs() / secs;
        let share = VIVALDI_CE * weight;
        local.error = (share * relative_error + (1.0 - share) * local.error).min(ERROR_MAX);
        self.apply_force(local, &other, VIVALDI_CC * weight * (secs - estimate));
    }

    /// Half of what measurements differ from the space on average: the other agent adds its half.
    fn update_adjustment(
        &mut self,
        local: &CoordinateValues,
        other: &CoordinateValues,
        secs: f64,
    ) -> f64 {
        push_bounded(
            &mut self.adjustment_samples,
            secs - local.distance(other),
            ADJUSTMENT_WINDOW.into(),
        );
        self.adjustment_samples.iter().sum::<f64>() / (2.0 * f64::from(ADJUSTMENT_WINDOW))
    }

    /// Pulls this agent to the origin, so that the pool as a whole does not drift away.
    fn apply_gravity(&mut self, local: &mut CoordinateValues) {
        let origin = Coordinate::origin();
        let distance =
            Coordinate::new(local).map_or(0.0, |local| local.estimate_rtt(&origin).as_secs_f64());
        self.apply_force(local, &origin.values(), -(distance / GRAVITY_DISTANCE).powi(2));
    }

    /// Moves this agent away from another place, or nearer where the force is less than nothing.
    fn apply_force(&mut self, local: &mut CoordinateValues, from: &CoordinateValues, force: f64) {
        let mut direction = local.vec;
        direction.iter_mut().zip(&from.vec).for_each(|(local, from)| *local -= from);
        let distance = magnitude(&direction);
        if ZERO_THRESHOLD < distance {
            direction = direction.map(|component| component / distance);
            local.height += (local.height + from.height) * force / distance;
            local.height = local.height.max(HEIGHT_MIN);
        } else {
            // Two agents in one place leave it in any direction.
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

/// Whether an agent can be there. Others would be pulled along by one that says nonsense.
fn is_plausible(values: &CoordinateValues) -> bool {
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

fn push_bounded(values: &mut VecDeque<f64>, value: f64, count_max: usize) {
    if count_max <= values.len() {
        values.pop_front();
    }
    values.push_back(value);
}

/// Longer ones say more about a broken clock or a stopped machine than about the network.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(10);

/// What counts as nothing, in seconds.
const ZERO_THRESHOLD: f64 = 1e-6;

/// The part of an error, and of a difference, that one measurement may correct (`c_e` and `c_c` in the paper).
const VIVALDI_CE: f64 = 0.25;
const VIVALDI_CC: f64 = 0.25;

/// Nobody is less sure of its place than one that has not measured yet.
const ERROR_MAX: f64 = 1.5;

/// The least distance to the network, in seconds.
const HEIGHT_MIN: f64 = 1e-5;

/// Where gravity would take an agent back to the origin at once, in seconds.
const GRAVITY_DISTANCE: f64 = 150.0;

/// Latencies of each agent that are compared.
const LATENCIES_MAX: usize = 3;

/// Measurements of which the adjustment is the average.
const ADJUSTMENT_WINDOW: u8 = 20;
