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
    own: Coordinate,
    /// By how many seconds the last measurements were longer than the space says.
    errors: VecDeque<f64>,
    /// The last round trips to each agent, in seconds.
    latencies: BTreeMap<NodeName, VecDeque<f64>>,
    rng: fastrand::Rng,
}

type Vector = [f64; COORDINATE_DIMENSIONS];

impl Vivaldi {
    pub(in crate::gossip) fn new(seed: u64) -> Self {
        Self {
            own: Coordinate::origin(),
            errors: VecDeque::new(),
            latencies: BTreeMap::new(),
            rng: fastrand::Rng::with_seed(seed),
        }
    }

    pub(in crate::gossip) fn coordinate(&self) -> Coordinate {
        self.own
    }

    /// Takes a measurement; whether it made sense.
    pub(in crate::gossip) fn measure(
        &mut self,
        agent: &NodeName,
        other: &Coordinate,
        round_trip: Duration,
    ) -> bool {
        if ROUND_TRIP_MAX < round_trip || !is_possible(&other.values()) {
            return false;
        }
        let secs = self.filter(agent, round_trip.as_secs_f64()).max(SMALLEST);
        let mut own = self.own.values();
        self.attract(&mut own, other, secs);
        own.adjustment = self.adjust(&own, &other.values(), secs);
        self.weigh_down(&mut own);
        // Numbers that went astray would never come back.
        self.own = Coordinate::new(&own).unwrap_or_else(|_| Coordinate::origin());
        true
    }

    /// Forgets the latencies of agents that are gone.
    pub(in crate::gossip) fn retain(&mut self, is_there: impl Fn(&NodeName) -> bool) {
        self.latencies.retain(|agent, _| is_there(agent));
    }

    /// The median of an agent's last latencies, since single ones are long where a machine was busy.
    fn filter(&mut self, agent: &NodeName, secs: f64) -> f64 {
        let latencies = self.latencies.entry(agent.clone()).or_default();
        push(latencies, secs, LATENCIES_MAX);
        let mut sorted: Vec<f64> = latencies.iter().copied().collect();
        sorted.sort_by(f64::total_cmp);
        sorted.get(sorted.len() / 2).copied().unwrap_or(secs)
    }

    /// Moves this agent so that its distance to another one comes nearer to what was measured.
    fn attract(&mut self, own: &mut CoordinateValues, other: &Coordinate, secs: f64) {
        let estimate = self.own.estimate_rtt(other).as_secs_f64();
        let other = other.values();
        // Whoever is less sure of its place moves more.
        let weight = own.error / (own.error + other.error).max(SMALLEST);
        let wrongness = (estimate - secs).abs() / secs;
        let share = ERROR_SHARE * weight;
        own.error = (share * wrongness + (1.0 - share) * own.error).min(ERROR_MAX);
        self.push_away(own, &other, FORCE_SHARE * weight * (secs - estimate));
    }

    /// Half of what measurements differ from the space on average: the other agent adds its half.
    fn adjust(&mut self, own: &CoordinateValues, other: &CoordinateValues, secs: f64) -> f64 {
        push(&mut self.errors, secs - own.distance(other), ERRORS_MAX.into());
        self.errors.iter().sum::<f64>() / (2.0 * f64::from(ERRORS_MAX))
    }

    /// Pulls this agent to the origin, so that the pool as a whole does not drift away.
    fn weigh_down(&mut self, own: &mut CoordinateValues) {
        let origin = Coordinate::origin();
        let distance =
            Coordinate::new(own).map_or(0.0, |own| own.estimate_rtt(&origin).as_secs_f64());
        self.push_away(own, &origin.values(), -(distance / GRAVITY_DISTANCE).powi(2));
    }

    /// Moves this agent away from another place, or nearer where the force is less than nothing.
    fn push_away(&mut self, own: &mut CoordinateValues, from: &CoordinateValues, force: f64) {
        let mut direction = own.vec;
        direction.iter_mut().zip(&from.vec).for_each(|(own, from)| *own -= from);
        let distance = length(&direction);
        if SMALLEST < distance {
            direction = direction.map(|part| part / distance);
            own.height += (own.height + from.height) * force / distance;
            own.height = own.height.max(HEIGHT_MIN);
        } else {
            // Two agents in one place leave it in any direction.
            direction = self.any_direction();
        }
        own.vec.iter_mut().zip(&direction).for_each(|(own, part)| *own += part * force);
    }

    fn any_direction(&mut self) -> Vector {
        let direction: Vector = std::array::from_fn(|_| self.rng.f64() - 0.5);
        let length = length(&direction).max(SMALLEST);
        direction.map(|part| part / length)
    }
}

/// Whether an agent can be there. Others would be pulled along by one that says nonsense.
fn is_possible(numbers: &CoordinateValues) -> bool {
    let CoordinateValues { vec, error, adjustment, height } = numbers;
    let farthest = ROUND_TRIP_MAX.as_secs_f64();
    length(vec) <= farthest
        && adjustment.abs() <= farthest
        && (0.0..=farthest).contains(height)
        && (0.0..=ERROR_MAX).contains(error)
}

fn length(vector: &Vector) -> f64 {
    vector.iter().map(|part| part * part).sum::<f64>().sqrt()
}

fn push(values: &mut VecDeque<f64>, value: f64, count_max: usize) {
    if count_max <= values.len() {
        values.pop_front();
    }
    values.push_back(value);
}

/// Longer ones say more about a broken clock or a stopped machine than about the network.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(10);

/// What counts as nothing, in seconds.
const SMALLEST: f64 = 1e-6;

/// The part of an error, and of a difference, that one measurement may correct (`c_e` and `c_c` in the paper).
const ERROR_SHARE: f64 = 0.25;
const FORCE_SHARE: f64 = 0.25;

/// Nobody is less sure of its place than one that has not measured yet.
const ERROR_MAX: f64 = 1.5;

/// The least distance to the network, in seconds.
const HEIGHT_MIN: f64 = 1e-5;

/// Where gravity would take an agent back to the origin at once, in seconds.
const GRAVITY_DISTANCE: f64 = 150.0;

/// Latencies of each agent that are compared.
const LATENCIES_MAX: usize = 3;

/// Measurements of which the adjustment is the average.
const ERRORS_MAX: u8 = 20;
