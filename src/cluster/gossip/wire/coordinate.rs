//! Encodes the network coordinates that are appended to probe acks.

use lictor_base::model::cluster::coordinate::{
    COORDINATE_DIMENSIONS, Coordinate, CoordinateValues,
};
use serde::{Deserialize, Serialize};

use crate::gossip::wire::datagram::DATAGRAM_BYTES_MAX;

/// The wire format of a `Coordinate`. `f32` gives nanosecond precision.
///
/// It must not have a field named `n` or `e`. An agent that does not support coordinates would
/// mistake it for a `MemberBroadcast` (`n`) or a user event (`e`) instead of ignoring it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(in crate::gossip) struct WireCoordinate {
    #[serde(rename = "v")]
    vec: [f32; COORDINATE_DIMENSIONS],
    #[serde(rename = "r")]
    error: f32,
    #[serde(rename = "j")]
    adjustment: f32,
    #[serde(rename = "h")]
    height: f32,
}

impl WireCoordinate {
    #[expect(
        clippy::cast_possible_truncation,
        reason = "f32 is more precise than the measurements"
    )]
    pub(in crate::gossip) fn new(coordinate: &Coordinate) -> Self {
        let CoordinateValues { vec, error, adjustment, height } = coordinate.values();
        Self {
            vec: vec.map(|component| component as f32),
            error: error as f32,
            adjustment: adjustment as f32,
            height: height as f32,
        }
    }

    /// Converts to a `Coordinate`. Returns `None` if any value is not finite.
    pub(in crate::gossip) fn to_coordinate(&self) -> Option<Coordinate> {
        let values = CoordinateValues {
            vec: self.vec.map(f64::from),
            error: f64::from(self.error),
            adjustment: f64::from(self.adjustment),
            height: f64::from(self.height),
        };
        Coordinate::new(&values).ok()
    }

    /// Appends the coordinate to a datagram, if it fits.
    pub(in crate::gossip) fn append_to(&self, datagram: &mut Vec<u8>) {
        // Serializing into a `Vec` cannot fail.
        let item = rmp_serde::to_vec_named(self).unwrap_or_default();
        let Ok(length) = u16::try_from(item.len()) else { return };
        if datagram.len() + 2 + item.len() <= DATAGRAM_BYTES_MAX {
            datagram.extend(length.to_be_bytes());
            datagram.extend(item);
        }
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, rmp_serde::decode::Error> {
        rmp_serde::from_slice(bytes)
    }
}
