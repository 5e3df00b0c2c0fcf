//! Network coordinates (Vivaldi, as Serf speaks it): two of them → the estimated round trip between their nodes.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Where a node is in the network, measured by itself. Lengths are in seconds.
///
/// Numbers are kept as their bits: the catalog compares and copies them, and must never compute with them, since
/// replicas have to stay byte-identical.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coordinate {
    /// Position in Euclidean space.
    vec: [FloatBits; COORDINATE_DIMENSIONS],
    /// How unsure the position is; no length.
    error: FloatBits,
    /// What measurements differ from the estimate on average.
    adjustment: FloatBits,
    /// The way to where the space begins: an access link, which every path of the node takes.
    height: FloatBits,
}

/// The bits of a number that is finite.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
struct FloatBits(u64);

/// The numbers of a coordinate, for those who read or write them.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct CoordinateValues {
    /// Position, in seconds.
    pub vec: [f64; COORDINATE_DIMENSIONS],
    /// How unsure it is.
    pub error: f64,
    /// Offset, in seconds.
    pub adjustment: f64,
    /// Distance to the network, in seconds.
    pub height: f64,
}

/// A number of a coordinate that is not finite: nothing could be compared with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid coordinate")]
pub struct CoordinateError;

impl Coordinate {
    /// Keeps numbers.
    ///
    /// # Errors
    /// [`CoordinateError`], where one of them is not finite.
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

    /// Where a node is that has measured nothing yet (Serf's defaults).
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

    /// How long a packet takes to another node and back, estimated. Adjustments count only while the result stays
    /// positive, as in Serf.
    #[must_use]
    pub fn estimate_rtt(&self, other: &Self) -> Duration {
        let (this, other) = (self.values(), other.values());
        let raw = this.distance(&other);
        let adjusted = raw + this.adjustment + other.adjustment;
        let seconds = if 0.0 < adjusted { adjusted } else { raw };
        // Far beyond any network, or less than nothing: clients may send any numbers.
        let seconds = if seconds.is_nan() { f64::MAX } else { seconds.max(0.0) };
        Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX)
    }
}

impl CoordinateValues {
    /// The way to another place and back in seconds, as the space has it: without adjustments.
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

/// Numbers of a position (Serf's default, which Consul does not change).
pub const COORDINATE_DIMENSIONS: usize = 8;

#[cfg(test)]
mod tests;
