//! Estimates the round-trip time between nodes from their network coordinates (Serf's variant of
//! Vivaldi).

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A node's self-measured network coordinate. Distances are in seconds.
///
/// Floats are stored as bit patterns. The catalog compares and copies them but must never compute
/// with them, because replicas have to stay byte-identical.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coordinate {
    /// Position in Euclidean space.
    vec: [FloatBits; COORDINATE_DIMENSIONS],
    /// Uncertainty of the position; dimensionless.
    error: FloatBits,
    /// Average difference between measured and estimated round-trip times.
    adjustment: FloatBits,
    /// Latency of the node's access link, which adds to every path from the node.
    height: FloatBits,
}

/// The bit pattern of a finite `f64`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
struct FloatBits(u64);

/// The components of a coordinate as floats, for computation and I/O.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct CoordinateValues {
    /// Position, in seconds.
    pub vec: [f64; COORDINATE_DIMENSIONS],
    /// Uncertainty of the position.
    pub error: f64,
    /// Correction added to distance estimates, in seconds.
    pub adjustment: f64,
    /// Latency of the node's access link, in seconds.
    pub height: f64,
}

/// The error for a coordinate with a NaN or infinite component, which would break comparisons.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid coordinate")]
pub struct CoordinateError;

impl Coordinate {
    /// Creates a coordinate from its components.
    ///
    /// # Errors
    /// Returns an error if a component is not finite.
    pub fn new(values: &CoordinateValues) -> Result<Self, CoordinateError> {
        let CoordinateValues { vec, error, adjustment, height } = values;
        let is_finite = vec.iter().chain([error, adjustment, height]).all(|n| n.is_finite());
        if !is_finite {
            return Err(CoordinateError);
        }
        Ok(Self {
            vec: vec.map(FloatBits::from_f64),
            error: FloatBits::from_f64(*error),
            adjustment: FloatBits::from_f64(*adjustment),
            height: FloatBits::from_f64(*height),
        })
    }

    /// Returns the initial coordinate of a node without measurements (Serf's defaults).
    #[must_use]
    pub fn origin() -> Self {
        let zero = FloatBits::from_f64(0.0);
        Self {
            vec: [zero; COORDINATE_DIMENSIONS],
            error: FloatBits::from_f64(1.5),
            adjustment: zero,
            height: FloatBits::from_f64(1e-5),
        }
    }

    #[must_use]
    pub fn values(&self) -> CoordinateValues {
        CoordinateValues {
            vec: self.vec.map(FloatBits::to_f64),
            error: self.error.to_f64(),
            adjustment: self.adjustment.to_f64(),
            height: self.height.to_f64(),
        }
    }

    /// Estimates the round-trip time to another node: the distance between the two coordinates plus
    /// the `adjustment` of each. As in Serf, the adjustments are ignored unless that sum is
    /// positive.
    #[must_use]
    pub fn estimate_rtt(&self, other: &Self) -> Duration {
        let this = self.values();
        let other = other.values();
        let raw = this.distance(&other);
        let adjusted = raw + this.adjustment + other.adjustment;
        let seconds = if 0.0 < adjusted { adjusted } else { raw };
        // API clients can store arbitrary coordinates, so the estimate can be huge, negative or
        // NaN.
        let seconds = if seconds.is_nan() { f64::MAX } else { seconds.max(0.0) };
        Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX)
    }
}

impl CoordinateValues {
    /// Returns the Euclidean distance to `other` plus the `height` of both coordinates, in seconds.
    /// The `adjustment` fields are not included.
    #[must_use]
    pub fn distance(&self, other: &Self) -> f64 {
        let squares = self.vec.iter().zip(&other.vec).map(|(a, b)| (a - b) * (a - b));
        squares.sum::<f64>().sqrt() + self.height + other.height
    }
}

impl FloatBits {
    fn from_f64(number: f64) -> Self {
        Self(number.to_bits())
    }

    fn to_f64(self) -> f64 {
        f64::from_bits(self.0)
    }
}

/// Serf's default number of dimensions, which Consul also uses.
pub const COORDINATE_DIMENSIONS: usize = 8;

#[cfg(test)]
mod tests;
